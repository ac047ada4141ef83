package daemon

import (
	"log/slog"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
)

// OpenClient returns a REST API client with the credentials that the nodes use among themselves.
// The caller must close it.
func OpenClient(cfg *config.Config) (*api.Client, error) {
	credentials, err := api.OpenCredentials(credentialsConfig(cfg, "", slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, credentialsProblem(cfg, err)
	}
	return api.NewClient(api.ClientConfig{Credentials: credentials, Timeout: cfg.Timing.Request}), nil
}
