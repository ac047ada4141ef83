package dcstest

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
)

// Kind is the type of a call to a Faulty store.
type Kind string

const (
	KindGet          Kind = "get"
	KindList         Kind = "list"
	KindCommit       Kind = "commit"
	KindNewSession   Kind = "new session"
	KindRenew        Kind = "renew"
	KindCloseSession Kind = "close session"
	KindWatch        Kind = "watch"  // a watch is opened
	KindUpdate       Kind = "update" // a watch delivers an update
)

// Call describes a call to an Injector.
type Call struct {
	Kind Kind
	// Key is the key of a get, the prefix of a list, watch or update, or a summary of the keys of a
	// commit.
	Key     string
	Txn     dcs.Txn       // set for a commit; must not be modified
	Session dcs.SessionID // set for renewing or closing a session
	N       int           // 1-based number of this call among this store's calls of the same kind
}

// Writes reports whether the call can modify the store, and can therefore have an unknown outcome.
func (c Call) Writes() bool {
	switch c.Kind {
	case KindCommit, KindNewSession, KindRenew, KindCloseSession:
		return true
	default:
		return false
	}
}

// Takes reports whether the call is a commit that writes key.
func (c Call) Takes(key string) bool { return c.operates(key, false) }

// Deletes reports whether the call is a commit that deletes key.
func (c Call) Deletes(key string) bool { return c.operates(key, true) }

func (c Call) operates(key string, deletes bool) bool {
	for _, op := range c.Txn.Then {
		if op.Key == key && op.Delete == deletes {
			return true
		}
	}
	return false
}

func (c Call) object() string {
	switch c.Kind {
	case KindCommit:
		return outcome.Keys(c.Txn)
	case KindRenew, KindCloseSession:
		return string(c.Session)
	default:
		return c.Key
	}
}

// String describes the call, for example "commit of /a/leader".
func (c Call) String() string {
	if object := c.object(); object != "" {
		return fmt.Sprintf("%s of %s", c.Kind, object)
	}
	return string(c.Kind)
}

// Fault describes what happens to one call. The zero value injects nothing. Faults take effect in
// the order of the fields.
//
// Once sent, a request arrives even if its caller has stopped waiting, unless the store is closed.
// If the caller's context is done first, a read returns the context's error and a write reports an
// unknown outcome.
//
// For a watch update, Hold and Delay postpone it, and newer states follow soon after. Lose and
// Swallow drop it. Fail and Answer replace it with an Update that carries the error.
type Fault struct {
	// Fail is returned to the caller immediately, and nothing is sent. For a write it should wrap
	// dcs.ErrUnavailable.
	Fail error
	// Lose drops the request.
	Lose bool
	// Hold delays the request until the channel is closed. Held requests arrive in their original
	// order.
	Hold <-chan struct{}
	// Delay delays the request.
	Delay time.Duration
	// Twice delivers the request twice. The caller gets the first reply.
	Twice bool
	// Done is called after the request has been applied, before any fault affects the reply.
	Done func()
	// Answer is an error that replaces the store's reply. For a write it should wrap
	// dcs.ErrAmbiguous, so that it does not falsely claim that nothing was written.
	Answer error
	// Early makes the call return the Answer error immediately, while the request is still in
	// flight.
	Early bool
	// Swallow drops the reply.
	Swallow bool
	// ReplyDelay delays the reply.
	ReplyDelay time.Duration
}

func (f Fault) none() bool {
	return f.Fail == nil && !f.Lose && f.Hold == nil && f.Delay <= 0 && !f.Twice &&
		f.Done == nil && f.Answer == nil && !f.Swallow && f.ReplyDelay <= 0
}

// Injector chooses the fault for each call to a Faulty store. It is called for one call at a time,
// in call order, and must not block or call the store.
type Injector interface {
	Inject(c Call) Fault
}

// InjectorFunc adapts a function to the Injector interface.
type InjectorFunc func(Call) Fault

// Inject calls f.
func (f InjectorFunc) Inject(c Call) Fault { return f(c) }

// Always returns an Injector that applies f to every call.
func Always(f Fault) Injector { return InjectorFunc(func(Call) Fault { return f }) }

// OnNth returns an Injector that applies f to the nth matching call, counting from 1.
func OnNth(n int, match func(Call) bool, f Fault) Injector {
	return InjectorFunc(func(c Call) Fault {
		if !match(c) {
			return Fault{}
		}
		n--
		if n != 0 {
			return Fault{}
		}
		return f
	})
}

// FirstOf returns an Injector that consults injectors in order and applies the first non-zero
// fault.
func FirstOf(injectors ...Injector) Injector {
	return InjectorFunc(func(c Call) Fault {
		for _, in := range injectors {
			if f := in.Inject(c); !f.none() {
				return f
			}
		}
		return Fault{}
	})
}
