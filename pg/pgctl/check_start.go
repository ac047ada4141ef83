package pgctl

import (
	"errors"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// CheckStart is like Check, but reports only what would keep a controller or its existing server
// from starting. It ignores a layout that cannot be re-cloned, and a failure of the trial itself,
// such as a full temporary directory.
func CheckStart(config Config) error {
	c, err := config.forCheck()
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
