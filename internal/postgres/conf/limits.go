package conf

import (
	"math"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// Limits holds values of the parameters in datadir.Required, by name. A value that is unknown is
// missing.
type Limits map[string]int

// Below returns the parameters whose values are known to be lower than the required ones.
func (l Limits) Below(required Limits) (names []string) {
	for _, r := range datadir.Required {
		if value, known := l[r.Name]; known && value < required[r.Name] {
			names = append(names, r.Name)
		}
	}
	return names
}

// raisedMark precedes the limits that were raised for a standby, at the end of the managed file. Its
// text must not change, because the file is read back.
const raisedMark = "# Raised to the values that the primary's WAL requires.\n"

// RequiredLimits returns the primary's limits as of the WAL that a standby has reached. It returns nil
// on a primary, and if the control file cannot be read.
func (c *Files) RequiredLimits() Limits {
	if standby, err := host.Exists(c.dataPath(datadir.SignalFile)); err != nil || !standby {
		return nil
	}
	return datadir.LeastRequired(c.DataDir)
}

// WrittenLimits returns the limits with which the server would start from the current files.
func (c *Files) WrittenLimits() Limits {
	managed, err := host.ReadIfExists(c.dataPath(ManagedFile))
	if err != nil {
		return nil
	}
	return c.limitsWith(managed)
}

// raisedLimits returns the end of the managed file for a standby whose configured limits are too low.
// The managed argument is the rest of that file.
func (c *Files) raisedLimits(managed string) string {
	required := c.RequiredLimits()
	if required == nil {
		return ""
	}
	// The control file has only the last values that were replayed. Without a clean shutdown, recovery
	// goes back to WAL that may require higher ones. If one limit was raised and another one lowered,
	// the starts would then fail in turn for each of them.
	if !c.isShutDown() {
		_, raised := c.readManaged()
		for name, value := range limitsIn(raised) {
			required[name] = max(required[name], value)
		}
	}
	var settings strings.Builder
	for _, name := range c.limitsWith(managed).Below(required) {
		settings.WriteString(Setting{name, strconv.Itoa(required[name])}.String())
	}
	lines := settings.String()
	if lines == "" {
		return ""
	}
	return "\n" + raisedMark + lines
}

// Lowered returns the parameters that were raised on a standby to match a value that the primary no
// longer has. The standby's next clean restart lowers them.
func (c *Files) Lowered() (names []string) {
	managed, raised := c.readManaged()
	if raised == "" { // the usual case, which every status check of a standby reaches
		return nil
	}
	required := c.RequiredLimits()
	if required == nil {
		return nil
	}
	next := c.limitsWith(managed)
	for name, value := range next {
		next[name] = max(value, required[name])
	}
	return next.Below(limitsIn(raised))
}

// readManaged returns the parts of the managed file before and after raisedMark.
func (c *Files) readManaged() (managed, raised string) {
	text, _ := host.ReadIfExists(c.dataPath(ManagedFile)) // Write replaces an unreadable file, or fails.
	managed, raised, _ = strings.Cut(text, raisedMark)
	return managed, raised
}

func (c *Files) isShutDown() bool {
	control, err := datadir.ReadControl(c.DataDir)
	return err == nil && (control.State == datadir.StateShutDown || control.State == datadir.StateShutDownInRecovery)
}

// limitsWith returns the limits that the server would have with the given content of the managed file.
func (c *Files) limitsWith(managed string) Limits {
	var defaults strings.Builder
	for _, r := range datadir.Required {
		defaults.WriteString(Setting{r.Name, strconv.Itoa(r.Default(c.Version))}.String())
	}
	// The server does not start with a file that cannot be read, and reports the error.
	user, _ := ReadExpanded(c.dataPath(MainFile))
	auto, _ := host.ReadIfExists(c.dataPath(AutoFile))
	return limitsIn(strings.Join([]string{defaults.String(), user.Text, managed, auto}, "\n"))
}

// limitsIn returns the last value of each limit in a configuration.
func limitsIn(text string) Limits {
	settings := SettingsIn(text)
	limits := Limits{}
	for _, r := range datadir.Required {
		if value, ok := parseLimit(settings[r.Name]); ok {
			limits[r.Name] = value
		}
	}
	return limits
}

// parseLimit parses an integer parameter without a unit. Like PostgreSQL, it accepts octal and
// hexadecimal numbers, and rounds a fraction.
func parseLimit(text string) (int, bool) {
	text = strings.TrimSpace(text)
	if value, err := strconv.ParseInt(text, 0, 32); err == nil {
		return int(value), true
	}
	value, err := strconv.ParseFloat(text, 64)
	if err == nil && math.Abs(value) <= math.MaxInt32 {
		return int(math.RoundToEven(value)), true
	}
	return 0, false
}
