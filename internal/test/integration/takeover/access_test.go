package takeover_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/test/integration/entries"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestMigrationAdmitsNobodyNew tries the same logins and API requests under Patroni and under pghad.
// The nodes use 127.0.0.1, and every other loopback address stands for another host.
func TestMigrationAdmitsNobodyNew(t *testing.T) {
	t.Parallel()
	prove.Only(t, "patroni")
	s := newSite(t, func(server, api map[string]any) {
		server["pg_hba"] = []string{
			"local all postgres trust",
			"host all,replication all 127.0.0.1/32 scram-sha-256",
			"host all,replication all 127.0.0.2/32 reject",
			"host replication replicator 127.0.0.3/32 ident",
			"hostssl replication replicator 127.0.0.4/32 scram-sha-256",
			"host replication replicator 192.0.2.0/24 scram-sha-256",
			"host replication +client 127.0.0.5/32 scram-sha-256",
			"host replication replicator 127.0.0.8/32 scram-sha-256",
			"host all client 127.0.0.6/32 trust",
			"host all all 127.0.0.0/29 scram-sha-256",
		}
		api["allowlist"] = []string{"127.0.0.6"}
		api["allowlist_include_members"] = true
	})
	logins := entries.Logins(password, "postgres", "replicator", "rewinder", clientRole)
	accepted := func(m *machine, login string) (all []string) {
		for i := 2; i <= 8; i++ {
			source := fmt.Sprint("127.0.0.", i)
			found, err := entries.Accepted(t.Context(), source, fmt.Sprint("host=127.0.0.1 port=", m.port), logins)
			require.NoError(t, err)
			all = append(all, found...)
			if s.canReload(m, source, login) {
				all = append(all, source+" API")
			}
		}
		return all
	}
	a := s.node("a")
	var want []string
	for _, login := range accepted(a, "") {
		// pghad lets this role read the server's files there, so it needs a rule for replication.
		if !strings.Contains(login, "user=replicator dbname=postgres") {
			want = append(want, login)
		}
	}
	require.Contains(t, want, "127.0.0.6 user=client dbname=postgres password=wrong sslmode=disable")
	require.Contains(t, want, "127.0.0.6 API")
	require.NotContains(t, want, "127.0.0.7 API")

	s.patronictl("pause", "--wait")
	for _, m := range s.nodes {
		text, err := s.run(s.binary, "migrate", "--from-patroni", m.path("patroni.yml"))
		require.NoError(t, err)
		s.write(m, "pghad.yaml", 0o600, text)
		s.takeOver(m, a)
	}
	cfg, err := config.Load(config.Options{File: a.path("pghad.yaml")})
	require.NoError(t, err)
	login := cfg.API.Username + ":" + cfg.API.Password.Reveal() + "@"
	for _, m := range s.nodes {
		require.Equal(t, want, accepted(m, login), m.name)
		require.True(t, s.canReload(m, "127.0.0.1", login), m.name)
	}
}

// canReload reports whether a node's API accepts a request that changes something.
func (s *site) canReload(m *machine, source, login string) bool {
	s.t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodPost, "http://"+login+address(m.api)+"/reload", http.NoBody)
	require.NoError(s.t, err)
	response, err := client.Do(request)
	require.NoError(s.t, err)
	require.NoError(s.t, response.Body.Close())
	return response.StatusCode < http.StatusMultipleChoices
}
