package etcd

// OpenTimeout exposes openTimeout to tests with a mock clock.
const OpenTimeout = openTimeout

// Classified reports whether errorClasses has an entry for an error message.
func Classified(answer string) bool {
	_, ok := errorClasses[answer]
	return ok
}

// ToEtcd exposes toEtcd to tests.
var ToEtcd = toEtcd

// ReturnToFirst routes the next call to the first member.
func ReturnToFirst(s *Store) { s.route.prefer(s.route.known[0], s.clock.Now(), 0) }

// MemberInUse returns the address of the member that receives the store's calls.
func MemberInUse(s *Store) string { return s.route.current() }

// The default limits of a request.
const (
	DefaultMaxRequestBytes = defaultMaxRequestBytes
	DefaultMaxTxnOps       = defaultMaxTxnOps
)
