package daemon

import (
	"context"
	"encoding/json"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/host"
)

// saveForBackups keeps the configuration that is in effect in the data directory. It is repeated,
// because a clone, a rewind, an upgrade and a restore each replace the file.
func (s *settings) saveForBackups(ctx context.Context) {
	// While the server is stopped, the directory may be in the middle of such a replacement.
	if s.running.Witness.Enabled || !s.serverRuns() {
		return
	}
	err := writeSaved(s.running)
	if err != nil && !s.saveFailed {
		s.logger.WarnContext(ctx, "could not save the configuration in the data directory; backups will have an outdated one", "error", err)
	}
	s.saveFailed = err != nil
}

func writeSaved(cfg *config.Config) error {
	content, err := json.MarshalIndent(cfg.Saved(), "", "  ")
	if err != nil {
		return err
	}
	content = append(content, '\n')
	path := filepath.Join(cfg.Postgres.DataDir, config.SavedFile)
	if current, err := host.ReadIfExists(path); err == nil && current == string(content) {
		return nil
	}
	user, err := host.LookupUser(cfg.Postgres.OSUser)
	if err != nil {
		return err
	}
	return user.WriteFile(path, content)
}
