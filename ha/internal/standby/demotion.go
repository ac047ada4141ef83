package standby

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Demoting is the decision input for a leader whose cluster is being demoted to a standby cluster.
type Demoting struct {
	ID            string // the ID of the operator's request
	AllowDataLoss bool   // the other cluster does not need to have all commits
	Term          uint64
	Leads         bool // this node is the leader and recorded primary of Term
	Maintenance   bool
	Switchover    bool // a switchover is in progress
	Configured    bool // servers of the other cluster are configured
	Server        pg.Status

	// These fields hold the results that plans have requested in this step. They are zero until
	// then.
	Other    *Server     // from Search: the server that can be followed
	OtherErr error       // from Search: why there is none
	Shipped  bool        // from Ship: the server has stopped, and the other cluster has all WAL
	End      pg.Position // from Ship: the end of the WAL
	ShipErr  error       // from Ship: the failure; the server may have stopped
}

// Actions of a leader whose cluster is being demoted.
const (
	Serve  Action = "keep leading"
	Refuse Action = "refuse" // refuse the operator's request
	Stop   Action = "stop"   // stop the server regardless of what the other cluster has
	Demote Action = "follow the other cluster"

	// Requests for information. See Demoting.
	Search Action = "find a server to follow"
	Ship   Action = "stop and confirm the final WAL"
)

// demotion is a leader's progress on one request in one term.
type demotion struct {
	id      string
	term    uint64
	refused string      // the reason for refusing, or ""
	loses   bool        // the other cluster does not need to have all commits
	shipped bool        // the server has stopped, and the other cluster has all WAL
	at      pg.Position // the end of that WAL
	end     uint64      // the server's generation after that stop
}

// Demote returns the leader's next action for an operator's request to follow another cluster. If
// the other cluster replicates from this one, the server sends it all WAL while stopping, and is
// restarted if the receipt is not confirmed. Every step can be repeated, also by another leader,
// until the records show that the demotion is complete.
func (s *State) Demote(v Demoting) Plan {
	if s.demotion.id != v.ID || s.demotion.term != v.Term {
		s.demotion = demotion{id: v.ID, term: v.Term}
	}
	d := &s.demotion
	refuse := func(why string) Plan {
		d.refused = why
		return Plan{Refuse, why}
	}
	// A server that has been started since it shipped its WAL may have accepted more commits.
	shippedAllCommits := d.shipped && d.end == v.Server.Generation
	switch {
	case !v.Leads:
		return Plan{Serve, ""}
	case d.refused != "": // writing the refusal failed
		return Plan{Refuse, d.refused}
	case v.Shipped:
		d.shipped = true
		d.at = v.End
		d.end = v.Server.Generation
		return Plan{Demote, ""}
	case v.Server.Ended() && (d.loses || shippedAllCommits):
		return Plan{Demote, ""}
	case d.loses:
		return Plan{Stop, ""}

	case v.ShipErr != nil:
		return refuse(v.ShipErr.Error())
	case v.Maintenance:
		return refuse("maintenance mode is on")
	case v.Switchover:
		return refuse("a switchover is in progress")
	case !v.Configured:
		return refuse("standby_cluster.hosts is not configured")
	case v.Server.Health != pg.HealthAlive:
		return refuse("the primary is not responding")
	case v.OtherErr != nil:
		return refuse(v.OtherErr.Error())
	case v.Other == nil:
		return Plan{Search, ""}
	// A cluster with its own primary no longer receives WAL from this one.
	case v.AllowDataLoss, !v.Other.Remote.Standby:
		d.loses = true
		return Plan{Stop, ""}
	}
	if why := v.lacks(); why != "" {
		return refuse(why + ", so commits would be lost; wait until the other cluster has caught up, or allow data loss")
	}
	return Plan{Ship, ""}
}

// Shipped returns the position that the other cluster has confirmed, or zero if the demotion may lose
// WAL. It is valid when the plan is Demote.
func (s *State) Shipped() pg.Position {
	if s.demotion.loses {
		return pg.Position{}
	}
	return s.demotion.at
}

// lacks returns the reason why the other cluster cannot receive all WAL before the primary stops,
// or "" if it can.
func (v Demoting) lacks() string {
	held := v.Other.Remote.Flushed
	if lag := v.Server.Flushed - min(v.Server.Flushed, held); lag > maxLag {
		return fmt.Sprintf("%s, the most advanced server of the other cluster, is %d bytes of WAL behind", v.Other.Upstream.Address(), lag)
	}
	if v.Receiver() == "" {
		return "no server of the other cluster is streaming from this primary"
	}
	return ""
}

// Receiver returns the application_name with which the other cluster streams from this primary, or
// "" if it does not.
func (v Demoting) Receiver() string {
	// The application names of this cluster's own servers contain no slash.
	others := slices.DeleteFunc(slices.Clone(v.Server.Senders), func(one pg.Walsender) bool {
		return one.State != "streaming" || !strings.Contains(one.Name, "/")
	})
	if len(others) == 0 {
		return ""
	}
	return slices.MaxFunc(others, func(a, b pg.Walsender) int { return cmp.Compare(a.Flush, b.Flush) }).Name
}
