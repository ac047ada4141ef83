package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestConfigurationByRequest verifies that the REST API writes the same values as pghad edit-config
// and rejects invalid ones.
func TestConfigurationByRequest(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	now := record.Config{Version: 3, Values: values(t, "mode: async\nstrict: false\n")}
	after, err := p.rules(now, []byte(`{"strict":null,"timing":{"ttl":"30s"}}`), false)
	require.NoError(t, err)
	require.JSONEq(t, `{"mode":"async","timing.ttl":"30s"}`, string(stored.Encode(after)))
	after, err = p.rules(now, []byte(`{"strict":true}`), true)
	require.NoError(t, err)
	require.JSONEq(t, `{"strict":true}`, string(stored.Encode(after)))
	for body, want := range map[string]string{
		`{"mode":"fast"}`:                    "mode",
		`{"timing":{"ttl":"1ms"}}`:           "timing",
		`{"ttl":1}`:                          "timing",
		`{"postgresql":{"use_slots":false}}`: "replicas always use slots",
		`{"postgres":{"port":"1"}}`:          "cannot be set cluster-wide",
	} {
		for _, replace := range []bool{false, true} {
			_, err := p.rules(now, []byte(body), replace)
			require.ErrorContains(t, err, want)
			require.NotContains(t, err.Error(), "\n")
		}
	}
}

// TestPatroniKeysByRequest verifies that the REST API accepts Patroni's configuration keys.
func TestPatroniKeysByRequest(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	now := record.Config{Version: 3, Values: values(t, "mode: async\npostgres: {parameters: {jit: 'off'}}\n")}
	after, err := p.rules(now, []byte(`{"ttl":30,"loop_wait":5,"retry_timeout":2,"synchronous_mode":true,"maximum_lag_on_failover":4096,
		"postgresql":{"parameters":{"work_mem":"8MB","jit":null},"pg_hba":["local all all peer"]}}`), false)
	require.NoError(t, err)
	require.JSONEq(t, `{"timing.ttl":"30s","timing.observe":"5s","timing.request":"2s","mode":"sync","maximum_lag_on_failover":4096,
		"postgres.parameters":{"work_mem":"8MB"},"postgres.hba":["local all all peer"]}`, string(stored.Encode(after)))
	after, err = p.rules(now, []byte(`{"synchronous_mode":null}`), false)
	require.NoError(t, err)
	require.JSONEq(t, `{"postgres.parameters":{"jit":"off"}}`, string(stored.Encode(after)))
}

// TestParametersByRequest verifies that PostgreSQL parameters are validated before they are stored,
// including those already in the record.
func TestParametersByRequest(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	p := startSettings(t, stubStore{}, t.TempDir())
	now := record.Config{Version: 3, Values: values(t, "mode: async\n")}
	_, err := p.rules(now, []byte(`{"postgres":{"parameters":{"work_mem":"lots"}}}`), false)
	require.ErrorContains(t, err, "work_mem")
	_, err = p.rules(now, []byte(`{"postgres":{"parameters":{"work_mem":"64MB"}}}`), false)
	require.NoError(t, err)
	now.Values = values(t, "postgres: {parameters: {work_mem: lots}}\n")
	_, err = p.rules(now, []byte(`{"mode":"quorum"}`), false)
	require.ErrorContains(t, err, "work_mem", "every node would reject this record")
	_, err = p.rules(now, []byte(`{"mode":"quorum","postgres":{"parameters":{"work_mem":null}}}`), false)
	require.NoError(t, err)
}

// TestReloadByRequest verifies that the REST API triggers a reload like SIGHUP, and that an invalid
// file is reported to the client immediately.
func TestReloadByRequest(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	require.NoError(t, p.checkFile())
	p.requestReload()
	p.next(t)
	require.Contains(t, p.log.String(), "reloading the configuration")

	bad := &settings{read: func() (*config.Config, error) { return config.Load(config.Options{File: "/not/there"}) }}
	require.ErrorContains(t, bad.checkFile(), "/not/there")
}
