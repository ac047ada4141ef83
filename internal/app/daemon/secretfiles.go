package daemon

import (
	"fmt"
	"os"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
)

// passwordFileWarnings warns about world-readable password files and about passwords with
// surrounding whitespace.
func passwordFileWarnings(cfg *config.Config) []config.Problem {
	var warnings []config.Problem
	for _, file := range []struct {
		key, path string
		secret    config.Secret
	}{
		{"dcs.password_file", cfg.DCS.PasswordFile, cfg.DCS.Password},
		{"postgres.replication.password_file", cfg.Postgres.Replication.PasswordFile, cfg.Postgres.Replication.Password},
		{"api.password_file", cfg.API.PasswordFile, cfg.API.Password},
	} {
		if file.path == "" {
			continue
		}
		if info, err := os.Stat(file.path); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0 {
			warnings = append(warnings, cfg.Remark(file.key, fmt.Sprintf("%s is world-readable; remove that permission with chmod o-r", file.path)))
		}
		if text := file.secret.Reveal(); strings.TrimSpace(text) != text {
			warnings = append(warnings, cfg.Remark(file.key, fmt.Sprintf("the password in %s begins or ends with a space, which counts as part of the password; remove the space if it is unintended", file.path)))
		}
	}
	return warnings
}
