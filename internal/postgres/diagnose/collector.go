package diagnose

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// currentLogfiles is the file that lists the logging collector's current log files, one line per
// format, such as "stderr log/postgresql.log".
const currentLogfiles = "current_logfiles"

// Collected returns the logging collector's current log files and their sizes.
func Collected(dataDir string) map[string]int64 {
	text, err := host.ReadIfExists(filepath.Join(dataDir, currentLogfiles))
	if err != nil {
		return nil
	}
	sizes := make(map[string]int64)
	for line := range strings.Lines(text) {
		_, path, _ := strings.Cut(strings.TrimSpace(line), " ")
		if path == "" {
			continue
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(dataDir, path)
		}
		if info, err := os.Stat(path); err == nil {
			sizes[path] = info.Size()
		}
	}
	return sizes
}

// CollectedSince returns the messages that the logging collector has written since the files had
// the given sizes.
func CollectedSince(dataDir string, sizes map[string]int64) string {
	var b strings.Builder
	for path := range Collected(dataDir) {
		f, err := os.Open(path) //nolint:gosec // the path is the server's log file
		if err != nil {
			continue
		}
		b.WriteString(plainMessages(process.ReadTail(f, sizes[path])))
		_ = f.Close() // opened read-only
	}
	return b.String()
}

var (
	messageInCSV  = regexp.MustCompile(`,(LOG|WARNING|ERROR|FATAL|PANIC),[0-9A-Z]{5},"((?:[^"]|"")*)"`)
	messageInJSON = regexp.MustCompile(`"error_severity":"([A-Z]+)"(?:,"state_code":"[^"]*")?,"message":"((?:[^"\\]|\\.)*)"`)
)

// plainMessages converts a csvlog or jsonlog to the stderr format, without line prefixes. Any other
// log is returned unchanged.
func plainMessages(log string) string {
	for form, unquote := range map[*regexp.Regexp]*strings.Replacer{
		messageInCSV:  strings.NewReplacer(`""`, `"`),
		messageInJSON: strings.NewReplacer(`\"`, `"`, `\\`, `\`, `\n`, "\n"),
	} {
		if found := form.FindAllStringSubmatch(log, -1); found != nil {
			var b strings.Builder
			for _, message := range found {
				b.WriteString(message[1] + ":  " + unquote.Replace(message[2]) + "\n")
			}
			return b.String()
		}
	}
	return log
}
