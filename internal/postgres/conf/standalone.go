package conf

import (
	"maps"
	"slices"
	"strings"
)

// roleParameters are the managed settings that only serve a controller. Without one, for example,
// nothing would restart the server after a crash.
var roleParameters = []string{
	"restart_after_crash", "restore_command", "primary_conninfo", "primary_slot_name", "promote_trigger_file", RevisionParameter,
	"max_standby_streaming_delay", "max_standby_archive_delay", "wal_retrieve_retry_interval", "wal_receiver_status_interval",
}

// Standalone implements servercheck.Inspector.Standalone.
func (c *Files) Standalone(overrides map[string]string) (map[string]string, error) {
	user, err := ReadExpanded(c.dataPath(MainFile))
	if err != nil {
		return nil, err
	}
	ident, err := c.ident()
	if err != nil {
		return nil, err
	}
	configured, managed, _ := strings.Cut(c.conf(State{}, user.Text), managedMark)
	var names []string
	var added strings.Builder
	add := func(text string, skip func(name string) bool) {
		for line := range strings.Lines(text) {
			if name, _ := SplitSetting(line); name != "" && overrides[name] == "" && !skip(name) {
				names = append(names, name)
				added.WriteString(line)
			}
		}
	}
	add(configured, func(string) bool { return false })
	for _, location := range c.locations() { // The files may be installed outside the data directory.
		add(location.String(), func(string) bool { return false })
	}
	add(managed, func(name string) bool {
		return slices.Contains(roleParameters, name) || slices.Contains(locationParameters, name) || strings.HasPrefix(name, "recovery_target")
	})
	// Each setting appears once, so that a later edit takes effect.
	main := WithoutLocations(user.Text, slices.AppendSeq(names, maps.Keys(overrides))...)
	withoutHeader := func(text string) string { return strings.SplitN(text, "\n\n", 2)[1] }
	return map[string]string{
		MainFile:  main + "\n# Settings from pghad's configuration.\n" + added.String() + Lines(overrides),
		HBAFile:   withoutHeader(c.hba(true)),
		IdentFile: withoutHeader(ident),
	}, nil
}
