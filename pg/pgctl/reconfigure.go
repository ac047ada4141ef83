package pgctl

import (
	"errors"

	"github.com/pghad/pghad/internal/postgres/conf"
)

// Settings holds the configuration that can be changed while a controller is running.
type Settings struct {
	Parameters map[string]string // see Config.Parameters
	HBA        []string          // see Config.HBA
	SyncSlots  bool              // see Config.SyncSlots
	// ReplicationPassword replaces Config.ReplicationPassword, unless it is "". This server keeps
	// using the previous password until the primary has set the new one in KeepAccess.
	ReplicationPassword string
	// Archive replaces Config.Archive, unless it is nil. PostgreSQL turns archiving on or off only
	// when it restarts.
	Archive        *Archive
	NoCommitModule bool // see Config.NoCommitModule; applies from the next start
	// Reload makes a running server reload its files even if no setting has changed, for example to
	// pick up renewed certificates.
	Reload bool
}

// checkSettings performs the validation that does not need a server. It rejects managed parameters,
// invalid parameter names and entries that span multiple lines. Only PostgreSQL can validate the
// parameter values; see Controller.Reconfigure.
func checkSettings(s Settings) error {
	cfg := Config{Parameters: s.Parameters, HBA: s.HBA}
	if s.Archive != nil {
		cfg.Archive = *s.Archive
	}
	return errors.Join(conf.CheckParameters(s.Parameters), cfg.checkLines(), checkPassword(s.ReplicationPassword))
}
