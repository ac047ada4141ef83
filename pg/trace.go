package pg

import (
	"context"
	"time"
)

// Trace returns a Controller that reports the calls of controller, for logs, metrics or spans. It
// covers every method that returns an error.
//
// The start function runs before each call, and the function that it returns, unless nil, runs
// afterward. Both must be safe for concurrent use. They must not block, because that would delay
// the stop of a primary whose lease has expired.
func Trace(controller Controller, start func(ctx context.Context, method string) (end func(error))) Controller {
	return &traced{inner: controller, start: start}
}

// traced does not embed the controller, so that a new method cannot be forgotten.
type traced struct {
	inner Controller
	start func(context.Context, string) func(error)
}

// begin reports the start of a call. The returned function reports the result and returns it.
func (t *traced) begin(ctx context.Context, method string) func(error) error {
	end := t.start(ctx, method)
	return func(err error) error {
		if end != nil {
			end(err)
		}
		return err
	}
}

// begin is traced.begin for a method that also returns a value.
func begin[T any](ctx context.Context, t *traced, method string) func(T, error) (T, error) {
	end := t.begin(ctx, method)
	return func(value T, err error) (T, error) { return value, end(err) }
}

func (t *traced) Status(ctx context.Context) (Status, error) {
	return begin[Status](ctx, t, "Status")(t.inner.Status(ctx))
}

func (t *traced) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
	return begin[uint64](ctx, t, "WaitChange")(t.inner.WaitChange(ctx, seen))
}

func (t *traced) OnDisk(ctx context.Context) (OnDisk, error) {
	return begin[OnDisk](ctx, t, "OnDisk")(t.inner.OnDisk(ctx))
}

func (t *traced) SelfCheck(ctx context.Context) error {
	return t.begin(ctx, "SelfCheck")(t.inner.SelfCheck(ctx))
}

func (t *traced) CheckProgress(ctx context.Context) error {
	return t.begin(ctx, "CheckProgress")(t.inner.CheckProgress(ctx))
}

func (t *traced) Init(ctx context.Context) error {
	return t.begin(ctx, "Init")(t.inner.Init(ctx))
}

func (t *traced) StartStandby(ctx context.Context, up Upstream) error {
	return t.begin(ctx, "StartStandby")(t.inner.StartStandby(ctx, up))
}

func (t *traced) StartPrimary(ctx context.Context, warrant Warrant, setting SyncSetting) error {
	return t.begin(ctx, "StartPrimary")(t.inner.StartPrimary(ctx, warrant, setting))
}

func (t *traced) Stop(ctx context.Context, mode StopMode) error {
	return t.begin(ctx, "Stop")(t.inner.Stop(ctx, mode))
}

func (t *traced) Yield(ctx context.Context, to string) (Position, error) {
	return begin[Position](ctx, t, "Yield")(t.inner.Yield(ctx, to))
}

func (t *traced) Fence(ctx context.Context) error {
	return t.begin(ctx, "Fence")(t.inner.Fence(ctx))
}

func (t *traced) Position(ctx context.Context) (Position, error) {
	return begin[Position](ctx, t, "Position")(t.inner.Position(ctx))
}

func (t *traced) DropSenders(ctx context.Context) error {
	return t.begin(ctx, "DropSenders")(t.inner.DropSenders(ctx))
}

func (t *traced) Promote(ctx context.Context, warrant Warrant, next Timeline, kept Position) (Promotion, error) {
	return begin[Promotion](ctx, t, "Promote")(t.inner.Promote(ctx, warrant, next, kept))
}

func (t *traced) Follow(ctx context.Context, up Upstream) error {
	return t.begin(ctx, "Follow")(t.inner.Follow(ctx, up))
}

func (t *traced) Identify(ctx context.Context, up Upstream) (Remote, error) {
	return begin[Remote](ctx, t, "Identify")(t.inner.Identify(ctx, up))
}

func (t *traced) Rewind(ctx context.Context, source Upstream) (Position, error) {
	return begin[Position](ctx, t, "Rewind")(t.inner.Rewind(ctx, source))
}

func (t *traced) Clone(ctx context.Context, source Upstream) (Position, error) {
	return begin[Position](ctx, t, "Clone")(t.inner.Clone(ctx, source))
}

func (t *traced) CloneBeside(ctx context.Context, source Upstream) (Position, error) {
	return begin[Position](ctx, t, "CloneBeside")(t.inner.CloneBeside(ctx, source))
}

func (t *traced) TakeBack(ctx context.Context) error {
	return t.begin(ctx, "TakeBack")(t.inner.TakeBack(ctx))
}

func (t *traced) GiveUp(ctx context.Context) error {
	return t.begin(ctx, "GiveUp")(t.inner.GiveUp(ctx))
}

func (t *traced) SetSync(ctx context.Context, setting SyncSetting) error {
	return t.begin(ctx, "SetSync")(t.inner.SetSync(ctx, setting))
}

func (t *traced) SyncView(ctx context.Context) (SyncView, error) {
	return begin[SyncView](ctx, t, "SyncView")(t.inner.SyncView(ctx))
}

func (t *traced) Checkpoint(ctx context.Context) error {
	return t.begin(ctx, "Checkpoint")(t.inner.Checkpoint(ctx))
}

func (t *traced) EnsureSlots(ctx context.Context, slots []Slot) error {
	return t.begin(ctx, "EnsureSlots")(t.inner.EnsureSlots(ctx, slots))
}

func (t *traced) OpenGate(ctx context.Context) error {
	return t.begin(ctx, "OpenGate")(t.inner.OpenGate(ctx))
}

func (t *traced) CloseGate(ctx context.Context) error {
	return t.begin(ctx, "CloseGate")(t.inner.CloseGate(ctx))
}

func (t *traced) CatchUp(ctx context.Context, up Upstream) error {
	return t.begin(ctx, "CatchUp")(t.inner.CatchUp(ctx, up))
}

func (t *traced) RewindBeside(ctx context.Context, source Upstream) (Position, error) {
	return begin[Position](ctx, t, "RewindBeside")(t.inner.RewindBeside(ctx, source))
}

func (t *traced) CheckStream(ctx context.Context, up Upstream, own Position) error {
	return t.begin(ctx, "CheckStream")(t.inner.CheckStream(ctx, up, own))
}

func (t *traced) KeepAccess(ctx context.Context) error {
	return t.begin(ctx, "KeepAccess")(t.inner.KeepAccess(ctx))
}

func (t *traced) TryAccess(ctx context.Context, up Upstream, rewind bool) error {
	return t.begin(ctx, "TryAccess")(t.inner.TryAccess(ctx, up, rewind))
}

func (t *traced) Ping(ctx context.Context, up Upstream) error {
	return t.begin(ctx, "Ping")(t.inner.Ping(ctx, up))
}

func (t *traced) TestTransfer(ctx context.Context, up Upstream) error {
	return t.begin(ctx, "TestTransfer")(t.inner.TestTransfer(ctx, up))
}

func (t *traced) SetDeadline(ctx context.Context, left func() time.Duration) error {
	return t.begin(ctx, "SetDeadline")(t.inner.SetDeadline(ctx, left))
}

func (t *traced) ShortenDeadline(ctx context.Context, left func() time.Duration) error {
	return t.begin(ctx, "ShortenDeadline")(t.inner.ShortenDeadline(ctx, left))
}

func (t *traced) Fingerprint(ctx context.Context, at Position) (Fingerprint, error) {
	return begin[Fingerprint](ctx, t, "Fingerprint")(t.inner.Fingerprint(ctx, at))
}

func (t *traced) CompareWAL(ctx context.Context, up Upstream, f Fingerprint) error {
	return t.begin(ctx, "CompareWAL")(t.inner.CompareWAL(ctx, up, f))
}

func (t *traced) KeepConsumers(ctx context.Context, consumers Consumers) error {
	return t.begin(ctx, "KeepConsumers")(t.inner.KeepConsumers(ctx, consumers))
}

func (t *traced) RecoveryEnd(ctx context.Context) (Position, error) {
	return begin[Position](ctx, t, "RecoveryEnd")(t.inner.RecoveryEnd(ctx))
}

func (t *traced) StandbyEnd(ctx context.Context, up Upstream) (Position, error) {
	return begin[Position](ctx, t, "StandbyEnd")(t.inner.StandbyEnd(ctx, up))
}

func (t *traced) CanRetain(ctx context.Context) error {
	return t.begin(ctx, "CanRetain")(t.inner.CanRetain(ctx))
}

func (t *traced) Retain(ctx context.Context, label string, move bool) (string, error) {
	return begin[string](ctx, t, "Retain")(t.inner.Retain(ctx, label, move))
}

func (t *traced) Suspend(ctx context.Context) error {
	return t.begin(ctx, "Suspend")(t.inner.Suspend(ctx))
}

func (t *traced) Resume(ctx context.Context) error {
	return t.begin(ctx, "Resume")(t.inner.Resume(ctx))
}

func (t *traced) StoppedPosition(ctx context.Context) (Position, Lineage, error) {
	end := t.begin(ctx, "StoppedPosition")
	position, lineage, err := t.inner.StoppedPosition(ctx)
	return position, lineage, end(err)
}

func (t *traced) OldestTransaction(ctx context.Context) (time.Duration, bool, error) {
	end := t.begin(ctx, "OldestTransaction")
	age, open, err := t.inner.OldestTransaction(ctx)
	return age, open, end(err)
}

func (t *traced) CheckFitness(ctx context.Context, host string, suspects []string) (Fitness, error) {
	return begin[Fitness](ctx, t, "CheckFitness")(t.inner.CheckFitness(ctx, host, suspects))
}

func (t *traced) SwitchSegment(ctx context.Context) error {
	return t.begin(ctx, "SwitchSegment")(t.inner.SwitchSegment(ctx))
}

func (t *traced) FinishArchiving(ctx context.Context, lease Warrant) error {
	return t.begin(ctx, "FinishArchiving")(t.inner.FinishArchiving(ctx, lease))
}

func (t *traced) Supports(feature Feature) bool         { return t.inner.Supports(feature) }
func (t *traced) Copying() (Copying, bool)              { return t.inner.Copying() }
func (t *traced) KeepWAL(ctx context.Context, from LSN) { t.inner.KeepWAL(ctx, from) }
func (t *traced) Work() Work                            { return t.inner.Work() }
func (t *traced) CheckSessions()                        { t.inner.CheckSessions() }
func (t *traced) SessionFailure() SessionFailure        { return t.inner.SessionFailure() }
