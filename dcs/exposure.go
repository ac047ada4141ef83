package dcs

// Exposure returns an error if others on the network could write to a store, because its client has
// no login or no TLS for a server on another host. It judges only the client's configuration, and
// does not verify that the server requires a login.
//
// Exposure calls the store's method of the same name, and returns nil if there is none. A store that
// wraps another one should therefore have that method.
func Exposure(s Store) error {
	if judged, ok := s.(interface{ Exposure() error }); ok {
		return judged.Exposure()
	}
	return nil
}
