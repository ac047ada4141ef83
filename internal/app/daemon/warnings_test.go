package daemon

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

func TestWarningWatch(t *testing.T) {
	t.Parallel()
	var (
		log    strings.Builder
		result []pg.Warning
		err    error
	)
	fetch := func(context.Context) ([]pg.Warning, error) { return result, err }
	watch := newWarningWatch(slog.New(slog.NewTextHandler(&log, nil)),
		warningSource{interval: time.Hour, fetch: fetch}, warningSource{interval: time.Hour, fetch: fetch, aboutStore: true})
	check := func(source int, texts ...string) string {
		log.Reset()
		result = warn.SlotInactive.Each(texts...)
		watch.check(t.Context(), source)
		return log.String()
	}
	require.Contains(t, check(0, "s1 retains 256 MB"), `level=WARN msg="problem detected" code=slot_inactive`)
	require.Empty(t, check(0, "s1 retains 512 MB"), "only a figure has changed")
	require.Equal(t, result, watch.current())
	changed := check(0, "s1 retains 1 GB", "s2 retains 512 MB")
	require.Equal(t, 2, strings.Count(changed, "problem detected"))
	require.NotContains(t, changed, "resolved")

	err = errors.New("timeout")
	require.Empty(t, check(0))
	require.Len(t, watch.current(), 2, "an error is not an empty result")
	err = nil
	require.Equal(t, 2, strings.Count(check(0), "problem resolved"))
	require.Empty(t, check(0))

	require.Contains(t, check(1, "not about this node"), "problem detected")
	require.Empty(t, watch.current())
	require.Equal(t, result, watch.aboutStore())
}
