package setup

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"
)

// Limits holds the directives that the agent's unit takes over from a server's unit, by name.
type Limits map[string]string

// MountsDirective lists the paths whose file systems must be mounted before a unit starts.
const MountsDirective = "RequiresMountsFor"

// LimitsFile sorts before other drop-ins, so that the operator's own take precedence.
const LimitsFile = "00-limits.conf"

var (
	// limitDirective matches the names in Limits. None of them makes systemd run a program.
	limitDirective = regexp.MustCompile(`^(Limit[A-Z]+|TasksMax|Memory(Min|Low|High|Max|SwapMax|Limit)|CPU(Quota|Weight)|IOWeight|` +
		`SupplementaryGroups|RuntimeDirectory(Mode|Preserve)?|` + MountsDirective + `)$`)
	// ordinaryDirective matches the directives that only describe a unit, or how it runs its server.
	// CheckConvertible compares the environment.
	ordinaryDirective = regexp.MustCompile(`^(Description|Documentation|After|Before|Wants|WantedBy|Alias|PartOf|ReloadPropagatedFrom|` +
		`(Assert|Condition)\w+|Type|User|Group|Exec(Start|Stop|Reload)|PIDFile|Kill\w+|Timeout\w*|Restart\w*|StartLimit\w+|Syslog\w+|` +
		`Standard\w+|Environment\w*|OOM\w+|NotifyAccess|RemainAfterExit|WorkingDirectory)$`)
)

// directivesIn returns the last value of each directive in a unit's files. An empty value resets it.
func directivesIn(text string) map[string]string {
	directives := map[string]string{}
	for _, match := range assignment.FindAllStringSubmatch(strings.ReplaceAll(text, " =", "="), -1) {
		directives[match[1]] = strings.TrimSpace(match[2])
	}
	maps.DeleteFunc(directives, func(_, value string) bool { return value == "" })
	return directives
}

// limitsIn returns the Limits in a unit's files, and the names of the other unusual directives.
func limitsIn(text string) (limits Limits, others []string) {
	limits = Limits{}
	for name, value := range directivesIn(text) {
		switch {
		case limitDirective.MatchString(name):
			limits[name] = value
		case !ordinaryDirective.MatchString(name):
			others = append(others, name)
		}
	}
	slices.Sort(others)
	return limits, others
}

// LimitsOf returns the limits and mounts of a unit, and the names of its other unusual directives.
func (p Place) LimitsOf(ctx context.Context, unit string) (limits Limits, others []string, _ error) {
	text, err := p.query(ctx, "cat", unit)
	if err != nil {
		return nil, nil, err
	}
	limits, others = limitsIn(text)
	// These lists can have several lines and placeholders, which systemd resolves.
	shown, err := p.show(ctx, "Requires,BindsTo,SupplementaryGroups,RuntimeDirectory,"+MountsDirective, unit)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range []string{"SupplementaryGroups", "RuntimeDirectory", MountsDirective} {
		if limits[name] != "" {
			limits[name] = shown[0].text(name)
		}
	}
	if limits["RuntimeDirectory"] != "" { // The server outlives an agent that is killed, and its socket may be there.
		limits["RuntimeDirectoryPreserve"] = "yes"
	}

	required := slices.Concat(shown[0].list("Requires"), shown[0].list("BindsTo"))
	required = slices.DeleteFunc(required, func(name string) bool { return !strings.HasSuffix(name, ".mount") })
	mounts, err := p.show(ctx, "Where", required...)
	for _, mount := range mounts {
		limits.RequireMount(mount.text("Where"))
	}
	return limits, others, err
}

// RequireMount adds a path to MountsDirective.
func (l Limits) RequireMount(path string) {
	path = strings.ReplaceAll(path, "%", "%%")
	if strings.Contains(path, " ") {
		path = `"` + path + `"`
	}
	listed := strings.Contains(" "+l[MountsDirective]+" ", " "+path+" ")
	if !listed && path != "/" {
		l[MountsDirective] = strings.TrimSpace(l[MountsDirective] + " " + path)
	}
}

// String lists the directives for the operator.
func (l Limits) String() string {
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(l)) {
		entries = append(entries, name+"="+l[name])
	}
	return strings.Join(entries, ", ")
}

// DropIn returns the content of a drop-in with the directives.
func (l Limits) DropIn() (string, error) {
	var unit, service strings.Builder
	for _, name := range slices.Sorted(maps.Keys(l)) {
		// The user postgres chooses the paths of tablespaces, and must not add a line that root would run.
		staysOnLine := !strings.ContainsFunc(l[name], unicode.IsControl) && !strings.HasSuffix(l[name], `\`)
		if !limitDirective.MatchString(name) || !staysOnLine {
			return "", fmt.Errorf("invalid directive %q for a systemd unit", name+"="+l[name])
		}
		if name == MountsDirective {
			fmt.Fprintf(&unit, "%s=%s\n", name, l[name])
		} else {
			fmt.Fprintf(&service, "%s=%s\n", name, l[name])
		}
	}
	return fmt.Sprintf("# These come from the unit that ran PostgreSQL before.\n[Unit]\n%s\n[Service]\n%s", &unit, &service), nil
}

// SetLimits gives the agent's unit the limits, from its next start.
func (p Place) SetLimits(ctx context.Context, limits Limits) error {
	if len(limits) == 0 {
		return nil
	}
	content, err := limits.DropIn()
	if err != nil {
		return err
	}
	if err := p.WriteSystemFile(p.dropIn(agentUnit, LimitsFile), content); err != nil {
		return err
	}
	return p.Systemctl(ctx, "daemon-reload")
}

// InheritedLimits returns the argument of SetLimits, which new nodes need too.
func (p Place) InheritedLimits() Limits {
	text, _ := readFile(p.dropIn(agentUnit, LimitsFile)) // Only a converted cluster has the file.
	if text == "" || p.File != DefaultFile {
		return nil
	}
	limits, _ := limitsIn(text)
	return limits
}

// UseStackLimit gives this process the stack limit of the agent's unit, if that unit runs the node. A
// command that starts PostgreSQL needs it, because max_stack_depth is invalid under a lower limit.
func (p Place) UseStackLimit(ctx context.Context) {
	var limit unix.Rlimit
	if !p.Managed(ctx) || unix.Getrlimit(unix.RLIMIT_STACK, &limit) != nil {
		return
	}
	text := p.Property(ctx, agentUnit, "LimitSTACKSoft")
	wanted, err := strconv.ParseUint(text, 10, 64)
	if text == "infinity" {
		wanted = limit.Max
	} else if err != nil {
		return
	}
	limit.Cur = min(wanted, limit.Max)
	_ = unix.Setrlimit(unix.RLIMIT_STACK, &limit) // PostgreSQL reports a limit that is too low.
}
