package setup

import (
	"maps"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
)

// serverSecrets lists the files that would let a witness open SQL sessions.
var serverSecrets = []string{databasePassword, replicationPassword}

// forWitness returns the bundle without the secrets and settings that only a database server needs.
func (b Bundle) forWitness() Bundle {
	b.Files = maps.Clone(b.Files)
	b.Modified = maps.Clone(b.Modified)
	b.Needs = Needs{}
	for _, name := range serverSecrets {
		delete(b.Files, name)
		delete(b.Modified, name)
	}
	b.Settings = slices.DeleteFunc(slices.Clone(b.Settings), func(s config.Setting) bool { return !s.AppliesToWitness() })
	return b
}
