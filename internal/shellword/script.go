package shellword

import (
	"os/exec"
	"regexp"
	"slices"
)

var (
	shell      = regexp.MustCompile(`(^|/)(ba|da)?sh$`)
	scriptFlag = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
)

// HideScript moves the script of a command such as sh -c SCRIPT from its arguments, which every local
// user can read, to its environment, which only the same user can read. The programs that the script
// starts do not inherit it. Call HideScript after setting cmd.Env. It leaves other commands unchanged.
func HideScript(cmd *exec.Cmd) {
	if len(cmd.Args) < 3 || !shell.MatchString(cmd.Args[0]) || !scriptFlag.MatchString(cmd.Args[1]) {
		return
	}
	if script := cmd.Args[2]; script == "" || script[0] == '-' || script[0] == '+' { // The script follows more options.
		return
	}
	cmd.Env = append(cmd.Environ(), "pghad_script="+cmd.Args[2])
	cmd.Args = slices.Clone(cmd.Args)
	cmd.Args[2] = `eval "unset pghad_script; $pghad_script"`
}
