package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

const (
	// settingsTimeout limits one attempt to reconfigure PostgreSQL, including the wait for an
	// operation in progress.
	settingsTimeout = 15 * time.Second
	// settingsRetryInterval is the delay before a failed attempt is retried. The versions of the
	// nodes are checked at the same interval.
	settingsRetryInterval = 5 * time.Second
)

// settings applies configuration changes to a running node: changes to the cluster-wide record
// automatically, and changes to the local file on reload. A rejected configuration has no effect.
// The node keeps its current configuration and reports the reason.
type settings struct {
	logger     *slog.Logger
	read       func() (*config.Config, error) // reads the local configuration; nil disables reloads
	level      func(text string)              // sets the log level; may be nil
	controller interface {
		Reconfigure(ctx context.Context, s pgctl.Settings) error
	}
	node interface {
		Reconfigure(s ha.Settings) error
	}
	status        func() ha.NodeStatus
	operator      *admin.Operator // writes the cluster-wide record
	peerAPI       *peerAPI
	configCache   localnode.ConfigCache
	service       *service
	hooks         *hooks // may be nil
	host          string // the address at which other nodes connect
	exposed       bool   // see dcs.Exposure
	retryInterval time.Duration

	// The following fields are owned by the goroutine that calls run.
	base      *config.Config // the last accepted file, environment and flags
	running   *config.Config // the configuration in effect
	cached    localnode.CachedConfig
	state     record.ConfigState
	waiting   *attempt // a change that must be retried
	postponed bool     // a rejected record waits for the server to run
	// saveFailed is true if the last call of saveForBackups has failed.
	saveFailed bool
	// certificate is the one that all components have loaded. Publishing it revokes its predecessors.
	certificate *record.NodeCertificate

	timing  ha.Timing                     // the timing that the node started with
	checked atomic.Pointer[config.Config] // the base field, for validating records in other goroutines
	current atomic.Pointer[config.Config] // the running field, for other goroutines
	altered atomic.Pointer[[]pg.Warning]  // see checkAlterSystem

	recordChanged chan struct{} // signals a changed record; capacity 1
	reloads       chan struct{} // signals a reload requested through the API; capacity 1
	calls         chan func()   // see inLoop
	mu            sync.Mutex    // protects info
	info          *ha.ConfigInfo
}

// attempt is a configuration that is waiting to be applied.
type attempt struct {
	base   *config.Config
	stored record.Config
	reason string // for the log

	refresh bool // reload referenced files even if their paths are unchanged
}

func newSettings(logger *slog.Logger, start localnode.StartConfig) *settings {
	s := &settings{
		logger:        logger,
		retryInterval: settingsRetryInterval,
		recordChanged: make(chan struct{}, 1),
		reloads:       make(chan struct{}, 1),
		calls:         make(chan func()),
		certificate:   setup.CertificateInUse(start.Config),
		base:          start.Base,
		running:       start.Config,
		cached:        start.Cached,
		exposed:       start.Exposed,
		configCache:   start.Cache,
		state: record.ConfigState{
			Version: start.Config.Record().Version(),
			Nonce:   start.Config.Record().Nonce(),
			Problem: cmp.Or(start.Problem, start.Cached.HeldProblem()),
		},
	}
	s.timing = start.Config.Timing.HA()
	s.checked.Store(start.Base)
	s.current.Store(start.Config)
	return s
}

// notifyRecord is the callback for Events.Config. It does not block.
func (s *settings) notifyRecord(info ha.ConfigInfo) {
	s.mu.Lock()
	s.info = &info
	s.mu.Unlock()
	select {
	case s.recordChanged <- struct{}{}:
	default:
	}
}

// run applies configuration changes until ctx is canceled. Each value received from the hangups
// channel triggers a reload of the file.
func (s *settings) run(ctx context.Context, hangups <-chan struct{}) {
	for {
		timer := time.NewTimer(s.retryInterval)
		select {
		case <-s.recordChanged:
			s.mu.Lock()
			info := *s.info
			s.mu.Unlock()
			s.onRecord(ctx, info)
		case <-hangups:
			s.reload(ctx)
			s.recheckRecord()
		case <-s.reloads:
			s.reload(ctx)
			s.recheckRecord()
		case call := <-s.calls:
			call()
		case <-timer.C:
			s.checkAlterSystem(ctx)
			s.saveForBackups(ctx)
			if s.postponed && s.serverRuns() {
				s.postponed = false
				s.recheckRecord()
			}
			if s.waiting == nil {
				break
			}
			next := *s.waiting
			if err := s.apply(ctx, next); err != nil {
				s.waiting = nil
				s.reportFailure(ctx, next, err)
			} else {
				s.recheckRecord()
			}
		case <-ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// recheckRecord schedules another attempt for a rejected record, which may be valid with the
// configuration that is now in effect. If it is still invalid, the node reports the problem again.
func (s *settings) recheckRecord() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.info == nil || s.waiting != nil {
		return
	}
	if s.info.Err == nil && sameVersion(s.info.Record.Value, s.cached.Accepted) {
		return
	}
	select {
	case s.recordChanged <- struct{}{}:
	default:
	}
}

// sameVersion reports whether two records are the same version. The nonce distinguishes versions
// with the same number, which a restored or replaced store can contain.
func sameVersion(a, b record.Config) bool { return a.Version == b.Version && a.Nonce == b.Nonce }

// latest returns the basis for the next attempt: the waiting change, or else the current
// configuration.
func (s *settings) latest(reason string) attempt {
	if s.waiting != nil {
		next := *s.waiting
		next.reason = reason
		return next
	}
	return attempt{base: s.base, stored: s.cached.Accepted, reason: reason}
}

// onRecord handles a cluster-wide record that the node has read.
func (s *settings) onRecord(ctx context.Context, info ha.ConfigInfo) {
	if info.Err == nil && s.operator != nil && s.wasEdited(info.Record.Value) {
		s.applyEdit(ctx, info.Record)
		return
	}
	next := s.latest("cluster-wide record")
	stored, err := localnode.ChooseRecord(s.cached.Accepted, info.Record, info.Err)
	if err == nil && sameVersion(stored, next.stored) {
		s.publish("") // Clear any earlier problem.
		return
	}
	if err != nil {
		s.refuse(ctx, info.Record.Value, err)
		return
	}
	// Only a running server can validate access rules, and invalid rules keep it from starting.
	if s.cached.Refuses(stored) && !s.serverRuns() {
		s.postponed = true
		s.publish(s.cached.Refused.Problem)
		return
	}
	next.stored = stored
	if err := s.apply(ctx, next); err != nil {
		s.reportFailure(ctx, next, err)
	}
}

func (s *settings) serverRuns() bool { return s.status().Server.Process == pg.ProcessRunning }

// reportFailure reports a configuration that was rejected permanently.
func (s *settings) reportFailure(ctx context.Context, next attempt, err error) {
	if next.stored.Version > s.cached.Accepted.Version {
		s.refuse(ctx, next.stored, err)
		return
	}
	for problem := range strings.Lines(configkey.InKeys(err.Error())) {
		s.logger.ErrorContext(ctx, "configuration was rejected; nothing was changed", "problem", strings.TrimSpace(problem))
	}
}

// cacheInitial saves the record that the node started with, if it differs from the cached one.
func (s *settings) cacheInitial(ctx context.Context, loaded localnode.CachedConfig) {
	if !reflect.DeepEqual(loaded, s.cached) {
		s.saveCache(ctx, s.cached)
	}
}

// refuse logs and publishes the reason why a record was rejected. It also saves the rejection if
// the record is newer than the accepted one.
func (s *settings) refuse(ctx context.Context, stored record.Config, why error) {
	text := configkey.InKeys(why.Error())
	for problem := range strings.Lines(text) {
		s.logger.ErrorContext(ctx, "cluster-wide configuration was rejected; keeping the current configuration",
			"version", stored.Version, "in_force", s.state.Version, "problem", strings.TrimSpace(problem))
	}
	text = strings.ReplaceAll(text, "\n", "; ")
	if stored.Version > s.cached.Accepted.Version {
		text = operation.ConfigProblem(stored.Version, text)
		refused := record.ConfigState{Version: stored.Version, Nonce: stored.Nonce, Problem: text}
		s.saveCache(ctx, localnode.CachedConfig{Accepted: s.cached.Accepted, Held: s.cached.Held, Refused: refused})
	}
	s.publish(text)
}

// reload reads and applies the configuration file.
func (s *settings) reload(ctx context.Context) {
	if s.read == nil {
		return
	}
	defer s.service.reloading(ctx)()
	s.logger.InfoContext(ctx, "reloading the configuration")
	next := s.latest("file")
	base, err := s.read()
	if err == nil {
		next.base = base
		next.refresh = true
		err = s.apply(ctx, next)
	}
	if err != nil {
		next.stored = s.cached.Accepted
		s.reportFailure(ctx, next, err)
	}
}

// apply puts a configuration into effect. An error means that it was rejected permanently and
// nothing has changed. After a temporary failure, apply schedules a retry and returns nil.
func (s *settings) apply(ctx context.Context, next attempt) error {
	cached := s.cached.Accept(next.stored, !s.exposed || next.base.TrustedNetwork)
	wanted, err := cached.Merge(next.base)
	if err != nil {
		return err
	}
	effective, live, pending, err := s.running.Effective(wanted, s.peerAPI.restartOnlyKeys(wanted.API)...)
	if err == nil {
		err = preflight.CheckGuard(effective)
	}
	if err == nil {
		err = preflight.CheckTLSChange(s.running, effective, s.host)
	}
	if err != nil {
		return err
	}
	if err := s.reconfigure(ctx, effective, next.refresh); err != nil {
		if isPermanent(err) {
			return err
		}
		s.logger.WarnContext(ctx, "could not apply the configuration; retrying", "reason", next.reason, "error", err)
		s.waiting = &next
		return nil
	}
	if !reflect.DeepEqual(cached, s.cached) {
		s.saveCache(ctx, cached)
	}
	s.commit(ctx, next, effective, live, pending)
	return nil
}

// reconfigure performs the steps that can fail: it reconfigures PostgreSQL and the API. If the
// second step fails, it reverts the first.
func (s *settings) reconfigure(ctx context.Context, effective *config.Config, refresh bool) error {
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	certificate := setup.CertificateInUse(effective) // read first, so that it is not newer than the loaded one
	wanted := serverSettings(effective)
	wanted.Reload = refresh
	if err := s.controller.Reconfigure(ctx, wanted); err != nil {
		return err
	}
	if err := s.peerAPI.replace(effective, s.running, refresh); err != nil {
		if revertErr := s.controller.Reconfigure(ctx, serverSettings(s.running)); revertErr != nil {
			return fmt.Errorf("%s; could not revert the PostgreSQL settings yet: %w", err.Error(), revertErr)
		}
		return err
	}
	if refresh {
		s.certificate = certificate
	}
	return nil
}

func serverSettings(cfg *config.Config) pgctl.Settings {
	p := cfg.Postgres
	return pgctl.Settings{
		Parameters:          p.Parameters,
		HBA:                 p.HBA,
		ReplicationPassword: p.Replication.Password.Reveal(),
		Archive:             new(localnode.ArchiveOf(cfg)),
		NoCommitModule:      !cfg.Postgres.ProtectCommits,
	}
}

// isPermanent reports whether a retry of reconfigure would fail with the same error.
func isPermanent(err error) bool {
	_, wrong := errors.AsType[*config.Error](err)
	return wrong || errors.Is(err, pg.ErrParameter)
}

// commit completes a successful change: it updates the state and the callbacks, and
// publishes the result.
func (s *settings) commit(ctx context.Context, next attempt, effective *config.Config, live, pending []string) {
	if s.level != nil {
		s.level(effective.Log.Level)
	}
	for _, warning := range effective.Warnings() {
		if slices.Contains(live, warning.Key) {
			preflight.LogWarnings(ctx, s.logger, []config.Problem{warning})
		}
	}
	preflight.LogWarnings(ctx, s.logger, effective.OverriddenRuleWarnings())
	s.waiting = nil
	s.base = next.base
	s.checked.Store(s.base)
	s.running = effective
	s.current.Store(effective)
	s.state = record.ConfigState{Version: effective.Record().Version(), Nonce: effective.Record().Nonce(), Pending: pending}
	if witness, is := s.controller.(*witnessController); is {
		witness.SetMaxWALSize(localnode.MaxWitnessWAL(effective))
	}
	s.hooks.configure(effective, live)
	s.logger.InfoContext(ctx, "configuration is in effect", "reason", next.reason, "version", s.state.Version, "changed", live)
	for _, key := range pending {
		s.logger.WarnContext(ctx, "changed setting requires a restart", "key", key)
	}
	if held := s.cached.HeldProblem(); held != "" {
		s.logger.WarnContext(ctx, "cluster-wide configuration is only partly in effect", "problem", held)
	}
	// This comes first, so that pghad edit-config --wait finds the warning together with the version.
	s.checkAlterSystem(ctx)
	s.saveForBackups(ctx)
	s.publish("")
}

func (s *settings) saveCache(ctx context.Context, cached localnode.CachedConfig) {
	s.cached = cached
	if err := s.configCache.Save(cached); err != nil {
		s.logger.WarnContext(ctx, "could not cache the cluster-wide configuration; it will be missing if this node restarts during a store outage", "error", err)
	}
}

// publish passes the current settings to the node, which publishes their version in its member
// record, along with the given problem, if any.
func (s *settings) publish(problem string) {
	s.state.Problem = cmp.Or(problem, s.cached.HeldProblem())
	state := s.state
	state.Pending = slices.Clone(state.Pending)
	state.Settings = publishedSettings(s.running)
	state.Certificate = s.certificate
	if err := s.node.Reconfigure(nodeSettings(s.running, &state)); err != nil {
		s.logger.Error("could not apply the settings to the node", "error", err) // The settings have already been validated.
	}
}

// nodeSettings converts a configuration to ha.Settings. An existing cluster takes its mode from the
// cluster-wide record; the mode in the local file applies only to a new cluster.
func nodeSettings(cfg *config.Config, state *record.ConfigState) ha.Settings {
	slots, _ := ha.ParseSlots(cfg.Postgres.Slots) // already validated
	result := ha.Settings{
		Slots:               slots,
		Source:              cfg.StandbyCluster.Servers(),
		MinFailoverInterval: cfg.MinimumFailoverInterval,
		ManualFailover:      cfg.Failover == "manual",
		ManualRestart:       !cfg.Postgres.RestartAfterUpdate,
		DrainTimeout:        cmp.Or(cfg.DrainTimeout, -1), // in the library, zero selects the default

		MaxLag:     uint64(cfg.MaximumLagOnFailover), //nolint:gosec // validated to be positive
		Relaxed:    !cfg.Strict,
		Priority:   cfg.Tags.FailoverPriority,
		NoFailover: !cfg.Tags.MayWin(),
		NoSync:     cfg.Tags.NoSync,
		Tags:       cfg.Tags.Published(),
		Zone:       cfg.Zone,
		Exit:       ha.Exit(cfg.OnExit),
		Config:     state,
	}
	if cfg.Record().Sets("mode") {
		result.Mode = quorum.Mode(cfg.Mode)
	}
	return result
}

// restartOnlyKeys returns the prefixes of the API keys that cannot change without a restart: all of
// them if the API is disabled, and the TLS keys if TLS would be turned on or off.
func (l *peerAPI) restartOnlyKeys(wanted config.API) []string {
	switch {
	case l == nil:
		return []string{"api."}
	case l.Credentials().Encrypted() != (wanted.TLS.CertFile != ""):
		return []string{"api.tls."}
	}
	return nil
}

// replace switches to the API credentials in cfg if they differ from those in the previous
// configuration. If they are the same and the refresh argument is true, it reloads the credential
// files.
func (l *peerAPI) replace(cfg, before *config.Config, refresh bool) error {
	var err error
	switch {
	case l == nil:
	case !reflect.DeepEqual(cfg.API, before.API):
		err = l.Credentials().Replace(localnode.CredentialsConfig(cfg, l.host, l.logger))
	case refresh:
		err = l.Credentials().Refresh()
	}
	if err != nil {
		return localnode.CredentialsProblem(cfg, err)
	}
	return nil
}
