package preflight

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

const orTrust = ", or set trusted_network: true if only trusted hosts can reach it"

// ExposureWarnings describes the store and the API if they are unprotected. The host argument is the
// node's address.
func ExposureWarnings(cfg *config.Config, store dcs.Store, host string) (warnings []pg.Warning) {
	if cfg.TrustedNetwork {
		return nil
	}
	if err := dcs.Exposure(store); err != nil {
		warnings = append(warnings, warn.UnprotectedStore.Newf("%v; give it TLS and a login (dcs.tls, dcs.username)"+orTrust, err))
	}
	if cfg.API.IsZero() { // The API is off, or on loopback.
		return warnings
	}
	listen, _ := cfg.API.Addresses(host)
	api := exposure.Link{Service: "the API", Addresses: []string{listen}, TLS: cfg.API.TLS.CertFile != "", Login: cfg.API.Protected()}
	if err := api.Check(); err != nil {
		warnings = append(warnings, warn.UnprotectedAPI.Newf("%v; set api.tls"+orTrust, err))
	}
	return warnings
}

// exposure refuses to create a cluster with an unprotected store or API. An existing cluster must
// keep running, so it gets warnings, and its nodes hold back changes of access instead.
func (in *inspection) exposure(context.Context) (problems []config.Problem, _ error) {
	creates := in.takesOver || setup.MayBootstrap(in.cfg) && !in.stored.created && !statedir.HasState(in.cfg)
	for _, warning := range ExposureWarnings(in.cfg, in.store, in.at.Host) {
		key := "api"
		if warning.Code == string(warn.UnprotectedStore) {
			key = "dcs"
		}
		if !creates {
			warning.Text += fmt.Sprintf("; until then, it cannot change %s", exposure.AccessKeys)
		}
		problems = append(problems, in.cfg.Remark(key, warning.Text))
	}
	if creates && len(problems) > 0 {
		return nil, &config.Error{Problems: problems}
	}
	return problems, nil
}
