package dcstest

// These names expose the fault injection and the record of terms to the suite's own tests.
type (
	Call     = storeCall
	Fault    = callFault
	Injector = injector
	Term     = heldTerm
)

const (
	KindGet          = kindGet
	KindCommit       = kindCommit
	KindNewSession   = kindNewSession
	KindRenew        = kindRenew
	KindCloseSession = kindCloseSession
	KindWatch        = kindWatch
	KindUpdate       = kindUpdate
)

var (
	Inject     = injector.inject
	FaultyWith = newFaulty
	NewTerms   = newTermLog
)

// Inject returns the fault that the link chooses for a call.
func (l *Link) Inject(c Call) Fault { return l.inject(c) }

// Takes reports whether the call is a commit that writes key.
func (c storeCall) Takes(key string) bool { return c.operates(key, false) }

// Deletes reports whether the call is a commit that deletes key.
func (c storeCall) Deletes(key string) bool { return c.operates(key, true) }

func (c storeCall) operates(key string, deletes bool) bool {
	for _, op := range c.Txn.Then {
		if op.Key == key && op.Delete == deletes {
			return true
		}
	}
	return false
}

// InjectorFunc adapts a function to the Injector interface.
type InjectorFunc func(Call) Fault

func (f InjectorFunc) inject(c Call) Fault { return f(c) }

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
			if f := in.inject(c); !f.none() {
				return f
			}
		}
		return Fault{}
	})
}
