package dcstest

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
)

// callKind is the type of a call to a Faulty store.
type callKind string

const (
	kindGet          callKind = "get"
	kindList         callKind = "list"
	kindCommit       callKind = "commit"
	kindNewSession   callKind = "new session"
	kindRenew        callKind = "renew"
	kindCloseSession callKind = "close session"
	kindWatch        callKind = "watch"  // a watch is opened
	kindUpdate       callKind = "update" // a watch delivers an update
)

// storeCall describes a call to an injector.
type storeCall struct {
	Kind callKind
	// Key is the key of a get, the prefix of a list, watch or update, or a summary of the keys of a
	// commit.
	Key     string
	Txn     dcs.Txn       // set for a commit; must not be modified
	Session dcs.SessionID // set for renewing or closing a session
	N       int           // 1-based number of this call among this store's calls of the same kind
}

// Writes reports whether the call can modify the store, and can therefore have an unknown outcome.
func (c storeCall) Writes() bool {
	switch c.Kind {
	case kindCommit, kindNewSession, kindRenew, kindCloseSession:
		return true
	default:
		return false
	}
}

func (c storeCall) object() string {
	switch c.Kind {
	case kindCommit:
		return outcome.Keys(c.Txn)
	case kindRenew, kindCloseSession:
		return string(c.Session)
	default:
		return c.Key
	}
}

// String describes the call, for example "commit of /a/leader".
func (c storeCall) String() string {
	if object := c.object(); object != "" {
		return fmt.Sprintf("%s of %s", c.Kind, object)
	}
	return string(c.Kind)
}

// callFault describes what happens to one call. The zero value injects nothing. Faults take effect in
// the order of the fields.
//
// Once sent, a request arrives even if its caller has stopped waiting, unless the store is closed.
// If the caller's context is done first, a read returns the context's error and a write reports an
// unknown outcome.
//
// For a watch update, Hold and Delay postpone it, and newer states follow soon after. Lose and
// Swallow drop it. Fail and Answer replace it with an Update that carries the error.
type callFault struct {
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

func (f callFault) none() bool {
	return f.Fail == nil && !f.Lose && f.Hold == nil && f.Delay <= 0 && !f.Twice &&
		f.Done == nil && f.Answer == nil && !f.Swallow && f.ReplyDelay <= 0
}

// injector chooses the fault for each call to a Faulty store. It is called for one call at a time,
// in call order, and must not block or call the store.
type injector interface {
	inject(c storeCall) callFault
}
