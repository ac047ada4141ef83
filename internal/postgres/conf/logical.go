package conf

import (
	"errors"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
)

// SyncedSlotsVersion is the first PostgreSQL version that can synchronize logical slots to
// standbys.
const SyncedSlotsVersion = 170000

const standbySlotsParameter = "synchronized_standby_slots"

// logicalParameters are the parameters for failover slots. The user's values take precedence.
var logicalParameters = []string{"hot_standby_feedback", "sync_replication_slots", standbySlotsParameter}

// logicalSettings returns the settings for failover slots, given the content of the user's
// configuration file.
func (c *Files) logicalSettings(s State, user string) (lines []Setting) {
	if c.Version < SyncedSlotsVersion {
		return nil
	}
	synchronize := c.SyncSlots
	if !synchronize && s.SyncSlots && !s.Upstream.IsZero() {
		// Some minor versions do not start if synchronization is on and wal_level has been lowered.
		synchronize = c.walLevelIsLogical(user)
	}
	chosen := userChoices(user)
	for _, name := range logicalParameters {
		switch {
		case c.userSets(name) || chosen[name]:
		case name == standbySlotsParameter && s.StandbySlots != "":
			lines = append(lines, Setting{name, s.StandbySlots})
		case name != standbySlotsParameter && synchronize:
			lines = append(lines, Setting{name, "on"})
		}
	}
	return lines
}

// walLevelIsLogical reports whether the server's next start will have wal_level = logical.
func (c *Files) walLevelIsLogical(user string) bool {
	level := c.wanted("wal_level", user)
	auto, _ := host.ReadIfExists(c.dataPath(AutoFile)) // Write reports the error
	for line := range strings.Lines(auto) {
		if name, value := SplitSetting(line); name == "wal_level" {
			level = value
		}
	}
	return strings.EqualFold(level, "logical")
}

// LogicalOutdated reports whether Write would change the settings for failover slots. That also
// happens after the user has set or removed one of them in postgresql.conf.
func (c *Files) LogicalOutdated(s State) (bool, error) {
	user, errUser := host.ReadIfExists(c.dataPath(MainFile))
	file, errFile := host.ReadIfExists(c.dataPath(ManagedFile))
	_, managed, _ := strings.Cut(file, managedMark)
	var written []Setting
	for line := range strings.Lines(managed) {
		if name, value := SplitSetting(line); slices.Contains(logicalParameters, name) {
			written = append(written, Setting{name, value})
		}
	}
	return !slices.Equal(written, c.logicalSettings(s, user)), errors.Join(errUser, errFile)
}
