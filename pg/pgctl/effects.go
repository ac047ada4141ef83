package pgctl

// Effects holds hooks that are called with the name of each external side effect of a controller,
// immediately before and after it. Side effects include writing or removing a file, renaming a
// directory, running a program, sending a signal, and running a statement that modifies the server.
// The controller may be killed between any two of them, and the next controller reaches the same
// final state; tests use the hooks to verify that. The hooks may be called from multiple
// goroutines.
type Effects struct {
	Before func(name string)
	After  func(name string)
}
