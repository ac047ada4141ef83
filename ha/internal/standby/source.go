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
	primaries := slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return s.Remote.Standby })
	if len(primaries) > 0 {
		servers = primaries
	}
	best := slices.MaxFunc(servers, func(a, b Server) int {
		return cmp.Or(
			cmp.Compare(a.Remote.Lineage.Timeline, b.Remote.Lineage.Timeline),
			cmp.Compare(a.Remote.Flushed, b.Remote.Flushed),
			cmp.Compare(b.Upstream.Address(), a.Upstream.Address()),
		)
	})
	for _, s := range servers {
		if s.Upstream == now && s.Remote.Lineage.Timeline == best.Remote.Lineage.Timeline {
			return s, true
		}
	}
	return best, true
}
