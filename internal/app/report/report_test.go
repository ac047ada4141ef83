package report

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestArchiveHasNoSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(dir+"/password", []byte(`a"LEAK1`+"\n"), 0o600))
	cfg, err := config.Load(config.Options{File: "pghad.yaml", Client: true, Text: []byte(`
cluster: shop
dcs: {endpoints: [http://127.0.0.1:1]}
callbacks: {on_start: [/bin/notify, https://chat.example/LEAK2]}
postgres:
  replication: {password_file: ` + dir + `/password}
  archive: {command: "upload -u me:LEAK3 %p 'it''s' -P 'LEAK4'"}
  parameters: {app.jwt: LEAK5-of-the-app, work_mem: 64MB}
  hba: ['host all all all ldap ldapserver=x ldapbindpasswd="a LEAK6"', 'host all all all ldap ldapserver=x "ldapbindpasswd"=LEAK']
`)})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(dir+"/postgresql.log", []byte("STATEMENT:  SELECT\n"+strings.Repeat("\tLEAK7\n", maxFile/5)+
		"LOG:  parameter \"app.old\" changed to \"LEAK\"\nERROR:  invalid LEAK\nDETAIL:  Key (a)=(LEAK8) exists.\nSTATEMENT:  INSERT\n\t'LEAK9'\nLOG:  duration: 1 ms  execute s1: LEAK\nLOG:  checkpoint starting\n"), 0o600))
	var r Report
	var shown strings.Builder
	require.NoError(t, cfg.Redacted().Write(&shown, false))
	r.Add("config", shown.String(), nil)
	r.Add("log", `error="a\"LEAK1" upload -u me:LEAK3 pg_wal/0001 postgres://app:LEAK@db/shop password=LEAK --repo1-s3-key-secret=LEAK PASSWORD 'LE''AK LEAK'`,
		errors.New("-----BEGIN PRIVATE KEY-----\nLEAK\n-----END PRIVATE KEY-----"))
	r.AddState(dir)
	r.Learn(cfg)
	archive, err := r.Archive("report.tar.gz", time.Now())
	require.NoError(t, err)
	in, err := gzip.NewReader(bytes.NewReader(archive))
	require.NoError(t, err)
	text, err := io.ReadAll(in)
	require.NoError(t, err)
	content := strings.ReplaceAll(string(text), "\x00", "")
	require.NotContains(t, content, "LEAK")
	for _, kept := range []string{"report/postgresql.log", "64MB", "/bin/notify", "ERROR:  [redacted]", "checkpoint starting", "@db/shop"} {
		require.Contains(t, content, kept)
	}
	require.Equal(t, []string{"log"}, r.Incomplete)
}
