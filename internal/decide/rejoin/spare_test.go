package rejoin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/pg"
)

func TestSpared(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		view rejoin.SpareView
		want bool
	}{
		"no other copy":                          {rejoin.SpareView{K: 1}, false},
		"k others have flushed":                  {rejoin.SpareView{K: 1, Flushed: 1, Admitted: true}, true},
		"one of two":                             {rejoin.SpareView{K: 2, Flushed: 1, Admitted: true}, false},
		"the other member is isolated":           {rejoin.SpareView{K: 1, Resting: 1}, true},
		"one member streams and one is isolated": {rejoin.SpareView{K: 2, Flushed: 1, Resting: 1}, true},
		"the other member is isolated, but clients have connected": {rejoin.SpareView{K: 1, Resting: 1, Admitted: true}, false},
		"another member is being rebuilt":                          {rejoin.SpareView{K: 1, Resting: 1, Rebuilding: true}, false},
		"another member is being rebuilt, but k have flushed":      {rejoin.SpareView{K: 1, Flushed: 1, Rebuilding: true}, true},
		"k = 0":                                  {rejoin.SpareView{}, true},
		"k = 0, another member is being rebuilt": {rejoin.SpareView{Rebuilding: true, Resting: 1}, false},
		"k = 0, another member has caught up":    {rejoin.SpareView{Rebuilding: true, Flushed: 1}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, c.want, rejoin.Spared(c.view))
		})
	}
}

func TestHolds(t *testing.T) {
	t.Parallel()
	left := pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 500}}}
	for name, c := range map[string]struct {
		own  pg.Position
		line pg.Timeline
		at   pg.LSN
		want bool
	}{
		"same timeline, same position":                   {pg.Position{Timeline: 3, LSN: 500}, 3, 500, true},
		"same timeline, one byte short":                  {pg.Position{Timeline: 3, LSN: 499}, 3, 500, false},
		"later timeline that forked after the position":  {pg.Position{Timeline: 4, LSN: 900}, 3, 500, true},
		"later timeline that forked before the position": {pg.Position{Timeline: 4, LSN: 900}, 3, 501, false},
		"unrelated timeline":                             {pg.Position{Timeline: 4, LSN: 900}, 2, 1, false},
		"a timeline whose lineage is unknown":            {pg.Position{Timeline: 5, LSN: 900}, 3, 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, c.want, rejoin.Holds(c.own, left, c.line, c.at))
		})
	}
}
