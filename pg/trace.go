package pg

import (
	"context"
	"time"
)

// Trace returns a Controller that reports the calls of controller, for logs, metrics or spans. It
// covers every method that returns an error, including those of the optional interfaces; see [As].
//
// The start function runs before each call, and the function that it returns, unless nil, runs
// afterward. Both must be safe for concurrent use. They must not block, because that would delay
// the stop of a primary whose lease has expired.
func Trace(controller Controller, start func(ctx context.Context, method string) (end func(error))) Controller {
	return &traced{inner: controller, start: start}
}

type traced struct {
	inner Controller
	start func(context.Context, string) func(error)
}

func (t *traced) Unwrap() Controller { return t.inner }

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

// tracedOptional implements the optional interfaces. As returns it only for an interface that the
// inner controller has.
type tracedOptional struct{ traced *traced }

func inner[T any](o tracedOptional) T {
	found, _ := As[T](o.traced.inner)
	return found
}

func (o tracedOptional) ReadsArchive() bool { return inner[ArchiveReader](o).ReadsArchive() }

func (o tracedOptional) CatchUp(ctx context.Context, up Upstream) error {
	return o.traced.begin(ctx, "CatchUp")(inner[ArchiveReader](o).CatchUp(ctx, up))
}

func (o tracedOptional) RewindBeside(ctx context.Context, source Upstream) (Position, error) {
	return begin[Position](ctx, o.traced, "RewindBeside")(inner[BesideRewinder](o).RewindBeside(ctx, source))
}

func (o tracedOptional) CheckStream(ctx context.Context, up Upstream, own Position) error {
	return o.traced.begin(ctx, "CheckStream")(inner[StreamChecker](o).CheckStream(ctx, up, own))
}

func (o tracedOptional) KeepAccess(ctx context.Context) error {
	return o.traced.begin(ctx, "KeepAccess")(inner[AccessKeeper](o).KeepAccess(ctx))
}

func (o tracedOptional) TryAccess(ctx context.Context, up Upstream, rewind bool) error {
	return o.traced.begin(ctx, "TryAccess")(inner[AccessKeeper](o).TryAccess(ctx, up, rewind))
}

func (o tracedOptional) Ping(ctx context.Context, up Upstream) error {
	return o.traced.begin(ctx, "Ping")(inner[Pinger](o).Ping(ctx, up))
}

func (o tracedOptional) TestTransfer(ctx context.Context, up Upstream) error {
	return o.traced.begin(ctx, "TestTransfer")(inner[TransferTester](o).TestTransfer(ctx, up))
}

func (o tracedOptional) SetDeadline(ctx context.Context, left func() time.Duration) error {
	return o.traced.begin(ctx, "SetDeadline")(inner[DeadlineSetter](o).SetDeadline(ctx, left))
}

func (o tracedOptional) ShortenDeadline(ctx context.Context, left func() time.Duration) error {
	return o.traced.begin(ctx, "ShortenDeadline")(inner[DeadlineShortener](o).ShortenDeadline(ctx, left))
}

func (o tracedOptional) Fingerprint(ctx context.Context, at Position) (Fingerprint, error) {
	return begin[Fingerprint](ctx, o.traced, "Fingerprint")(inner[WALComparer](o).Fingerprint(ctx, at))
}

func (o tracedOptional) CompareWAL(ctx context.Context, up Upstream, f Fingerprint) error {
	return o.traced.begin(ctx, "CompareWAL")(inner[WALComparer](o).CompareWAL(ctx, up, f))
}

func (o tracedOptional) KeepConsumers(ctx context.Context, consumers Consumers) error {
	return o.traced.begin(ctx, "KeepConsumers")(inner[ConsumerKeeper](o).KeepConsumers(ctx, consumers))
}

func (o tracedOptional) RecoveryEnd(ctx context.Context) (Position, error) {
	return begin[Position](ctx, o.traced, "RecoveryEnd")(inner[RecoveryChecker](o).RecoveryEnd(ctx))
}

func (o tracedOptional) StandbyEnd(ctx context.Context, up Upstream) (Position, error) {
	return begin[Position](ctx, o.traced, "StandbyEnd")(inner[RecoveryChecker](o).StandbyEnd(ctx, up))
}

func (o tracedOptional) CanRetain(ctx context.Context) error {
	return o.traced.begin(ctx, "CanRetain")(inner[Retainer](o).CanRetain(ctx))
}

func (o tracedOptional) Retain(ctx context.Context, label string, move bool) (string, error) {
	return begin[string](ctx, o.traced, "Retain")(inner[Retainer](o).Retain(ctx, label, move))
}

func (o tracedOptional) Suspend(ctx context.Context) error {
	return o.traced.begin(ctx, "Suspend")(inner[Suspender](o).Suspend(ctx))
}

func (o tracedOptional) Resume(ctx context.Context) error {
	return o.traced.begin(ctx, "Resume")(inner[Suspender](o).Resume(ctx))
}

func (o tracedOptional) StoppedPosition(ctx context.Context) (Position, Lineage, error) {
	end := o.traced.begin(ctx, "StoppedPosition")
	position, lineage, err := inner[FileReader](o).StoppedPosition(ctx)
	return position, lineage, end(err)
}

func (o tracedOptional) OldestTransaction(ctx context.Context) (time.Duration, bool, error) {
	end := o.traced.begin(ctx, "OldestTransaction")
	age, open, err := inner[TransactionReporter](o).OldestTransaction(ctx)
	return age, open, end(err)
}

func (o tracedOptional) CheckFitness(ctx context.Context, host string, suspects []string) (Fitness, error) {
	return begin[Fitness](ctx, o.traced, "CheckFitness")(inner[FitnessChecker](o).CheckFitness(ctx, host, suspects))
}

func (o tracedOptional) SwitchSegment(ctx context.Context) error {
	return o.traced.begin(ctx, "SwitchSegment")(inner[SegmentSwitcher](o).SwitchSegment(ctx))
}

func (o tracedOptional) FinishArchiving(ctx context.Context, lease Warrant) error {
	return o.traced.begin(ctx, "FinishArchiving")(inner[ArchiveFinisher](o).FinishArchiving(ctx, lease))
}
