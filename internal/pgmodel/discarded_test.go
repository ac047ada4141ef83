package pgmodel_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
)

func TestTrackDiscarded(t *testing.T) {
	t.Parallel()
	w := replicated(t, pgmodel.Config{}, "a", "b")
	discarded := w.TrackDiscarded("b")
	require.Empty(t, discarded())

	shared := len(w.Log("b"))
	w.ok(w.SignalPromotion("b"))
	w.Settle(nil)
	own := w.Log("b")[shared:]
	require.NotEmpty(t, own)
	require.Empty(t, discarded(), "new WAL discards nothing")

	w.ok(w.CrashNode("b"))
	_, err := w.ctl["b"].CloneBeside(t.Context(), upstream("a", ""))
	w.ok(err)
	require.Empty(t, discarded(), "the retained directory has the diverged WAL")

	w.ok(w.ctl["b"].GiveUp(t.Context()))
	require.Equal(t, own, discarded())
	require.Empty(t, discarded(), "each record is reported once")

	all := w.Log("b")
	w.ok(w.LoseDisk("b"))
	require.Equal(t, all, discarded())
	require.Empty(t, w.TrackDiscarded("unknown")())
}
