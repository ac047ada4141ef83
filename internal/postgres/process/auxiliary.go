package process

// Auxiliary describes an auxiliary process of a server, such as the startup process.
type Auxiliary struct {
	PID      int    // zero if there is no such process
	Activity string // the rest of the process title; "" if update_process_title is off
	Asleep   bool   // it is neither running nor waiting for a disk
}

// Auxiliaries returns the children of a postmaster by the first word of their titles, such as
// "startup" and "walreceiver". A client's title starts with its user name, so the result is
// reliable only while the server accepts no sessions.
func Auxiliaries(postmaster int) map[string]Auxiliary {
	found := map[string]Auxiliary{}
	for _, child := range childrenOf(postmaster) {
		found[child.kind] = child.Auxiliary
	}
	return found
}
