package cli

import "github.com/pghad/pghad/internal/app/config"

// defaultConfigFile is the configuration file on a host that runs a node.
const defaultConfigFile = config.DefaultFile

const fileHelp = "configuration `FILE`; defaults to PGHAD_CONFIG or " + defaultConfigFile + "; without a file, all settings come from the environment (see pghad help config)"

// configFile returns the configuration file to read; see config.FindFile.
func (a *app) configFile(given string, flags ...config.Flag) string {
	return config.FindFile(config.Options{File: given, Env: a.Env, Flags: flags}, a.defaultFile)
}
