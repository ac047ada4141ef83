package lifecycle_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// manualPages lists the pages whose commands TestManual runs, relative to docs.
var manualPages = []string{"install.md", "operations.md", "backup.md", "restore.md", "upgrade.md"}

// manualSections lists the sections of other pages whose commands TestManual also runs.
var manualSections = map[string][]string{
	"manual-setup.md": {"Preparing a host"},
	"witnesses.md":    {"Creating a cluster with a witness"},
	"runbooks.md":     {"Lost majority", "If a lost host returns", "`preserved`", "`unreadable_record`"},
	"../CHANGELOG.md": {"Corrupt replicas after a major upgrade", "Gaps in the archive"},
}

// notRun gives the reason for each command in those pages that TestManual does not run.
var notRun = map[string]string{
	"make package":              "it needs a clone and Go; scripts/prove builds the package under test with the same script",
	"GOARCH=arm64 make package": "it builds for another architecture",
	"sudo dnf install postgresql-server ./pghad-*.x86_64.rpm":                                          "it is for another distribution",
	"sudo firewall-cmd --permanent --add-port={5432,8008,2379,2380}/tcp && sudo firewall-cmd --reload": "it is for another distribution",
	"sudo dnf remove pghad":                     "it is for another distribution",
	"hostssl all all 10.1.0.0/16 scram-sha-256": "it is a rule for pg_hba.conf, not a command",
	"sudo pghad promote-cluster":                "it needs a standby cluster, which the process tests cover",
	"go install":                                "it is the name of another way to install pghad, not a complete command",

	"sudo dpkg --configure pghad": "it needs a failed installation, which the test of the package covers",
	"sudo pghad install-module":   "the package contains the module",
	"go run -exec sudo github.com/pghad/pghad/pg/module/install /usr/lib/postgresql/18/bin": "it is for programs that import the library",
}

// section is the part of a page between two headings.
type section struct {
	commands []string // without duplicates
	files    []string // the code blocks that name a language, such as YAML
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$")
	codeSpan    = regexp.MustCompile("`([^`]+)`")
	// commandLine matches a program with arguments, and optionally environment variables.
	commandLine = regexp.MustCompile(`^([A-Z]+=\S+ )*[a-z/][\w./-]* \S`)
	// instruction matches the end of the text before a command that the reader is told to run: a
	// verb, or the start of a table cell other than the first.
	instruction = regexp.MustCompile(`(?i)(\b(run|use|then)\s+|[^\n]\| )$`)
)

// parsePage returns the sections of a page by their headings. A command is a line of a code block
// without a language, or inline code that looks like a command line. Inline code that starts with
// "pghad" usually only names a command, so it counts only in an instruction.
func parsePage(text string) map[string]section {
	sections := map[string]section{}
	for _, part := range regexp.MustCompile(`(?m)^#+ `).Split(text, -1)[1:] {
		heading, body, _ := strings.Cut(part, "\n")
		var s section
		for _, block := range fencedBlock.FindAllStringSubmatch(body, -1) {
			if block[1] != "" {
				s.files = append(s.files, block[2])
				continue
			}
			lines := strings.Split(strings.TrimSpace(block[2]), "\n")
			for i := 0; i < len(lines); i++ {
				line := strings.TrimSpace(lines[i])
				for strings.HasSuffix(line, `\`) {
					i++
					line += "\n" + lines[i]
				}
				line, _, _ = strings.Cut(line, " # ")
				s.commands = append(s.commands, strings.TrimSpace(line))
			}
		}
		prose := fencedBlock.ReplaceAllString(body, "")
		for _, at := range codeSpan.FindAllStringSubmatchIndex(prose, -1) {
			code := strings.Join(strings.Fields(prose[at[2]:at[3]]), " ")
			isName := strings.HasPrefix(code, "pghad ") && !instruction.MatchString(prose[:at[0]])
			if commandLine.MatchString(code) && !isName {
				s.commands = append(s.commands, code)
			}
		}
		slices.Sort(s.commands)
		s.commands = slices.Compact(s.commands)
		sections[heading] = s
	}
	return sections
}

// readManual returns the sections of all pages, by titles of the form "install.md: Connecting".
func readManual(t *testing.T) map[string]section {
	t.Helper()
	sections := map[string]section{}
	read := func(page string) map[string]section {
		text, err := os.ReadFile(filepath.Join(repository, "docs", page))
		require.NoError(t, err)
		return parsePage(string(text))
	}
	for _, page := range manualPages {
		for heading, s := range read(page) {
			sections[page+": "+heading] = s
		}
	}
	for page, headings := range manualSections {
		all := read(page)
		for _, heading := range headings {
			require.Contains(t, all, heading)
			sections[filepath.Base(page)+": "+heading] = all[heading]
		}
	}
	return sections
}

func TestParsePage(t *testing.T) {
	t.Parallel()
	page := strings.ReplaceAll(`# One

'pghad list' shows 'strict: false' and '--yes'. Run
'pghad why', or 'sudo pghad
check'.

| 'pghad dsn' fails | 'pghad reload' |

## Two

1. Step

   '''
   A=1 first \
     --more   # comment
   second
   '''

'''yaml
a: b c
'''
`, "'", "`")
	require.Equal(t, map[string]section{
		"One": {commands: []string{"pghad reload", "pghad why", "sudo pghad check"}},
		"Two": {commands: []string{"A=1 first \\\n     --more", "second"}, files: []string{"a: b c\n"}},
	}, parsePage(page))
}

// TestManualIsCovered verifies that every section with commands belongs to one part of TestManual,
// which then fails unless it runs them all. It also verifies that notRun has no obsolete entries.
func TestManualIsCovered(t *testing.T) {
	t.Parallel()
	var withCommands, assigned, all []string
	for title, s := range readManual(t) {
		if len(s.commands) > 0 {
			withCommands = append(withCommands, title)
		}
		all = append(all, s.commands...)
	}
	for _, part := range manualParts {
		assigned = append(assigned, part.sections...)
	}
	require.ElementsMatch(t, withCommands, assigned)
	require.Subset(t, all, slices.Collect(maps.Keys(notRun)))
}
