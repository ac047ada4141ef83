// Package config loads and validates the configuration of pghad.
//
// Each value comes from the first of these sources that sets it: the cluster-wide configuration
// ([Record]), a command-line flag, the environment, the file, or the default. One table, [Keys],
// defines the name, type, default and description of every key. The parsers and the documentation
// are all derived from that table.
//
// Loading is strict and has no side effects. An unknown key, a duration without a unit or a value
// of the wrong type results in a [Problem], which gives the file, line, column and key and suggests
// a fix.
//
// The environment variable for a key is PGHAD_ followed by the key in upper case, with underscores
// for dots. For example, dcs.tls.ca_file is PGHAD_DCS_TLS_CA_FILE. An empty variable is treated as
// unset. Lists and maps use YAML flow syntax, as in ["a", "b"] and {key: value}. A list can also be
// separated by commas, or by newlines for postgres.hba. An unknown variable that starts with PGHAD_
// is an error, except for PGHAD_SERVICE_* and PGHAD_PORT*, which Kubernetes sets for a service
// named pghad.
//
// Passwords can be given directly or in a file that a key ending in _file refers to. They are
// stored as a [Secret], which always prints as [redacted].
package config
