package member

// PortTimeout is how long an agent waits for its member's ports to become free.
const PortTimeout = portTimeout

// RequestRepair requests a repair without waiting for it.
var RequestRepair = requestRepair

// CheckPorts waits for up to PortTimeout until a member's ports are free.
var CheckPorts = checkPorts
