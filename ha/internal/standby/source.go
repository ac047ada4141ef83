package standby

import (
	"cmp"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Server is a server of the source cluster that has responded.
type Server struct {
	Upstream pg.Upstream
	Remote   pg.Remote
}

// Choose returns the server to stream from: the primary or, if there is none, the most advanced
// standby. Of two primaries, the one on the newer timeline was elected later. The current upstream
// is kept unless another server has a better role or timeline. Choose returns false if servers is
// empty.
func Choose(servers []Server, now pg.Upstream) (Server, bool) {
	if len(servers) == 0 {
		return Server{}, false
	}
	return slices.MaxFunc(servers, func(a, b Server) int {
		return cmp.Or(
			compareBool(!a.Remote.Standby, !b.Remote.Standby),
			cmp.Compare(a.Remote.Lineage.Timeline, b.Remote.Lineage.Timeline),
			compareBool(a.Upstream == now, b.Upstream == now),
			cmp.Compare(a.Remote.Flushed, b.Remote.Flushed),
			cmp.Compare(b.Upstream.Address(), a.Upstream.Address()),
		)
	}), true
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
