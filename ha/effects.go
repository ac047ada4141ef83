package ha

// Effects contains hooks that are called before and after each action with an external effect, such
// as a store transaction, a promised term, a start, a stop, a promotion or a rewind. Tests use them
// to crash the process at an exact point. Nil functions are skipped. Calls can be concurrent when a
// primary gives up a hung server.
type Effects struct {
	Before func(name string)
	After  func(name string)
}

// run calls effect between the Before and After hooks.
func (e Effects) run(name string, effect func() error) error {
	e.mark(name, false)
	err := effect()
	e.mark(name, true)
	return err
}

// mark calls the After hook if done is true, and the Before hook otherwise.
func (e Effects) mark(name string, done bool) {
	switch {
	case !done && e.Before != nil:
		e.Before(name)
	case done && e.After != nil:
		e.After(name)
	}
}
