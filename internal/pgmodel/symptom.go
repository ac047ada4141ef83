package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Symptom is the effect of a fault in a server's startup or login path. The model omits the causes,
// because a node must not depend on recognizing them.
type Symptom string

const (
	// SessionsFail makes the server refuse new connections from its controller, from clients and from
	// other servers, as an unreadable system file does. Existing clients and streams continue.
	SessionsFail Symptom = "sessions-fail"
	// SessionsHang blocks the controller's sessions, as a lock on a catalog of its database does.
	// Clients and replication are not affected.
	SessionsHang Symptom = "sessions-hang"
	// NoStart makes every start fail, as an invalid setting does. The data is intact.
	NoStart Symptom = "no-start"
	// NoOpen keeps a primary from opening client access, as an invalid access rule does.
	NoOpen Symptom = "no-open"
	// NoReplication makes the server refuse new connections from other servers only.
	NoReplication Symptom = "no-replication"

	// Only CheckFitness notices the remaining symptoms, because they do not affect the model's clients.

	// NoDatabase means that the server cannot open one of its databases.
	NoDatabase Symptom = "no-database"
	// NoTLS means that the server does not offer TLS to clients.
	NoTLS Symptom = "no-tls"
	// Miscollated means that the host has another collation version than the one that built the indexes.
	Miscollated Symptom = "miscollated"
)

var symptoms = []Symptom{SessionsFail, SessionsHang, NoStart, NoOpen, NoReplication, NoDatabase, NoTLS, Miscollated}

// Afflict gives a node's server a symptom until the returned function is called. The symptom outlasts
// restarts and clones. It returns an error for a witness.
func (c *Cluster) Afflict(node string, symptom Symptom) (cure func(), err error) {
	s := c.server(node)
	if s == nil || s.Witness || !slices.Contains(symptoms, symptom) {
		return nil, fmt.Errorf("could not give symptom %q to node %q: unknown symptom or server", symptom, node)
	}
	cure = func() {
		_ = c.do(node+" is cured of "+string(symptom), func() error { // cannot fail
			i := slices.Index(s.symptoms, symptom)
			s.symptoms = slices.Delete(s.symptoms, i, i+1)
			return nil
		})
	}
	return cure, c.do(node+" has "+string(symptom), func() error { s.symptoms = append(s.symptoms, symptom); return nil })
}

func (s *server) has(symptom Symptom) bool { return slices.Contains(s.symptoms, symptom) }

// sessionFailure returns the value of pg.Status.SessionFailure. A real controller needs a few seconds
// to notice a hang, and then fails at once, as the model does from the start.
func (p *process) sessionFailure() pg.SessionFailure {
	switch {
	case len(p.s.symptoms) == 0 || !p.ready() || p.awaitsSnapshot():
	case p.s.has(SessionsFail):
		return pg.SessionFailure{Code: "42501", Message: "could not open file"}
	case p.s.has(SessionsHang):
		return pg.SessionFailure{Code: pg.SessionTimeout, Message: "the login hangs"}
	}
	return pg.SessionFailure{}
}

// CheckSessions implements pg.Controller. The model always knows the result.
func (*Controller) CheckSessions() {}

// SessionFailure implements pg.Controller.
func (k *Controller) SessionFailure() pg.SessionFailure {
	return locked(k.c, func() pg.SessionFailure { return k.s.status(nil).SessionFailure })
}

// CheckFitness implements pg.Controller. Each call tests all databases.
func (k *Controller) CheckFitness(ctx context.Context, _ string, _ []string) (pg.Fitness, error) {
	var found pg.Fitness
	err := k.session(ctx, "look/fitness", func(*process) error {
		found.TLS = !k.s.has(NoTLS)
		if k.s.has(NoStart) || k.s.has(NoOpen) {
			found.ConfigProblem = "invalid configuration"
		}
		if k.s.has(NoDatabase) {
			found.Unopened = map[string]string{"shop": "could not open file"}
		}
		if k.s.has(Miscollated) {
			found.Miscollated = []string{"shop"}
		}
		return nil
	})
	return found, err
}

// locksOut reports whether the server is a primary that gives its controller no session.
func (s *server) locksOut() bool {
	return s.running() && s.proc.phase == phasePrimary && !s.proc.sessionFailure().IsZero()
}

// errLoginFails is the response of a server with SessionsFail to another server.
var errLoginFails = errors.New("could not open file")
