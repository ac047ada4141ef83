package member

// PortTimeout is how long an agent waits for its member's ports to become free.
const PortTimeout = portTimeout

// RequestRepair requests a repair without waiting for it.
var RequestRepair = requestRepair
