package cli

import (
	"os"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
)

// defaultConfigFile is the configuration file on a host that runs a node.
const defaultConfigFile = "/etc/pghad.yaml"

const fileHelp = "configuration `FILE`; defaults to PGHAD_CONFIG or " + defaultConfigFile + "; without a file, all settings come from the environment (see pghad help config)"

// configFile returns the configuration file to read: the given one, else PGHAD_CONFIG, else the
// default file. It skips the default file if flags or the environment specify both the cluster and
// its store, because that file is not needed and may belong to another cluster.
func (a *app) configFile(given string, flags ...config.Flag) string {
	variable := func(name string) string {
		for _, entry := range a.Env {
			if value, is := strings.CutPrefix(entry, name+"="); is {
				return value
			}
		}
		return ""
	}
	named := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool {
			return variable(config.Key{Name: key}.Env()) != "" || slices.ContainsFunc(flags, func(f config.Flag) bool { return f.Key == key })
		})
	}
	if given == "" {
		given = variable(config.FileVariable)
	}
	if given != "" || named("cluster") && named("dcs.endpoints", "dcs.type") {
		return given
	}
	if _, err := os.Stat(a.defaultFile); err != nil {
		return ""
	}
	return a.defaultFile
}
