package host

import (
	"os"
	"strings"
)

// MountPoints returns the mount points that are visible to this process.
func MountPoints() ([]string, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	var points []string
	for line := range strings.Lines(string(text)) {
		const pointAt = 4 // field index of the mount point; see proc(5)
		if fields := strings.Fields(line); len(fields) > pointAt {
			points = append(points, unescape.Replace(fields[pointAt]))
		}
	}
	return points, nil
}
