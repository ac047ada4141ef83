package preflight

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/warn"
)

// check is an entry of the list that the start of an agent, pghad check and the health share. pghad
// check runs every entry. An error means that the node cannot run, and the warnings are advice.
type check struct {
	run    func(*inspection, context.Context) ([]config.Problem, error)
	start  startRule
	repeat repeatRule
	code   warn.Code // of a repeated check that fails; the default is warn.CannotStart
}

// startRule specifies how the start of an agent treats a check.
type startRule int

const (
	// notAtStart is for a check that is slow, or whose subject the start itself opens.
	notAtStart startRule = iota
	// advisory checks are logged, even if they fail.
	advisory
	// required checks stop the start if they fail. However, an agent that finds its own primary
	// running must first take its lock back, so it runs them later, as if they were advisory.
	required
	// essential checks stop every start if they fail, because they protect data or supply the
	// agent's inputs. They must be fast while the node's primary is running.
	essential
)

// repeatRule specifies when a running agent repeats a check; see Watch.
type repeatRule int

const (
	// never is for advice, and for a fault that cannot arise on a running node or has its own warning.
	never repeatRule = iota
	// always is for a check that only makes a few system calls.
	always
	// onChange is for a check that starts a process, loads keys or opens a connection.
	onChange
)

// hostChecks need only the local configuration. They run before the agent starts its store member.
var hostChecks = []check{
	{run: onServer(checkDataDir), start: required, repeat: always},
	{run: onAnyNode(checkStateDir), start: required, repeat: always},
	{run: onAnyNode(checkWitnessDir), start: required, repeat: always},
	{run: onServer(checkLog), start: required, repeat: always},
	{run: onServer(CheckGuard), start: essential, repeat: always},
	{run: onServer(checkExisting), start: essential},
	{run: onServer(checkCommands), start: essential, repeat: always},
	{run: onAnyNode(checkOtherDirs), repeat: always},
	{run: onAnyNode(checkSavedState), repeat: always},
	{run: (*inspection).executable, repeat: always},
	{run: (*inspection).existingServerStopped, start: essential},
	{run: (*inspection).findAddress, start: essential, repeat: always},
	{run: (*inspection).loopbackAdvice, start: advisory},
	{run: (*inspection).serverPort, start: required, repeat: always},
}

// nodeChecks use the configuration that includes the cluster-wide settings.
var nodeChecks = []check{
	{run: (*inspection).cluster, start: essential, repeat: onChange},
	{run: (*inspection).sameData, repeat: always},
	{run: (*inspection).reachableAddress, start: required, repeat: onChange}, // The agent also repeats CheckLoopback.
	{run: (*inspection).server, repeat: onChange},
	{run: (*inspection).serverTLS, start: advisory}, // The node's fitness covers it.
	{run: onAnyNode(checkReplicationKeys), start: advisory, repeat: onChange},
	{run: (*inspection).bootstrap, start: essential},
	{run: (*inspection).configurationAdvice, start: advisory},
	{run: (*inspection).credentialAdvice},
	{run: (*inspection).apiCredentials, repeat: onChange},
	{run: (*inspection).agentPorts, repeat: always},
	{run: (*inspection).archivePrograms, repeat: onChange, code: warn.Archive},
	{run: (*inspection).viability},      // A running node reports disk_space and node_down.
	{run: (*inspection).apiCertificate}, // The other nodes report api_unreachable.
	{run: (*inspection).takeOver, start: essential},
	{run: (*inspection).exposure, start: essential},
	{run: (*inspection).peers},
	{run: (*inspection).clusterAdvice},
}

func allChecks() []check { return slices.Concat(hostChecks, nodeChecks) }

func (c check) failureCode() warn.Code { return cmp.Or(c.code, warn.CannotStart) }

// onAnyNode adapts a check that depends only on the configuration and the host.
func onAnyNode(run func(*config.Config) error) func(*inspection, context.Context) ([]config.Problem, error) {
	return func(in *inspection, _ context.Context) ([]config.Problem, error) { return nil, run(in.cfg) }
}

// onServer is like onAnyNode for a check that does not apply to a witness.
func onServer(run func(*config.Config) error) func(*inspection, context.Context) ([]config.Problem, error) {
	return onAnyNode(func(cfg *config.Config) error {
		if cfg.Witness.Enabled {
			return nil
		}
		return run(cfg)
	})
}

// runAll runs checks for pghad check, up to the first that fails.
func (in *inspection) runAll(ctx context.Context, checks []check) (warnings []config.Problem, _ error) {
	for _, c := range checks {
		found, err := c.run(in, ctx)
		warnings = append(warnings, found...)
		if err != nil {
			return warnings, err
		}
	}
	return warnings, nil
}

// runAtStart runs checks for the start of an agent, up to the first that stops it.
func (in *inspection) runAtStart(ctx context.Context, checks []check) (warnings []config.Problem, _ error) {
	for _, c := range checks {
		if c.start == notAtStart || in.resumes && c.start != essential {
			continue
		}
		found, err := c.run(in, ctx)
		if err != nil && c.start != advisory {
			return nil, err
		}
		warnings = slices.Concat(warnings, found, problemsOf(err))
	}
	return warnings, nil
}

// runPostponed runs the checks that runAtStart has left out for a running primary. Their errors are
// only warnings.
func (in *inspection) runPostponed(ctx context.Context) (warnings []config.Problem) {
	for _, c := range allChecks() {
		if c.start == advisory || c.start == required {
			found, err := c.run(in, ctx)
			warnings = slices.Concat(warnings, found, problemsOf(err))
		}
	}
	return warnings
}

// LogWarnings logs the warnings of checks.
func LogWarnings(ctx context.Context, logger *slog.Logger, warnings []config.Problem) {
	for _, warning := range warnings {
		logger.WarnContext(ctx, "configuration warning", "remark", warning.String())
	}
}
