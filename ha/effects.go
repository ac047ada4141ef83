package ha

// Effects contains hooks that are called before and after each action with an external effect, such
// as a store transaction, a promised term, a start, a stop, a promotion or a rewind. Tests use them
// to crash the process at an exact point. Nil functions are skipped.
type Effects struct {
	Before func(name string)
	After  func(name string)
}

// Run calls effect between the Before and After hooks.
func (e Effects) Run(name string, effect func() error) error {
	e.Mark(name, false)
	err := effect()
	e.Mark(name, true)
	return err
}

// Mark calls the After hook if done is true, and the Before hook otherwise.
func (e Effects) Mark(name string, done bool) {
	switch {
	case !done && e.Before != nil:
		e.Before(name)
	case done && e.After != nil:
		e.After(name)
	}
}
