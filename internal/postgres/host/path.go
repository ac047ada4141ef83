package host

import "strings"

// Within reports whether path is dir or is inside dir.
func Within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}
