package pgctl_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/test/prove"
)

// rules maps pg_hba.conf lines to a substring of the expected error, or to "" if the line is valid.
var rules = map[string]string{
	"":                                     "",
	"# a comment":                          "",
	"host all all 10.0.0.0/8 md5 # why":    "",
	"host all all all scram-sha-256":       "",
	"local all all peer map=admins":        "",
	"host a,b, c all samenet md5":          "",
	`host "my db" "a ""user" ::1/128 md5`:  "",
	"host all +staff db.example.com md5":   "",
	"host all all 10.0.0.0 255.0.0.0 md5":  "",
	"host all all 0.0.0.0/0 reject":        "",
	"hostnossl all all .example.com trust": "",

	"hots all all all md5":                     `invalid connection type "hots"`,
	"host,local all all all md5":               "multiple connection types",
	"host":                                     "missing database",
	`host "all all all md5`:                    "missing user",
	"host all":                                 "missing user",
	"host all all":                             "missing address",
	"host all all md5":                         "missing authentication method",
	"host all all 10.0.0.1 md5":                "use 10.0.0.1/32",
	"host all all 10.0.0.1":                    "missing mask and method",
	"host all all 10.0.0.0/33 md5":             "must be a number from 0 to 32",
	"host all all 10.0.0.0/x md5":              "must be a number from 0 to 32",
	"host all all ::1/129 md5":                 "must be a number from 0 to 128",
	"host all all db.example.com/32 md5":       "invalid CIDR address",
	"host all all 10.0.0.0/8,11.0.0.0/8 md5":   "multiple addresses",
	"host all all 10.0.0.0/8 scram-sha256":     `invalid authentication method "scram-sha256"`,
	"host all all 10.0.0.0/8 MD5":              `invalid authentication method "MD5"`,
	"host all all 10.0.0.0/8 peer":             "only for local connections",
	"host all all 10.0.0.0/8 cert":             "requires an encrypted connection",
	"host all all 10.0.0.0/8 md5 trust":        `unexpected "trust" after method md5`,
	"local all all 127.0.0.1/32 scram-sha-256": `invalid authentication method "127.0.0.1/32"`,
}

func TestCheckHBA(t *testing.T) {
	t.Parallel()
	for line, want := range rules {
		err := conf.CheckHBA(line)
		if want == "" {
			require.NoError(t, err, line)
			continue
		}
		require.ErrorContains(t, err, want, line)
	}
}

// TestCheckHBAMatchesPostgreSQL verifies that CheckHBA and PostgreSQL reject the same test lines.
func TestCheckHBAMatchesPostgreSQL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	path := filepath.Join(a.cfg.DataDir, "pg_hba.conf")
	before, err := os.ReadFile(path)
	require.NoError(t, err)
	for line := range rules {
		require.NoError(t, os.WriteFile(path, append(slices.Clip(before), line+"\n"...), 0o600))
		wrong := a.sql("SELECT coalesce(string_agg(error, '; '), '') FROM pg_hba_file_rules")
		require.Equal(t, wrong == "", conf.CheckHBA(line) == nil, strconv.Quote(line)+": "+wrong)
	}
	require.NoError(t, os.WriteFile(path, before, 0o600))
}
