package preflight

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
)

// checkPeers probes the REST API of every other running node with the configured credentials. Nodes
// depend on these connections only during a store outage, so a mistake could otherwise go
// unnoticed. A rejected request is an error; an unreachable node is only a warning.
func checkPeers(ctx context.Context, cfg *config.Config, host string, store dcs.Store, logger *slog.Logger) (warnings []config.Problem, err error) {
	if cfg.API.IsZero() && !localnode.IsLoopback(ctx, host) {
		return nil, nil // The API is disabled; see localnode.OpenAPI and apiWarnings.
	}
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, cfg.Problem("cluster", err.Error())
	}
	_, advertise := cfg.API.Addresses(host)
	credentials, err := localnode.OpenCredentials(cfg, advertise, logger)
	if err != nil {
		return nil, err
	}
	defer credentials.Close()
	client := api.NewClient(api.ClientConfig{Credentials: credentials, Timeout: cfg.Timing.Request})
	defer client.Close()
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	now, err := ha.ReadRecords(requestCtx, store, keys)
	if err != nil {
		return nil, nil // The store error has already been reported.
	}
	var refused []config.Problem
	errs := make([]error, len(now.Members))
	var wait sync.WaitGroup
	for i, h := range now.Members {
		if h.Name != cfg.Node {
			wait.Go(func() {
				errs[i] = client.ProbePeer(ctx, ha.Peer{Name: h.Name, APIURL: h.Value.APIURL}, keys.Prefix())
			})
		}
	}
	wait.Wait()
	for i, h := range now.Members {
		if errs[i] == nil {
			continue
		}
		warning := cfg.Remark("api", fmt.Sprintf("peer connection to %s failed: %v; without it, the primary may stop during a store outage; "+
			"all nodes need the same api.username and password, and certificates from the same CA", h.Name, errs[i]))
		if isUnreachable(errs[i]) {
			warnings = append(warnings, warning) // That node may be down.
		} else {
			refused = append(refused, warning)
		}
	}
	if len(refused) > 0 {
		return warnings, &config.Error{Problems: refused}
	}
	return warnings, nil
}

// isUnreachable reports whether a request has failed without being rejected by the other node.
func isUnreachable(err error) bool {
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}

// checkCertificate verifies that the other nodes would accept this node's API certificate.
func checkCertificate(cfg *config.Config, host string, logger *slog.Logger) error {
	if cfg.API.TLS.CertFile == "" {
		return nil
	}
	_, advertise := cfg.API.Addresses(host)
	credentials, err := localnode.OpenCredentials(cfg, advertise, logger)
	if err != nil {
		return err
	}
	defer credentials.Close()
	err = credentials.Verify()
	if err == nil {
		return nil
	}
	remedy := "use a certificate for " + localnode.HostOf(advertise) + " that is signed by a CA in api.tls.ca_file"
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.IncompatibleUsage {
		remedy = "use a certificate with the extended key usages serverAuth and clientAuth"
	}
	return cfg.Problem("api.tls.cert_file", err.Error()+"; "+remedy)
}

// apiWarnings returns the warnings about the api section of the configuration.
func apiWarnings(ctx context.Context, cfg *config.Config, host string) []config.Problem {
	a := cfg.API
	if localnode.IsLoopback(ctx, host) {
		return nil // The cluster is on one host, or loopbackWarnings reports the problem.
	}
	if a.IsZero() {
		return []config.Problem{cfg.Remark("api", "is not set, so the nodes cannot contact each other during a store outage, and the primary stops accepting writes "+
			"if the outage lasts longer than timing.ttl; set api.username and api.password_file, or api.tls, identically on all nodes")}
	}
	var warnings []config.Problem
	_, advertise := a.Addresses(host)
	if at, _, err := net.SplitHostPort(advertise); err == nil && localnode.IsLoopback(ctx, at) {
		warnings = append(warnings, cfg.Remark("api.advertise", advertise+" is a loopback address, so other nodes cannot reach this node's API; "+
			"set an external address here or in api.listen"))
	}
	return warnings
}
