package host

// Effects holds hooks that are called immediately before and after each side effect on the host;
// see host.Effects.
type Effects struct {
	Before func(name string)
	After  func(name string)
}

// Begin calls the Before hook and returns a function that calls the After hook.
func (e Effects) Begin(name string) (end func()) {
	if e.Before != nil {
		e.Before(name)
	}
	return func() {
		if e.After != nil {
			e.After(name)
		}
	}
}

// Run calls effect between the Before and After hooks.
func (e Effects) Run(name string, effect func() error) error {
	defer e.Begin(name)()
	return effect()
}
