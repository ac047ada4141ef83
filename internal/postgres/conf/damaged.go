package conf

import (
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
)

// damagedSuffix is appended to the name of a corrupt configuration file, which is kept for
// inspection.
const damagedSuffix = ".damaged"

// readUser reads a configuration file that contains user settings. A power failure can leave NUL
// bytes in a file, which PostgreSQL rejects. In that case readUser drops the affected lines, saves
// a copy of the corrupt file, and reports that it changed the text.
func (c *Files) readUser(name string) (text string, changed bool, err error) {
	path := c.dataPath(name)
	old, err := host.ReadIfExists(path)
	if err != nil {
		return "", false, err
	}
	exists, err := host.Exists(path)
	if err != nil {
		return "", false, err
	}
	if exists && old == "" && name == MainFile { // an intact file has at least the include line
		c.Logger.Warn("configuration file is empty; parameters that were set only in this file are lost and must be set again", "path", path)
	}
	text = withoutZeros(old)
	if text == old {
		return old, false, nil
	}
	c.Logger.Warn("configuration file is corrupt and some parameters may be lost; compare it with the saved copy",
		"path", path, "kept", path+damagedSuffix)
	return text, true, c.User.WriteFile(path+damagedSuffix, []byte(old))
}

// withoutZeros removes the lines that contain zero bytes.
func withoutZeros(text string) string {
	if !strings.Contains(text, "\x00") {
		return text
	}
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.Contains(line, "\x00") {
			b.WriteString(line)
		}
	}
	return b.String()
}
