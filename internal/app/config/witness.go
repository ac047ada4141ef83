package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// Witness holds the settings of a node that stores only WAL.
type Witness struct {
	Enabled    bool
	Dir        string
	MaxWALSize Size // 0 if only the file system limits the WAL
}

// minWitnessWAL is the smallest witness.max_wal_size. A witness needs room for a few WAL segments
// even while every replica is up to date.
const minWitnessWAL = 64 << 20

func witnessKeys() []Key {
	return []Key{
		{
			Name: "witness.enabled", scope: local, Default: "false", field: func(c *Config) any { return &c.Witness.Enabled },
			Doc: "makes this node a witness, which stores only WAL, runs no PostgreSQL server and never becomes the primary (see witnesses.md); a witness sets postgres.state_dir instead of postgres.data_dir",
		},
		{
			Name: "witness.dir", scope: local, Note: "<postgres.state_dir>/witness",
			field: func(c *Config) any { return &c.Witness.Dir },
			Doc:   "directory for the witness's WAL",
		},
		{
			Name: "witness.max_wal_size", scope: local, Live: true, Note: "limited by the file system",
			field: func(c *Config) any { return &c.Witness.MaxWALSize },
			Doc:   "maximum amount of WAL on the witness, or 0 for no limit; a full witness stops acknowledging commits instead of discarding WAL that a replica needs",
		},
	}
}

// AppliesToWitness reports whether a witness has any use for the setting.
func (s Setting) AppliesToWitness() bool {
	return !slices.ContainsFunc(Keys(), func(k Key) bool { return k.Name == s.Key && k.witness == ignored })
}

// deriveWitness places the directories of a witness, which has no data directory to name them
// after.
func (l *loader) deriveWitness() {
	c := l.config
	if c.Postgres.StateDir == "" {
		return
	}
	c.Postgres.StateDir = filepath.Clean(c.Postgres.StateDir)
	c.Witness.Dir = filepath.Clean(cmp.Or(c.Witness.Dir, filepath.Join(c.Postgres.StateDir, "witness")))
	if c.DCS.Type == StoreEmbedded {
		c.DCS.Embedded.DataDir = filepath.Clean(cmp.Or(c.DCS.Embedded.DataDir, filepath.Join(c.Postgres.StateDir, "etcd")))
	}
}

// checkWitness validates the witness section, and the other keys of a witness.
func (l *loader) checkWitness() {
	c := l.config
	defaults := &loader{keys: l.keys, config: &Config{}}
	defaults.defaults()
	for _, key := range l.keys {
		shown, _ := c.show(key)
		switch preset, _ := defaults.config.show(key); {
		case shown == preset:
		case c.Witness.Enabled && key.witness == rejected:
			l.at(key.Name, "cannot be set on a witness, which has no data directory and runs no PostgreSQL server; remove the key")
		case !c.Witness.Enabled && strings.HasPrefix(key.Name, "witness."):
			l.at(key.Name, "applies only to a witness; remove the key or set witness.enabled: true")
		}
	}
	if !c.Witness.Enabled {
		return
	}
	if c.Postgres.StateDir == "" {
		l.at("postgres.state_dir", "is required on a witness; set it to a directory such as /var/lib/postgresql/"+c.Cluster+".pghad")
	}
	if n := c.Witness.MaxWALSize; n != 0 && n < minWitnessWAL {
		l.at("witness.max_wal_size", fmt.Sprintf("%d bytes is too small; use at least 64MB, or 0 for no limit", n))
	}
	// A restore or a reinit replaces the whole directory.
	for _, dir := range []string{c.Postgres.StateDir, c.DCS.Embedded.DataDir} {
		if dir != "" && inside(dir, c.Witness.Dir) {
			l.at("witness.dir", fmt.Sprintf("%s includes %s, which would be discarded together with the WAL; choose a separate directory", c.Witness.Dir, dir))
			return
		}
	}
}
