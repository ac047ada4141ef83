package pgctl

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/conf"
)

func TestInitDefaults(t *testing.T) {
	t.Parallel()
	for given, added := range map[string]string{
		"":                            "--encoding=UTF8 --locale=C.UTF-8 --data-checksums",
		"--wal-segsize=64":            "--encoding=UTF8 --locale=C.UTF-8 --data-checksums",
		"--locale-provider=icu":       "--encoding=UTF8 --locale=C.UTF-8 --data-checksums",
		"--no-data-checksums":         "--encoding=UTF8 --locale=C.UTF-8",
		"--locale=C":                  "--encoding=UTF8 --data-checksums",
		"--no-locale":                 "--encoding=UTF8 --data-checksums",
		"--locale de_DE.ISO-8859-1":   "--data-checksums",
		"--lc-ctype=de_DE.ISO-8859-1": "--locale=C --data-checksums",
		"--encoding=utf-8":            "--locale=C.UTF-8 --data-checksums",
		"-E LATIN1":                   "--locale=C --data-checksums",
		"-ELATIN1":                    "--locale=C --data-checksums",
	} {
		got := withInitDefaults(strings.Fields(given), func() string { return conf.DefaultLocale })
		require.Equal(t, strings.Fields(added+" "+given), got, given)
	}
}
