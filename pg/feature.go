package pg

import (
	"context"
	"errors"
	"time"
)

// Feature names something that not every [Controller] can do; see Controller.Supports. A node does
// not call a method that requires a feature which its controller lacks.
type Feature string

const (
	// FeatureGuard means that the server runs under a guard. The guard is a separate process that
	// outlives the agent and stops the server when the deadline from SetDeadline passes. A node
	// refuses to create a cluster unless its controller reports this feature or FeatureNoGuard.
	FeatureGuard Feature = "guard"
	// FeatureNoGuard is the explicit decision to run without a guard. A primary whose agent is dead
	// or hung then keeps running after a failover.
	FeatureNoGuard Feature = "no-guard"
	// FeatureSuspend covers Suspend and Resume. Without it, a failed primary is replaced only when
	// its lease expires.
	FeatureSuspend Feature = "suspend"
	// FeatureProbe covers Ping and TestTransfer. A standby needs it to detect a failed primary before
	// the lease expires, and a primary that responds but delivers no WAL.
	FeatureProbe Feature = "probe"
	// FeatureProgress covers CheckProgress. Without it, a hung primary is replaced only after its
	// self-check has failed for a TTL.
	FeatureProgress Feature = "progress"
	// FeatureStoppedPosition covers StoppedPosition, which lets a server that cannot start vote.
	FeatureStoppedPosition Feature = "stopped-position"
	// FeatureCheckStream covers CheckStream, which limits re-clones to replicas that cannot stream.
	FeatureCheckStream Feature = "check-stream"
	// FeatureCatchUp covers CatchUp. A controller reports it while a WAL archive is configured.
	FeatureCatchUp Feature = "catch-up"
	// FeatureRewindBeside covers RewindBeside, which rewinds data that the cluster still needs.
	FeatureRewindBeside Feature = "rewind-beside"
	// FeatureCopyProgress covers Copying, which reports the progress of a rewind or clone.
	FeatureCopyProgress Feature = "copy-progress"
	// FeatureAccess covers KeepAccess and TryAccess, which find connection problems between the
	// servers before a failover.
	FeatureAccess Feature = "access"
	// FeatureFitness covers CheckFitness. Without it, every streaming replica counts toward the
	// cluster's health.
	FeatureFitness Feature = "fitness"
	// FeatureWitness covers KeepWAL, and makes the node a witness. Its server behaves like a standby
	// that has no data files. It acknowledges the WAL that it has flushed and sends that WAL to other
	// standbys, but it accepts no clients and can never be promoted.
	//
	// Status.Replayed is then the end of the last complete record. Clone discards the stored WAL and
	// starts again at the position given to KeepWAL, or at the source's oldest WAL if that is later.
	// Methods that need data files, such as Promote and Rewind, return ErrUnsupported.
	FeatureWitness Feature = "witness"
)

// Unsupported provides defaults for the methods of [Controller] that a cluster can run without.
// Embed it in a new controller, which then also keeps compiling when a later version adds a feature.
//
// It has no default for Supports or for any method that protects commits.
type Unsupported struct{}

// SetDeadline returns errors.ErrUnsupported.
func (Unsupported) SetDeadline(context.Context, func() time.Duration) error {
	return errors.ErrUnsupported
}

// ShortenDeadline returns errors.ErrUnsupported.
func (Unsupported) ShortenDeadline(context.Context, func() time.Duration) error {
	return errors.ErrUnsupported
}

// Suspend returns errors.ErrUnsupported.
func (Unsupported) Suspend(context.Context) error { return errors.ErrUnsupported }

// Resume returns errors.ErrUnsupported.
func (Unsupported) Resume(context.Context) error { return errors.ErrUnsupported }

// Ping returns errors.ErrUnsupported.
func (Unsupported) Ping(context.Context, Upstream) error { return errors.ErrUnsupported }

// TestTransfer returns errors.ErrUnsupported.
func (Unsupported) TestTransfer(context.Context, Upstream) error { return errors.ErrUnsupported }

// CheckProgress returns errors.ErrUnsupported.
func (Unsupported) CheckProgress(context.Context) error { return errors.ErrUnsupported }

// StoppedPosition returns errors.ErrUnsupported.
func (Unsupported) StoppedPosition(context.Context) (Position, Lineage, error) {
	return Position{}, Lineage{}, errors.ErrUnsupported
}

// CheckStream returns errors.ErrUnsupported.
func (Unsupported) CheckStream(context.Context, Upstream, Position) error {
	return errors.ErrUnsupported
}

// CatchUp returns errors.ErrUnsupported.
func (Unsupported) CatchUp(context.Context, Upstream) error { return errors.ErrUnsupported }

// RewindBeside returns errors.ErrUnsupported.
func (Unsupported) RewindBeside(context.Context, Upstream) (Position, error) {
	return Position{}, errors.ErrUnsupported
}

// Copying reports no copy.
func (Unsupported) Copying() (Copying, bool) { return Copying{}, false }

// KeepAccess returns errors.ErrUnsupported.
func (Unsupported) KeepAccess(context.Context) error { return errors.ErrUnsupported }

// TryAccess returns errors.ErrUnsupported.
func (Unsupported) TryAccess(context.Context, Upstream, bool) error { return errors.ErrUnsupported }

// CheckFitness returns errors.ErrUnsupported.
func (Unsupported) CheckFitness(context.Context, string, []string) (Fitness, error) {
	return Fitness{}, errors.ErrUnsupported
}

// KeepWAL does nothing.
func (Unsupported) KeepWAL(context.Context, LSN) {}

// Work reports no progress.
func (Unsupported) Work() Work { return Work{} }

// OldestTransaction reports no open transaction.
func (Unsupported) OldestTransaction(context.Context) (time.Duration, bool, error) {
	return 0, false, nil
}

// CheckSessions does nothing.
func (Unsupported) CheckSessions() {}

// SessionFailure reports no failure.
func (Unsupported) SessionFailure() SessionFailure { return SessionFailure{} }

// KeepConsumers does nothing.
func (Unsupported) KeepConsumers(context.Context, Consumers) error { return nil }

// FinishArchiving does nothing.
func (Unsupported) FinishArchiving(context.Context, Warrant) error { return nil }
