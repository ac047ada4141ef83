package clients_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pgxha"
)

// TestRoutesAfterProcedures runs each procedure that changes addresses, certificates or the store.
// Open connections and cached addresses can hide the damage, so the test then restarts the agents,
// restarts the routes, and kills the primary's host. Every route must accept writes after each step.
func TestRoutesAfterProcedures(t *testing.T) { //nolint:tparallel // the subtests run in turn
	t.Parallel()
	prove.Only(t, "applications")
	for name, procedure := range map[string]func(*applicationHost){
		"certificates": func(h *applicationHost) { h.rotate("certificates") },
		"CA":           (*applicationHost).replaceCA,
		"addresses":    (*applicationHost).changeAddresses,
		"hosts":        (*applicationHost).replaceHosts,
		"store":        (*applicationHost).moveStore,
		"majority":     (*applicationHost).loseMajority,
		"maintenance":  (*applicationHost).stopStore,
	} {
		t.Run(name, func(t *testing.T) {
			h := startApplicationHost(t)
			procedure(h)
			h.awaitWrites("after the procedure")

			primary := h.awaitHealthy()
			for _, node := range append(replicasOf(primary), primary) {
				h.Stop(node)
				h.Start(node)
				h.awaitHealthy()
			}
			h.awaitWrites("after a restart of the agents")
			h.requireTrustedAgents()

			h.restartRoutes()
			h.awaitWrites("after a restart of the routes")

			h.killHost(h.awaitHealthy())
			h.awaitWrites("after a failover")
		})
	}
}

// applicationHost runs the proxy, a driven PgBouncer and a pgxha pool. The first two are given only
// the agents of n2 and n3. All of them have their own copy of the CA's certificate.
type applicationHost struct {
	*cluster

	ca       string
	proxy    *testbed.AppProxy
	proxyURL string
	bouncer  *testbed.PgBouncer
	followed *pgxha.Cluster
	pool     *pgxpool.Pool
}

func startApplicationHost(t *testing.T) *applicationHost {
	t.Helper()
	testbed.Need(t, "/usr/sbin/pgbouncer", "apt-get install pgbouncer")
	c := startCluster(t)
	h := &applicationHost{cluster: c, ca: filepath.Join(c.Dir, "client.crt")}
	require.NoError(t, os.WriteFile(h.ca, h.currentCA(), 0o600))
	agents := []string{c.agent("n2"), c.agent("n3")}
	login, err := pgx.ParseConfig(c.url)
	require.NoError(t, err)
	h.proxy, err = testbed.NewAppProxy(c.Binary, filepath.Join(c.Dir, "proxy"), agents, h.ca)
	require.NoError(t, err)
	h.proxyURL = h.proxy.Redirect(h.clientURL("--proxy"))
	h.bouncer, err = testbed.NewPgBouncer(testbed.PgBouncerConfig{
		Dir: filepath.Join(c.Dir, "pgbouncer"), User: login.User, Password: login.Password, Database: login.Database,
		CAFile: h.ca, Binary: c.Binary, Agents: agents,
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("proxy:\n%s\ndriver:\n%s\nPgBouncer:\n%s", h.proxy.LogTail(), h.bouncer.Driver.LogTail(), h.bouncer.LogTail())
		}
		require.NoError(t, h.proxy.Kill())
		require.NoError(t, h.bouncer.Close())
	})
	h.startRoutes(h.clientURL())
	_, err = h.pool.Exec(t.Context(), "CREATE TABLE writes ()")
	require.NoError(t, err)
	h.awaitWrites("at first")
	return h
}

func (h *applicationHost) currentCA() []byte {
	ca, err := os.ReadFile(filepath.Join(h.Dir, "n1", "pghad", "ca.crt"))
	require.NoError(h.tb, err)
	return ca
}

// clientURL returns a URL from pghad dsn that names the host's copy of the CA's certificate.
func (h *applicationHost) clientURL(flags ...string) string {
	return regexp.MustCompile(`sslrootcert=[^&]*`).ReplaceAllString(h.verifiedURL("pgx", flags...), "sslrootcert="+url.QueryEscape(h.ca))
}

func (h *applicationHost) startRoutes(poolURL string) {
	require.NoError(h.tb, h.proxy.Start(h.tb.Context()))
	require.NoError(h.tb, h.bouncer.StartDriven(h.tb.Context()))
	h.url = poolURL
	h.followed, h.pool = h.follow(1, slog.DiscardHandler)
}

// restartRoutes acts like a power failure of the application's host. The application keeps its
// connection string, in which n1 is still valid.
func (h *applicationHost) restartRoutes() {
	require.NoError(h.tb, h.proxy.Kill())
	require.NoError(h.tb, h.bouncer.Close())
	h.pool.Close()
	h.followed.Close()
	h.startRoutes(h.url)
}

// awaitWrites waits until a new connection can write through each route.
func (h *applicationHost) awaitWrites(when string) {
	h.tb.Helper()
	const insert = "INSERT INTO writes DEFAULT VALUES"
	through := func(connString string) func(context.Context) error {
		return func(ctx context.Context) error {
			conn, err := pgx.Connect(ctx, connString)
			if err != nil {
				return err
			}
			defer conn.Close(ctx) //nolint:errcheck // the result is known
			return conn.PgConn().Exec(ctx, insert).Close()
		}
	}
	for route, write := range map[string]func(context.Context) error{
		"the proxy": through(h.proxyURL),
		"PgBouncer": through(h.bouncer.Conn),
		"pgxha": func(ctx context.Context) error {
			h.pool.Reset()
			_, err := h.pool.Exec(ctx, insert)
			return err
		},
	} {
		h.await("a write through "+route+" "+when, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			return write(ctx)
		})
	}
}

// requireTrustedAgents verifies that the routes do not merely work around agents that they distrust.
func (h *applicationHost) requireTrustedAgents() {
	h.await("pgxha to reach an agent", func(context.Context) error { return h.followed.Stat().AgentErr })
	for _, path := range []string{h.proxy.LogFile(), h.bouncer.Driver.LogFile()} {
		log, err := os.ReadFile(path)
		require.NoError(h.tb, err)
		require.NotContains(h.tb, string(log), "x509:")
	}
}

// rotate runs pghad rotate on the CA host, and installs the bundles.
func (h *applicationHost) rotate(args ...string) {
	h.Must("n1", append([]string{"rotate"}, args...)...)
	for _, node := range []string{"n3", "n2", "n1"} {
		h.Join(node, node)
		h.awaitSettled()
	}
}

// replaceCA follows docs/credentials.md.
func (h *applicationHost) replaceCA() {
	copyToClients := func() {
		ca := h.currentCA()
		require.NoError(h.tb, os.WriteFile(h.ca, ca, 0o600))
		require.NoError(h.tb, os.WriteFile(filepath.Join(h.Dir, "pgbouncer", "ca.crt"), ca, 0o600))
		roots, err := certs.ParsePool(h.ca, ca)
		require.NoError(h.tb, err)
		transport, ok := h.api.Transport.(*http.Transport)
		require.True(h.tb, ok)
		transport = transport.Clone()
		transport.TLSClientConfig.RootCAs = roots
		h.api.Transport = transport
	}
	h.rotate("ca")
	copyToClients()
	h.rotate("certificates")
	h.rotate("ca", "--finish")
	copyToClients()
}

// renumber gives a node's host another address, installs a bundle for it, and starts the agent.
func (h *applicationHost) renumber(node string) {
	host := h.hosts[node]
	octets := host.Addr.As4()
	octets[3] += 100
	host.Addr = netip.AddrFrom4(octets)
	script := fmt.Sprintf("ip address flush dev eth0 && ip address add %s/24 dev eth0", host.Addr)
	require.NoError(h.tb, host.Do(exec.Command("sh", "-c", script).Run))
	h.await("a bundle for "+node, func(context.Context) error {
		_, err := h.Run("n1", "bundle", node+"="+host.Address())
		return err
	})
	h.Join(node, node)
	h.Start(node)
}

// changeAddresses moves both agents that the routes were given. The nodes keep their data.
func (h *applicationHost) changeAddresses() {
	for _, node := range []string{"n2", "n3"} {
		h.Stop(node)
		h.renumber(node)
		h.awaitHealthy()
		h.awaitSettled()
	}
}

// replaceHosts replaces both nodes that the routes were given with empty hosts at other addresses.
func (h *applicationHost) replaceHosts() {
	for _, node := range []string{"n2", "n3"} {
		h.Kill(node)
		require.NoError(h.tb, os.RemoveAll(filepath.Join(h.Dir, node)))
		h.renumber(node)
		h.awaitHealthy()
		h.awaitSettled()
	}
}

// loseMajority loses both of those hosts at once, and follows docs/runbooks.md.
func (h *applicationHost) loseMajority() {
	h.Kill("n2", "n3")
	h.await("the store to be repaired", func(context.Context) error {
		_, err := h.Run("n1", "store", "repair", "--yes")
		return err
	})
	h.await("n1 to lead", func(context.Context) error {
		var view clusterview.View
		if h.List("n1", &view) == nil && view.Leader == "n1" {
			return nil
		}
		_, err := h.Run("n1", "failover", "--allow-data-loss", "--yes")
		return err
	})
	for _, node := range []string{"n2", "n3"} {
		require.NoError(h.tb, os.RemoveAll(filepath.Join(h.Dir, node)))
		h.renumber(node)
		h.awaitAgent(node)
	}
	h.awaitHealthy()
	h.awaitSettled()
}

// moveStore follows docs/store.md from the embedded etcd to an external one.
func (h *applicationHost) moveStore() {
	store := testbed.StartStore(h.tb, testbed.StoreConfig{Kind: testbed.StoreEtcd, Net: h.Net})
	section := fmt.Sprintf("\ndcs: {type: etcd, endpoints: [%q]}\n", store.Endpoints[0])
	primary := h.awaitHealthy()
	h.Must("n1", "maintenance", "enable", "--wait")
	for _, node := range append(replicasOf(primary), primary) {
		text, err := os.ReadFile(h.File(node))
		require.NoError(h.tb, err)
		text = regexp.MustCompile(`\ndcs:\n( .*\n)*`).ReplaceAll(text, []byte(section))
		require.NoError(h.tb, os.WriteFile(h.File(node), text, 0o600))
		h.Stop(node)
		h.Start(node)
		h.awaitAgent(node)
		h.awaitWrites("after " + node + " has moved to the empty store")
	}
	h.await("the records to be rebuilt", func(context.Context) error {
		_, err := h.Run("n1", "rebuild-records", "--yes")
		return err
	})
	h.Must("n1", "maintenance", "disable", "--wait")
}

// stopStore stops all agents, and with them the embedded etcd, while PostgreSQL keeps running.
func (h *applicationHost) stopStore() {
	primary := h.awaitHealthy()
	h.Must("n1", "maintenance", "enable", "--wait")
	h.Stop(replicasOf(primary)...)
	h.Stop(primary)
	h.awaitWrites("without agents")
	h.restartRoutes()
	h.awaitWrites("after a restart of the routes without agents")
	h.Start(primary)
	h.awaitAgent(primary)
	h.restartRoutes()
	h.awaitWrites("while the primary's agent has no store")
	h.Start(replicasOf(primary)...)
	h.awaitHealthy()
	h.Must("n1", "maintenance", "disable", "--wait")
}

// awaitAgent waits until a node's agent responds and has checked its server.
func (h *applicationHost) awaitAgent(node string) {
	h.await("the agent of "+node, func(ctx context.Context) error {
		if !h.passes(ctx, node, "/health") {
			return fmt.Errorf("%s does not pass its health check", node)
		}
		return nil
	})
}
