package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"reflect"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// occasion is the reason for which the checks run.
type occasion int

const (
	forStart   occasion = iota // an agent is starting
	forCommand                 // pghad check
	forHealth                  // a running agent tests whether it could start again
)

// inspection holds the inputs of the checks in checklist.go, and what a check finds out for later
// ones. Its methods with a check's signature are the entries of that list.
type inspection struct {
	occasion occasion
	cfg      *config.Config
	logger   *slog.Logger
	store    dcs.Store // nil for forHealth, which uses openStore

	// resumes is true for forStart if the node's own primary is running.
	resumes bool
	// For forHealth, running is the agent's configuration, and cfg is that of its next start.
	running   *config.Config
	openStore StoreOpener

	at        localnode.Address
	stored    storeView
	takesOver bool
}

// problemsOf converts the error of a check to warnings.
func problemsOf(err error) []config.Problem {
	if err == nil {
		return nil
	}
	if invalid, is := errors.AsType[*config.Error](err); is {
		return invalid.Problems
	}
	return []config.Problem{{Sentence: err.Error()}}
}

func (in *inspection) controllerConfig() pgctl.Config {
	return localnode.ControllerConfig(in.cfg, in.at, in.stored.binDir, in.logger)
}

func (in *inspection) existingServerStopped(context.Context) ([]config.Problem, error) {
	err := checkStopped(in.cfg)
	if in.occasion == forCommand { // The operator stops the server after the check.
		return problemsOf(err), nil
	}
	return nil, err
}

func (in *inspection) findAddress(ctx context.Context) (_ []config.Problem, err error) {
	in.at, err = localnode.AddressOf(ctx, in.cfg)
	return nil, err
}

func (in *inspection) loopbackAdvice(ctx context.Context) ([]config.Problem, error) {
	return loopbackWarnings(ctx, in.cfg, in.at), nil
}

// serverPort verifies that PostgreSQL, or a witness, could listen on its addresses.
func (in *inspection) serverPort(ctx context.Context) ([]config.Problem, error) {
	held, err := in.holdsServerPort()
	switch {
	case err != nil:
		return nil, err
	case !held:
		return tryToListen(ctx, in.cfg, in.at)
	case in.occasion == forStart: // The agent must not keep a running server waiting for an address.
		return nil, nil
	}
	// Any free port shows whether the addresses belong to this host.
	anyPort := *in.cfg
	anyPort.Postgres.Port = 0
	return tryToListen(ctx, &anyPort, in.at)
}

// holdsServerPort reports whether postgres.port belongs to this node already.
func (in *inspection) holdsServerPort() (bool, error) {
	if in.occasion == forHealth { // Even while the server is down, because it may start at any time.
		return in.cfg.Postgres.Port == in.running.Postgres.Port, nil
	}
	if in.cfg.Witness.Enabled {
		return statedir.AgentRunning(in.cfg), nil
	}
	return localnode.ServerRunning(in.cfg)
}

// cluster compares the node with the records in the store.
func (in *inspection) cluster(ctx context.Context) (_ []config.Problem, err error) {
	if in.occasion == forHealth {
		return nil, in.clusterOfNextStart(ctx)
	}
	runs, err := localnode.ServerRunning(in.cfg)
	if err != nil {
		return nil, err
	}
	in.stored, err = checkStore(ctx, in.cfg, in.store, in.occasion == forCommand || !runs)
	if err == nil && dependsOnSource(in.cfg, in.stored.records) {
		in.stored.binDir, _, err = binariesOfSource(ctx, in.cfg)
	}
	return in.stored.warnings, err
}

// clusterOfNextStart verifies that the next start could open a store client and find the cluster.
func (in *inspection) clusterOfNextStart(ctx context.Context) error {
	store, release, err := in.openStore(ctx, in.cfg, in.logger)
	if err != nil {
		return err
	}
	defer release()
	samePrefix := in.cfg.Namespace == in.running.Namespace && in.cfg.Cluster == in.running.Cluster
	if samePrefix && reflect.DeepEqual(in.cfg.DCS, in.running.DCS) {
		return nil // The node itself reports an unavailable store, and data of another cluster.
	}
	in.stored, err = checkStore(ctx, in.cfg, store, false)
	switch {
	case err != nil:
		return err
	case in.stored.err != nil:
		return in.cfg.Problem("dcs", "could not read the store with the changed settings: "+in.stored.err.Error())
	case !in.stored.created:
		return in.cfg.Problem("cluster", fmt.Sprintf("the configured store has no cluster %s in namespace %s; correct cluster, namespace or dcs", in.cfg.Cluster, in.cfg.Namespace))
	}
	return nil
}

// sameData detects a changed path with which a running node would start without its data or its
// promised term.
func (in *inspection) sameData(context.Context) ([]config.Problem, error) {
	const remedy = "; restore the previous path, or stop pghad and move the directory"
	switch {
	case in.occasion != forHealth:
	case !in.cfg.Witness.Enabled && !localnode.HoldsData(in.cfg):
		return nil, in.cfg.Problem("postgres.data_dir", in.cfg.Postgres.DataDir+" does not contain this node's data"+remedy)
	case statedir.HasState(in.running) && !statedir.HasState(in.cfg):
		return nil, in.cfg.Problem("postgres.state_dir", in.cfg.Postgres.StateDir+" does not contain this node's state"+remedy)
	}
	return nil, nil
}

func (in *inspection) reachableAddress(ctx context.Context) ([]config.Problem, error) {
	return CheckLoopback(ctx, in.cfg, in.at, in.stored.records)
}

// server checks the binaries and the settings of PostgreSQL, or the settings and the directory of
// a witness.
func (in *inspection) server(ctx context.Context) ([]config.Problem, error) {
	if in.cfg.Witness.Enabled {
		return nil, in.problem("witness", pgctl.CheckWitness(ctx, localnode.WitnessConfig(in.cfg, in.at, in.logger), pg.Upstream{}))
	}
	if in.occasion == forHealth {
		return nil, in.problem("postgres", pgctl.Inspect(in.controllerConfig()).CheckStart())
	}
	return nil, in.problem("postgres", pgctl.Check(in.controllerConfig()))
}

func (in *inspection) serverTLS(context.Context) ([]config.Problem, error) {
	if in.cfg.Witness.Enabled { // A witness checks its files when it is opened.
		return nil, nil
	}
	return nil, in.problem("postgres.replication.sslmode", pgctl.Inspect(in.controllerConfig()).CheckTLS(in.at.Host))
}

// problem attributes an error of package pgctl, which may be nil, to a key.
func (in *inspection) problem(key string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, pg.ErrParameter) {
		return in.cfg.ParameterProblem(key, configkey.InKeys(err.Error()))
	}
	return in.cfg.Problem(key, configkey.InKeys(err.Error()))
}

func (in *inspection) bootstrap(context.Context) ([]config.Problem, error) {
	return nil, checkBootstrap(in.cfg, in.at, in.stored, in.logger)
}

func (in *inspection) configurationAdvice(ctx context.Context) ([]config.Problem, error) {
	cfg := in.cfg
	return slices.Concat(
		cfg.Warnings(),
		cfg.OverriddenRuleWarnings(),
		permitWarnings(cfg, in.stored),
		bootstrapWarnings(cfg, in.stored, debianConfigurations),
		adoptionWarnings(cfg, in.at, in.stored),
		joinWarnings(cfg, in.stored),
		guardWarnings(cfg),
		watchdogWarnings(cfg, watchdogClass),
		passwordFileWarnings(cfg),
		apiWarnings(ctx, cfg, in.at.Host),
	), nil
}

func (in *inspection) credentialAdvice(context.Context) ([]config.Problem, error) {
	return slices.Concat(
		certificateWarnings(in.cfg, serverCertificate(in.cfg, in.at, in.stored.binDir, in.logger)),
		privilegeWarnings(in.cfg, in.controllerConfig(), in.stored.witness),
	), nil
}

// apiCredentials loads the files of the REST API.
func (in *inspection) apiCredentials(context.Context) ([]config.Problem, error) {
	if in.cfg.API.IsZero() {
		return nil, nil
	}
	_, advertise := in.cfg.API.Addresses(in.at.Host)
	credentials, err := localnode.OpenCredentials(in.cfg, advertise, in.logger)
	if err != nil {
		return nil, err
	}
	credentials.Close()
	return nil, nil
}

// agentPorts verifies that the agent and its store member could listen on their addresses.
func (in *inspection) agentPorts(ctx context.Context) ([]config.Problem, error) {
	if in.occasion == forCommand {
		return nil, in.openAPI(ctx)
	}
	held := agentAddresses(in.running, in.at.Host)
	for _, wanted := range agentAddresses(in.cfg, in.at.Host) {
		host, port, _ := net.SplitHostPort(wanted.address) // already validated
		if slices.ContainsFunc(held, func(own keyedAddress) bool { return portOf(own.address) == port }) {
			port = "0"
		}
		listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort(host, port))
		if err != nil {
			return nil, in.cfg.Problem(wanted.key, fmt.Sprintf("could not listen on %s (%v); use an address of this host and a free port", wanted.address, err))
		}
		_ = listener.Close() // It has accepted nothing.
	}
	return nil, nil
}

// openAPI opens the REST API as a start would, unless the node is running and so holds the port.
func (in *inspection) openAPI(ctx context.Context) error {
	runs, err := localnode.ServerRunning(in.cfg)
	if err != nil || runs || in.stored.agent {
		return err
	}
	service, err := localnode.OpenAPI(ctx, in.cfg, in.at.Host, in.logger)
	if service != nil {
		service.Close()
	}
	return err
}

// keyedAddress is a listen address and the configuration key that sets it.
type keyedAddress struct{ key, address string }

// agentAddresses returns the addresses on which an agent and its store member listen.
func agentAddresses(cfg *config.Config, host string) (addresses []keyedAddress) {
	if !cfg.API.IsZero() {
		listen, _ := cfg.API.Addresses(host)
		addresses = append(addresses, keyedAddress{"api.listen", listen})
	}
	if cfg.DCS.Type != config.StoreEmbedded {
		return addresses
	}
	for _, member := range []keyedAddress{
		{"dcs.embedded.listen", cfg.DCS.Embedded.Listen},
		{"dcs.embedded.members", cfg.DCS.Embedded.Members[cfg.Node]},
	} {
		if parsed, err := url.Parse(member.address); err == nil { // already validated
			addresses = append(addresses, keyedAddress{member.key, parsed.Host})
		}
	}
	return addresses
}

// portOf returns the port of a validated host:port address.
func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address)
	return port
}

func (in *inspection) archivePrograms(ctx context.Context) ([]config.Problem, error) {
	return nil, checkArchivePrograms(ctx, in.cfg)
}

func (in *inspection) viability(ctx context.Context) ([]config.Problem, error) {
	return checkViability(ctx, in.cfg, in.at, in.stored, in.logger)
}

func (in *inspection) apiCertificate(context.Context) ([]config.Problem, error) {
	return nil, checkCertificate(in.cfg, in.at.Host, in.logger)
}

func (in *inspection) takeOver(ctx context.Context) (_ []config.Problem, err error) {
	in.takesOver, err = checkTakeOver(ctx, in.cfg, in.at, in.stored, in.logger)
	return nil, err
}

func (in *inspection) peers(ctx context.Context) ([]config.Problem, error) {
	if in.stored.err != nil {
		return nil, nil //nolint:nilerr // Check reports an unavailable store
	}
	return checkPeers(ctx, in.cfg, in.at.Host, in.store, in.logger)
}

// clusterAdvice returns the warnings that the running agents also report.
func (in *inspection) clusterAdvice(ctx context.Context) (warnings []config.Problem, _ error) {
	cfg := in.cfg
	if in.stored.err == nil {
		warnings = slices.Concat(toleranceWarnings(ctx, cfg, in.store), protectionWarnings(ctx, cfg, in.store))
	}
	embedded := clusterview.UsesEmbeddedStore(cfg, in.stored.records)
	found, _ := clusterview.Checker(cfg, in.store).Warnings(ctx, embedded) // Check reports an unavailable store.
	for _, problem := range inspect.StoreProblems(found, embedded) {
		warnings = append(warnings, cfg.Remark("dcs", problem.Text))
	}
	wrong, _ := PasswordWarnings(ctx, cfg) // PostgreSQL need not be running.
	for _, warning := range wrong {
		warnings = append(warnings, cfg.Remark("initdb.password_file", warning))
	}
	return warnings, nil
}
