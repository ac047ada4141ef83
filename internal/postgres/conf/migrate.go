package conf

import (
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
)

// migrateUserFile returns the text that KeepUserFile stores in place of the given content of MainFile.
// Earlier releases generated that file and kept the user's configuration in BaseFile, which can be
// removed once MainFile has the same settings.
func (c *Files) migrateUserFile(content string) (text string, baseIsObsolete bool, _ error) {
	base, err := host.ReadIfExists(c.dataPath(BaseFile))
	if err != nil {
		return "", false, err
	}
	if strings.HasPrefix(content, GeneratedBy) {
		content = base
	}
	text = withInclude(CommentOut(content, dataDirectory))
	return text, base != "" && text == withInclude(CommentOut(base, dataDirectory)), nil
}
