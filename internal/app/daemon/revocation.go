package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

const (
	// sessionCheckInterval is the interval between searches for sessions with a revoked certificate.
	sessionCheckInterval = 5 * time.Second
	// sessionCheckPeriod is how long those searches continue after a change. A client that connected
	// before the reload can delay its handshake by authentication_timeout, one minute by default.
	sessionCheckPeriod = 2 * time.Minute
)

// revocationWatch puts the cluster's revocations into effect on a node from pghad init.
//
// Every agent derives the revocations from the records, and writes them to the store and to its state
// directory. They only ever grow, so the agents need no coordination, and their copies repair a store
// that was restored or rebuilt.
type revocationWatch struct {
	settings *settings
	status   func() ha.NodeStatus
	store    dcs.Store
	server   client.Server // nil on a witness
	site     *siteWatch
	logger   *slog.Logger

	revoked    certs.Revocations // the content of the file
	mustSave   bool
	mustReload bool
	checkUntil time.Time // the end of the searches for sessions, or zero after the last one
	checkedAt  time.Time
	problem    string // the last error that was logged

	loaded       *config.Config // as of the last call of noteRemovedSites
	trustedSites []string       // the clusters whose CAs the node trusts
	removedSites []string       // those whose CAs it has stopped trusting
}

// run follows the records until ctx is canceled.
func (w *revocationWatch) run(ctx context.Context) {
	cfg := w.settings.current.Load()
	saved, err := certs.ReadRevocations(cfg.Postgres.StateDir)
	w.revoked = certs.Revocations{Cluster: cfg.Cluster}.Merge(saved.Before)
	w.mustSave = err != nil
	w.mustReload = len(saved.Before) > 0 // The previous agent may have exited before its reload.
	for timectx.AwaitTick(ctx, storePollInterval) == nil {
		status := w.status()
		if status.Records == nil || status.Settings.Config == nil || status.Settings.Config.Certificate == nil {
			continue
		}
		w.report(ctx, w.step(ctx, status))
	}
}

func (w *revocationWatch) step(ctx context.Context, status ha.NodeStatus) error {
	cfg := w.settings.current.Load()
	now := *status.Records
	// The time is that of the records, because a removed node may have rejoined since.
	next := clusterstate.Revocations(now, w.revoked, status.ReadAt).MergeSite(w.site.revocations())
	if !sameTimes(next.Before, w.revoked.Before) {
		w.revoked = next
		w.mustSave = true
	}
	w.noteRemovedSites(cfg)
	own := status.Settings.Config.Certificate
	if setup.HasCAKey(cfg) != own.CAKey { // The operator has copied or deleted the key.
		w.settings.inLoop(ctx, w.settings.updateCAKey)
	}
	var unusable error
	if own.Issued.Before(w.revoked.Before[own.Node]) { // The files may have been restored from a backup.
		unusable = fmt.Errorf("other nodes reject this node: %w", certs.ErrRevoked)
	}
	return errors.Join(w.enforce(ctx, cfg, status), w.share(ctx, cfg, now), unusable)
}

// noteRemovedSites starts a search for the sessions of a site whose CA the node no longer trusts. Its
// standby leader would otherwise keep streaming.
func (w *revocationWatch) noteRemovedSites(cfg *config.Config) {
	if cfg == w.loaded { // Every reload creates a new one.
		return
	}
	w.loaded = cfg
	trusted := setup.TrustedClusters(cfg)
	if !slices.Contains(trusted, cfg.Cluster) { // The file is unreadable, or not from pghad init.
		return
	}
	isTrusted := func(cluster string) bool { return slices.Contains(trusted, cluster) }
	removed := slices.DeleteFunc(w.trustedSites, isTrusted)
	w.mustReload = w.mustReload || len(removed) > 0
	w.removedSites = append(slices.DeleteFunc(w.removedSites, isTrusted), removed...)
	w.trustedSites = trusted
}

func sameTimes(a, b map[string]time.Time) bool { return maps.EqualFunc(a, b, time.Time.Equal) }

// enforce saves the revocations, which the API, a witness and the embedded etcd then read, and applies
// them to PostgreSQL. After an error, the next call continues with the step that has failed.
func (w *revocationWatch) enforce(ctx context.Context, cfg *config.Config, status ha.NodeStatus) (err error) {
	if w.mustSave {
		if err := saveRevocations(cfg, w.revoked); err != nil {
			return err
		}
		w.mustSave = false
		w.mustReload = true
	}
	// A start loads the revocations too, and a reload would have to wait for a clone.
	if w.server == nil || status.Server.Process != pg.ProcessRunning {
		return nil
	}
	if w.mustReload {
		w.settings.inLoop(ctx, func() { err = w.settings.reloadServer(ctx) })
		if err != nil {
			return fmt.Errorf("could not reload PostgreSQL: %w", err)
		}
		w.mustReload = false
		w.checkUntil = time.Now().Add(sessionCheckPeriod)
		w.checkedAt = time.Time{}
	}
	if w.checkUntil.IsZero() || time.Since(w.checkedAt) < sessionCheckInterval {
		return nil
	}
	w.checkedAt = time.Now()
	if err := w.terminateSessions(ctx, *status.Records); err != nil { // The server may be starting.
		w.logger.DebugContext(ctx, "could not search for sessions with a revoked certificate; retrying", "error", err)
	} else if w.checkedAt.After(w.checkUntil) {
		w.checkUntil = time.Time{}
	}
	return nil
}

func saveRevocations(cfg *config.Config, revoked certs.Revocations) error {
	if err := durable.WriteFile(certs.RevocationsPath(cfg.Postgres.StateDir), stored.Encode(revoked)); err != nil {
		return fmt.Errorf("could not save the revoked certificates: %w", err)
	}
	return nil
}

// share updates the record in the store, unless another agent does so first.
func (w *revocationWatch) share(ctx context.Context, cfg *config.Config, now stored.Cluster) error {
	inStore := now.Certificates.Value
	wanted := stored.Certificates{Format: stored.Format, RevokedBefore: w.revoked.Before, CAHosts: clusterstate.CAHosts(now)}
	upToDate := sameTimes(inStore.RevokedBefore, wanted.RevokedBefore) && slices.Equal(inStore.CAHosts, wanted.CAHosts)
	// A store without a cluster must stay empty until the cluster is created or its records are rebuilt.
	if upToDate || now.Initialize.Value == "" || now.CertificatesErr != nil {
		return now.CertificatesErr
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	keys := now.Keys
	_, err := w.store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{now.Certificates.Guard(keys.Certificates()), now.Initialize.Guard(keys.Initialize())},
		Then: []dcs.Op{{Key: keys.Certificates(), Value: stored.Encode(wanted)}},
	})
	if err != nil { // The node reports an unavailable store, and the next step retries.
		w.logger.DebugContext(ctx, "could not write the revoked certificates to the store", "error", err)
	}
	return nil
}

// report logs an error unless it is the same as the previous one.
func (w *revocationWatch) report(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		w.problem = ""
		return
	}
	if err.Error() != w.problem {
		w.logger.WarnContext(ctx, "problem with revoked certificates", "error", err)
	}
	w.problem = err.Error()
}

const certificateSessionsQuery = `SELECT pid, client_dn, client_serial, host(client_addr)
FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE issuer_dn LIKE '/O=` + certs.Organization + `/%'`

// terminateSessions terminates the sessions that were opened with a certificate that is now revoked.
func (w *revocationWatch) terminateSessions(ctx context.Context, now stored.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, sessionCheckInterval)
	defer cancel()
	rows, err := w.server.Query(ctx, "", certificateSessionsQuery)
	if err != nil {
		return err
	}
	for _, row := range rows {
		pid, subject, serial, from := row[0], row[1], row[2], row[3]
		ofRemovedSite := slices.ContainsFunc(w.removedSites, func(cluster string) bool { return isOfCluster(subject, cluster) })
		isRevoked := w.revoked.RevokesSession(subject, serial) && !isFromOwner(ctx, now, w.revoked, subject, from) && !w.site.isFromRunningNode(subject, from)
		if !ofRemovedSite && !isRevoked {
			continue
		}
		if _, err := w.server.Query(ctx, "", "SELECT pg_terminate_backend("+pid+")"); err != nil {
			return err
		}
		w.logger.InfoContext(ctx, "terminated a session, because its certificate was revoked", "subject", subject, "from", from)
	}
	return nil
}

// isFromOwner reports whether a session comes from the running node that its certificate was issued
// to. Such a session may continue, so that a renewal interrupts neither replication nor a clone.
func isFromOwner(ctx context.Context, now stored.Cluster, revoked certs.Revocations, subject, from string) bool {
	source, err := netip.ParseAddr(from)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(now.Members, func(h stored.Host) bool {
		host, _, err := h.Value.Address()
		if err != nil || !revoked.IsSessionOf(h.Name, subject) {
			return false
		}
		addresses, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // The node can reconnect if this fails.
		// Nodes that share a host all connect from the same loopback address.
		return source.IsLoopback() || slices.ContainsFunc(addresses, func(a netip.Addr) bool { return a.Unmap() == source.Unmap() })
	})
}

// inLoop calls f in the goroutine of settings.run, and waits for it. It does nothing if ctx is canceled
// first.
func (s *settings) inLoop(ctx context.Context, f func()) {
	done := make(chan struct{})
	select {
	case s.calls <- func() { f(); close(done) }:
		<-done
	case <-ctx.Done():
	}
}

// reloadServer makes PostgreSQL load its certificate files again.
func (s *settings) reloadServer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	current := serverSettings(s.running)
	current.Reload = true
	return s.controller.Reconfigure(ctx, current)
}

// updateCAKey publishes whether this host has the CA key.
func (s *settings) updateCAKey() {
	if s.certificate == nil {
		return
	}
	updated := *s.certificate
	updated.CAKey = setup.HasCAKey(s.running)
	s.certificate = &updated
	s.publish(s.state.Problem)
}

// checkNotRemoved keeps a removed node from registering with an external store, which still accepts
// its credentials. The node could not replicate anyway.
func checkNotRemoved(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	own := setup.CertificateInUse(cfg)
	if own == nil || cfg.DCS.Type == config.StoreEmbedded {
		return nil
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil || !slices.Contains(now.Removed(), cfg.Node) {
		return nil //nolint:nilerr // A node must be able to start during an outage of the store.
	}
	if own.Issued.Before(now.Certificates.Value.RevokedBefore[own.Node]) {
		return cfg.Problem("postgres.replication.sslcert", certs.ErrRevoked.Error())
	}
	return nil
}
