package testbed

import "github.com/pghad/pghad/internal/test/pgdirs"

// RemoveAll is like os.RemoveAll, but also removes the shared memory left behind by servers that
// were killed in dir. No process may be using dir.
func RemoveAll(dir string) error { return pgdirs.RemoveAll(dir) }
