package local

// These files in the state directory coordinate the agent with pghad init --existing.
const (
	// HoldFile exists while another service runs the server. The agent then runs only its store member.
	HoldFile = "handover-pending"
	// ReleaseFile replaces HoldFile when that server has stopped. The agent removes it once it has
	// taken over the server's configuration files.
	ReleaseFile = "handover-released"
)
