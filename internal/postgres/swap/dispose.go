package swap

import (
	"errors"
	"path/filepath"
	"strconv"
)

// dispose deletes a directory of a site whose content is no longer needed. The data does not depend
// on that, so a failure is not an error. The rest of the directory is then renamed like retained
// data, which frees its path for the next copy and makes Retained report it. The result is
// false if the directory could not be renamed either.
func (d *Directory) dispose(s Site, dir string) bool {
	cause := d.User.RemoveAll(dir)
	if cause == nil {
		return true
	}
	label := unusedLabel(s.Dir, "undeletable-")
	to := alongsidePath(s.Dir, label)
	err := d.User.Rename(dir, to)
	if err != nil && s.Inside {
		to = insidePath(s.Dir, label)
		if err = d.makeDestination(filepath.Dir(to)); err == nil {
			err = d.User.Rename(dir, to)
		}
	}
	if err != nil {
		to = dir
	}
	d.Logger.Warn("could not delete data that is no longer needed; remove it manually", "path", to, "error", errors.Join(cause, err).Error())
	return err == nil
}

// unusedLabel returns a numbered label under which nothing of a directory is retained.
func unusedLabel(dir, prefix string) string {
	for number := 1; ; number++ {
		label := prefix + strconv.Itoa(number)
		if alongside, inside := findRetained(dir, label); len(alongside)+len(inside) == 0 {
			return label
		}
	}
}
