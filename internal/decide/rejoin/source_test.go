package rejoin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/pg"
)

func TestCloneFrom(t *testing.T) {
	t.Parallel()
	const at = pg.LSN(5 << 30)
	position := func(lsn pg.LSN) pg.Position { return pg.Position{Timeline: 4, LSN: lsn} }
	good := rejoin.Source{Name: "b", Streams: true, Holds: position(at)}
	change := func(f func(*rejoin.Source)) rejoin.Source {
		s := good
		f(&s)
		return s
	}
	for name, c := range map[string]struct {
		sources []rejoin.Source
		at      pg.Position
		want    string
	}{
		"nobody":                                {nil, position(at), ""},
		"one":                                   {[]rejoin.Source{good}, position(at), "b"},
		"ahead of the published position":       {[]rejoin.Source{change(func(s *rejoin.Source) { s.Holds.LSN += 1 << 30 })}, position(at), "b"},
		"a little behind":                       {[]rejoin.Source{change(func(s *rejoin.Source) { s.Holds.LSN -= rejoin.MaxBehind })}, position(at), "b"},
		"too far behind":                        {[]rejoin.Source{change(func(s *rejoin.Source) { s.Holds.LSN -= rejoin.MaxBehind + 1 })}, position(at), ""},
		"it does not stream":                    {[]rejoin.Source{change(func(s *rejoin.Source) { s.Streams = false })}, position(at), ""},
		"a copy of it has failed":               {[]rejoin.Source{change(func(s *rejoin.Source) { s.Shunned = true })}, position(at), ""},
		"it is on another timeline":             {[]rejoin.Source{change(func(s *rejoin.Source) { s.Holds.Timeline = 3 })}, position(at), ""},
		"the primary has published no position": {[]rejoin.Source{good}, pg.Position{Timeline: 4}, ""},
		"the most advanced source":              {[]rejoin.Source{change(func(s *rejoin.Source) { s.Holds.LSN-- }), {Name: "c", Streams: true, Holds: position(at)}}, position(at), "c"},
		"the first of two":                      {[]rejoin.Source{good, {Name: "c", Streams: true, Holds: position(at)}}, position(at), "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, c.want, rejoin.CloneFrom(c.sources, c.at))
		})
	}
}
