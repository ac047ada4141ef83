package swap

import (
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file reads what an interrupted clone or rewind of an earlier release has left behind.

// migrateJournal adds the sites to the journal of a release that renamed only the data directory.
func (d *Directory) migrateJournal(journal Journal) Journal {
	if len(journal.Sites) == 0 {
		journal.Sites = []Site{{Dir: d.DataDir}}
	}
	return journal
}

// savedCopy returns the path at which one of ownFiles was saved. The releases that generated
// conf.MainFile saved the user's configuration as conf.BaseFile.
func (d *Directory) savedCopy(name string) (string, error) {
	path := d.statePath("own." + name)
	exists, err := host.Exists(path)
	if err == nil && !exists && name == conf.MainFile {
		path = d.statePath("own." + conf.BaseFile)
	}
	return path, err
}
