package pgctl

import (
	"errors"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// CheckStart implements servercheck.Inspector.
func (i inspector) CheckStart() error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	parameters := overlay(c.cfg.Defaults, c.cfg.Parameters)
	err = withTempDir("test parameters", func(dir string) error {
		if err := c.config.readParameters(filepath.Join(dir, "try"), parameters); err != nil {
			return err
		}
		return c.config.tryStart(filepath.Join(dir, "start"), c.cfg.DataDir, parameters)
	})
	if errors.Is(err, pg.ErrParameter) {
		return err
	}
	return nil
}
