package swap

import (
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
)

// saveForClone is like SaveOwnFiles, but lets the clone keep the source's postgresql.conf if this
// node's has nothing from the user. That is the case in a data directory from Debian's packages.
func (d *Directory) saveForClone() error {
	if err := d.SaveOwnFiles(); err != nil {
		return err
	}
	saved := d.statePath("own." + conf.MainFile)
	text, err := host.ReadIfExists(saved)
	if err != nil || strings.TrimSpace(text) != conf.IncludeLine {
		return err
	}
	return d.User.RemoveDurably(saved)
}
