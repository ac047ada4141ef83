package recovery

// Lookup exposes the resolver to tests.
var Lookup = &lookup
