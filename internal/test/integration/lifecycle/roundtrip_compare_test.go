package lifecycle_test

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// inventory is the state of a server and its host, by subject, such as "parameter work_mem".
type inventory map[string]fact

type fact struct {
	value string   // never empty
	names []string // the words by which an output can name the subject; one is enough
	port  string   // of a socket
}

func (i inventory) hasPort(port string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(i)), func(f fact) bool { return f.port == port })
}

// difference is a subject that two inventories disagree about. An absent subject has no value.
type difference struct {
	subject  string
	from, to string
	names    []string
}

func (d difference) String() string {
	return fmt.Sprintf("%s: %s -> %s (expected one of %q)", d.subject, cmp.Or(d.from, "(none)"), cmp.Or(d.to, "(none)"), slices.Compact(slices.Clone(d.names)))
}

func (d difference) isNamedIn(output string) bool {
	return slices.ContainsFunc(d.names, func(name string) bool { return containsWord(output, name) })
}

// differences compares two inventories, and sorts the result by subject.
func differences(before, after inventory) (found []difference) {
	latest := inventory{}
	maps.Copy(latest, before)
	maps.Copy(latest, after)
	for _, subject := range slices.Sorted(maps.Keys(latest)) {
		d := difference{subject: subject, from: before[subject].value, to: after[subject].value, names: latest[subject].names}
		if d.from == d.to {
			continue
		}
		// A socket is known by its port, unless only its address has changed.
		if port := latest[subject].port; port != "" && before.hasPort(port) != after.hasPort(port) {
			d.names = []string{port}
		}
		found = append(found, d)
	}
	return found
}

// containsWord reports whether the text contains a name other than as part of a longer name. For
// example, neither postgresql.conf nor /etc/postgresql names the unit postgresql.
func containsWord(text, name string) bool {
	if name == "" {
		return false
	}
	notBefore, notAfter := `\w@\-`, `\w@.\-`
	if name[0] >= '0' && name[0] <= '9' {
		notBefore += "." // the end of an address
	}
	if name[0] == '/' || !strings.Contains(name, ".") {
		notBefore += "/" // A path names only a file with a suffix, such as a unit's file.
	}
	if name[0] == '/' {
		notAfter += "/"
	}
	// A period may follow at the end of a sentence.
	pattern := `(^|[^` + notBefore + `])` + regexp.QuoteMeta(name) + `($|[^` + notAfter + `]|\.($|\W))`
	return regexp.MustCompile(pattern).MatchString(text)
}

// unnamedByConversion describes the differences that are missing from the conversion's output.
func unnamedByConversion(original, converted inventory, plan string) (unnamed []string) {
	for _, d := range differences(original, converted) {
		if !d.isNamedIn(plan) {
			unnamed = append(unnamed, "original to converted: "+d.String())
		}
	}
	return unnamed
}

// unnamedByLeave describes the differences that are missing from the output of leave. It must name
// whatever remains changed. It must also name its own changes, except those that restore the
// original value of a subject in the conversion's plan.
func unnamedByLeave(original, converted, left inventory, plan, output string) (unnamed []string) {
	planned := map[string]bool{}
	for _, d := range differences(original, converted) {
		planned[d.subject] = d.isNamedIn(plan)
	}
	for _, d := range differences(converted, left) {
		restored := planned[d.subject] && d.to == original[d.subject].value
		if !restored && !d.isNamedIn(output) {
			unnamed = append(unnamed, "converted to left: "+d.String())
		}
	}
	for _, d := range differences(original, left) {
		if !d.isNamedIn(output) {
			unnamed = append(unnamed, "original to left: "+d.String())
		}
	}
	return unnamed
}

func TestInventoryComparison(t *testing.T) {
	t.Parallel()
	timeout := func(value string) inventory {
		return inventory{"parameter archive_timeout": {value: value, names: []string{"archive_timeout"}}}
	}
	const named = "Sets archive_timeout."
	for _, c := range []struct {
		name                      string
		original, converted, left string
		plan, output              string
		byConversion, byLeave     int
	}{
		{"unchanged", "0", "0", "0", "", "", 0, 0},
		{"planned and restored", "0", "300", "0", named, "", 0, 0},
		{"unplanned and restored", "0", "300", "0", "", "", 1, 1},
		{"unplanned, but named by leave", "0", "300", "0", "", named, 1, 0},
		{"remains silently", "0", "300", "300", named, "", 0, 1},
		{"remains with notice", "0", "300", "300", named, named, 0, 0},
		{"third value", "0", "300", "60", named, "", 0, 2},
		{"changed only by leave", "0", "0", "60", named, "", 0, 2},
	} {
		original, converted, left := timeout(c.original), timeout(c.converted), timeout(c.left)
		require.Len(t, unnamedByConversion(original, converted, c.plan), c.byConversion, c.name)
		require.Len(t, unnamedByLeave(original, converted, left, c.plan, c.output), c.byLeave, c.name)
	}

	before, after := inventory{}, inventory{}
	require.NoError(t, before.addTCPSockets("0: 00000000:1539 00000000:0000 0A\n1: 00000000:0016 00000000:0000 01"))
	require.NoError(t, after.addTCPSockets("0: 00000000:1539 00000000:0000 0A\n1: 00000000:1F48 00000000:0000 0A"))
	after.addUnixSockets("0: 00000002 00000000 00010000 0001 01 123 /tmp/.s.PGSQL.5433")
	require.Len(t, unnamedByConversion(before, after, "port 5433 on 0.0.0.0"), 2)
	require.Empty(t, unnamedByConversion(before, after, "port 8008, and a socket in /tmp"))
	require.Empty(t, unnamedByLeave(before, after, before, "port 8008, and a socket in /tmp", ""))
}

func TestInventoryNames(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text, name string
		want       bool
	}{
		{"work_mem: 4MB", "work_mem", true},
		{"maintenance_work_mem", "work_mem", false},
		{"Stops postgresql.", "postgresql", true},
		{"postgresql.conf /etc/postgresql postgresql@15-main postgresql-17", "postgresql", false},
		{"/etc/systemd/system/shop.service", "shop.service", true},
		{"10.0.0.11:8008", "8008", true},
		{"10.0.0.0/24", "10.0.0.0", true},
		{"10.0.0.11", "10.0.0.1", false},
		{"/var/log/a.log, as before", "/var/log/a.log", true},
		{"/var/log/a.log", "/var/log", false},
	} {
		require.Equal(t, c.want, containsWord(c.text, c.name), "%q in %q", c.name, c.text)
	}
}

func TestInventoryLogRotation(t *testing.T) {
	t.Parallel()
	const config = "# /srv/*.log {\n/var/log/a.log /var/log/postgresql/*.log {\n\tweekly\n\trotate 10\n}\n"
	require.Equal(t, "{weekly rotate 10}", logrotateDirectives(config, "/var/log/postgresql/main.log"))
	require.Empty(t, logrotateDirectives(config, "/srv/main.log"))
}
