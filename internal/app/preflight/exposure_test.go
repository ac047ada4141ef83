package preflight

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestExposure opens each kind of store, which sends no request, and judges it and the API.
func TestExposure(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "key")
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	expand := strings.NewReplacer(
		"FAR", absent,
		"+user", "DCS_USERNAME=u DCS_PASSWORD=p",
		"+ca", "DCS_TLS_CA_FILE="+files.CA,
		"+cert", "DCS_TLS_CERT_FILE="+files.Cert+" DCS_TLS_KEY_FILE="+files.Key,
		"+api", "API_USERNAME=u API_PASSWORD=p",
		"+https", "API_TLS_CERT_FILE="+files.Cert+" API_TLS_KEY_FILE="+files.Key,
	)
	for settings, want := range map[string]string{
		"DCS_ENDPOINTS=http://localhost:1,http://[::1]:1":                                   "",
		"DCS_ENDPOINTS=http://127.0.0.1:1,http://FAR:1":                                     "dcs",
		"DCS_ENDPOINTS=http://FAR:1 TRUSTED_NETWORK=true":                                   "",
		"DCS_ENDPOINTS=http://FAR:1 +user":                                                  "dcs",
		"DCS_ENDPOINTS=https://FAR:1 +ca":                                                   "dcs",
		"DCS_ENDPOINTS=https://FAR:1 +user":                                                 "",
		"DCS_ENDPOINTS=https://FAR:1 +cert":                                                 "",
		"DCS_TYPE=zookeeper DCS_ENDPOINTS=FAR +user":                                        "dcs",
		"DCS_TYPE=zookeeper DCS_ENDPOINTS=FAR +cert":                                        "dcs",
		"DCS_TYPE=zookeeper DCS_ENDPOINTS=FAR +user +ca":                                    "",
		"DCS_TYPE=zookeeper DCS_ENDPOINTS=FAR +user +ca DCS_ACL=world:anyone:cdrwa":         "dcs",
		"DCS_TYPE=zookeeper DCS_ENDPOINTS=FAR +user +ca DCS_ACL=auth::cdrwa,world:anyone:r": "",
		"DCS_TYPE=consul DCS_ENDPOINTS=https://FAR:1":                                       "dcs",
		"DCS_TYPE=consul DCS_ENDPOINTS=https://FAR:1 DCS_PASSWORD=token":                    "",
		"DCS_TYPE=s3 DCS_BUCKET=b DCS_REGION=r DCS_ENDPOINTS=http://FAR:1":                  "dcs",
		"DCS_TYPE=s3 DCS_BUCKET=b DCS_REGION=r DCS_ENDPOINTS=https://FAR:1":                 "",
		"DCS_TYPE=dynamodb DCS_TABLE=t DCS_REGION=r DCS_ENDPOINTS=http://FAR:1":             "dcs",
		"+api":                           "api",
		"+api API_LISTEN=0.0.0.0:8008":   "api",
		"+api API_LISTEN=127.0.0.1:8008": "",
		"+api +https":                    "",
		"+api TRUSTED_NETWORK=true":      "",
	} {
		env := []string{"PGHAD_BOOTSTRAP=true"}
		for setting := range strings.FieldsSeq(expand.Replace(settings)) {
			env = append(env, "PGHAD_"+setting)
		}
		cfg := load(t, t.TempDir(), env...)
		store, err := stores.Open(t.Context(), cfg, slog.New(slog.DiscardHandler))
		require.NoError(t, err, settings)
		in := &inspection{cfg: cfg, store: store, at: localnode.Address{Host: absent}}
		judge := func(refuses bool) {
			t.Helper()
			problems, err := in.exposure(t.Context())
			require.Equal(t, refuses && want != "", err != nil, "%s: %v", settings, err)
			var keys string
			var keysSb68 strings.Builder
			for _, problem := range append(problems, problemsOf(err)...) {
				keysSb68.WriteString(problem.Key)
			}
			keys += keysSb68.String()
			require.Equal(t, want, keys, settings)
		}
		judge(true)
		in.stored.created = true
		judge(false)
		in.takesOver = true
		judge(true)

		// A member must also start while the store is unavailable or empty.
		in.stored.created, in.takesOver = false, false
		require.NoError(t, os.MkdirAll(cfg.Postgres.StateDir, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(cfg.Postgres.StateDir, "state.json"), []byte("{}"), 0o600))
		judge(false)
		require.NoError(t, store.Close())
	}
}
