package processes_test

import (
	"crypto/x509"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestRecordAlerts evaluates the example alert rules against real clusters: healthy ones of each layout,
// planned work, and a fault for each alert. With -store-series, it also updates the series for
// TestAlertsOnStoredSeries.
func TestRecordAlerts(t *testing.T) {
	t.Parallel()
	prove.Only(t, "alerts")
	for name, scenario := range map[string]func(*testing.T){
		"three-nodes": recordThreeNodes,
		"modes":       recordModes,
		"witness":     recordWitness,
		"single-node": recordSingleNode,
		"sites":       recordSites,
		"replicas":    recordReplicas,
		"routes":      recordRoutes,
		"store":       recordStore,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t)
		})
	}
}

// tolerant returns a configuration with which a busy host causes no failover.
func tolerant() testbed.ClusterConfig { return testbed.ClusterConfig{Timing: testbed.TolerantTiming()} }

// must runs a pghad command that has to succeed.
func (c *cluster) must(command string, args ...string) {
	c.t.Helper()
	out, err := c.Command(c.waitCtx(), command, args...)
	require.NoError(c.t, err, out)
}

// restartAgents restarts one agent at a time, as an upgrade of pghad does.
func (c *cluster) restartAgents(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		c.stopInOrder(node)
		c.startInOrder(node)
		c.awaitHealthy("")
	}
}

// switchSegments advances a primary's WAL by 320 MB, without writing that much.
func (c *cluster) switchSegments(primary string) {
	c.t.Helper()
	for range 20 {
		c.superuser(primary, "CREATE TABLE switched (); DROP TABLE switched")
		c.superuser(primary, "SELECT pg_switch_wal()")
	}
}

func (c *cluster) dataDir(node string) string {
	return filepath.Join(filepath.Dir(c.configFile(node)), "data")
}

func (c *cluster) signal(node, process string, signal syscall.Signal) {
	c.t.Helper()
	found, err := c.Process(node, process)
	require.NoError(c.t, err)
	require.NoError(c.t, found.Signal(signal))
}

func (c *cluster) kill(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		require.NoError(c.t, c.KillNode(node))
	}
}

// recordThreeNodes uses the cluster that pghad init creates.
func recordThreeNodes(t *testing.T) {
	t.Helper()
	cfg := tolerant()
	cfg.Net = testbed.StartNet(t)
	cfg.Init = true
	c := startAs(t, cfg, testbed.StoreEmbedded, 3)
	c.stopWriters()
	r := startRecorder(c)
	r.healthy("healthy")
	r.quiet("switchover", func() { c.must("switchover", "--to", "b", "--yes") })
	r.quiet("restart", func() { c.must("restart", "--yes") })
	r.quiet("restart of the agents", func() { c.restartAgents("a", "c", "b") })
	r.quiet("re-clone", func() { c.must("reinit", c.other(c.awaitHealthy("")), "--yes") })
	r.quiet("restart of the cluster", func() {
		primary := c.awaitHealthy("")
		c.stopInOrder(append(c.others(primary), primary)...)
		require.NoError(t, c.Start())
		c.awaitHealthy("")
	})
	r.play(episode{Name: "maintenance", Minutes: 55}, func() { c.must("maintenance", "enable", "--wait") })
	r.play(episode{Name: "forgotten maintenance", Minutes: 65, Fires: []string{"PghadMaintenance"}}, func() {})
	r.quiet("end of maintenance", func() { c.must("maintenance", "disable", "--wait") })

	primary := c.awaitHealthy("")
	r.fault("lost primary", func() { c.kill(primary) }, "PghadFailover", "PghadNodeDown")
	r.fault("lost cluster", func() { c.kill(c.others(primary)...) }, "PghadNoPrimary")
}

// recordModes covers the replication modes, and ends with replicas that hold commits that the primary lacks.
func recordModes(t *testing.T) {
	t.Helper()
	c := startAs(t, tolerant(), testbed.StoreEmbedded, 3)
	r := startRecorder(c)
	for i, mode := range []quorum.Mode{quorum.ModeSync, quorum.ModeAsync, quorum.ModeQuorum} {
		to := []string{"b", "c", "a"}[i]
		awaitMode := func() {
			_, err := c.AwaitHealthy(c.waitCtx(), testbed.Goal{Mode: mode})
			require.NoError(t, err)
		}
		r.quiet(string(mode)+" mode", func() {
			c.configure("mode=" + string(mode))
			awaitMode()
			time.Sleep(observation / 2)
		})
		r.quiet("switchover in "+string(mode)+" mode", func() {
			c.must("switchover", "--to", to, "--yes")
			awaitMode()
		})
	}
	r.fault("primary that has lost WAL", func() {
		c.must("maintenance", "enable", "--wait")
		c.startDamagedPrimaryByHand()
	}, "PghadDataPreserved", "PghadCommitsWait")
}

// recordWitness also covers an update of PostgreSQL's package, and a full disk.
func recordWitness(t *testing.T) {
	t.Helper()
	library := filepath.Join(testbed.Dir(t), "packaged.so")
	installLibrary := func(version string) {
		const script = `{ cat "$("$0/pg_config" --pkglibdir)/dict_snowball.so"; echo "$2"; } >"$1.new"; mv "$1.new" "$1"`
		out, err := exec.Command("sh", "-ec", script, testbed.NeedPostgres(t), library, version).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	installLibrary("1")
	cfg := tolerant()
	cfg.Parameters = map[string]string{"shared_preload_libraries": library}
	cfg.Witnesses = []string{"c"}
	cfg.Zones = map[string]string{"a": "north", "b": "south", "c": "east"}
	c := startAs(t, cfg, testbed.StoreEmbedded, 3)
	c.stopWriters()
	r := startRecorder(c)
	r.healthy("healthy")
	r.quiet("switchover", func() { c.must("switchover", "--to", "b", "--yes") })
	r.quiet("restart of the agents", func() { c.restartAgents("c", "a", "b") })
	r.fault("replaced binaries", func() { installLibrary("2") }, "PghadHealth")
	r.quiet("restart after an update", func() { c.must("restart", "--pending", "--yes") })

	replica := c.other(c.awaitHealthy(""), "c")
	r.fault("full disk", func() { c.fillWALDisk(replica) }, "PghadDiskFull")
}

// fillWALDisk moves a replica's WAL to a small file system, and fills that.
func (c *cluster) fillWALDisk(node string) {
	t := c.t
	t.Helper()
	c.stopInOrder(node)
	const move = `mv "$0" "$0.old"; mkdir "$0"; mount -t tmpfs -o size=512m tmpfs "$0"; cp -a "$0.old/." "$0"; rm -r "$0.old"`
	dir := filepath.Join(c.dataDir(node), "pg_wal")
	out, err := exec.Command("sh", "-ec", move, dir).CombinedOutput()
	require.NoError(t, err, "%s", out)
	t.Cleanup(func() { require.NoError(t, exec.Command("umount", "--lazy", dir).Run()) })
	c.startInOrder(node)
	c.awaitHealthy("")
	require.Error(t, exec.Command("cp", "/dev/zero", filepath.Join(dir, "ballast")).Run())
}

func recordSingleNode(t *testing.T) {
	t.Helper()
	cfg := tolerant()
	cfg.Parameters = map[string]string{"max_prepared_transactions": "1"}
	c := startAs(t, cfg, testbed.StoreEmbedded, 1)
	c.stopWriters()
	r := startRecorder(c)
	r.healthy("healthy")
	r.quiet("restart", func() { c.must("restart", "--yes") })
	r.quiet("restart of the agent", func() { c.restartAgents("a") })
	r.fault("no commit module", func() {
		c.configure("postgres.protect_commits=false")
		c.must("restart", "--yes")
	}, "PghadCommitsUnprotected")

	r.fault("certificate before its renewal", func() { c.useCertificate("a", 10) }, "PghadCertificateRenewalDue", "PghadWarnings")
	r.fault("certificate before its expiry", func() { c.useCertificate("a", 2) }, "PghadCertificateExpiresSoon")
	r.fault("wraparound", func() {
		c.useCertificate("a", 300)
		c.exhaustTransactionIDs("a")
	}, "PghadWraparound", "PghadWritesRefused")
}

// useCertificate gives a node's server an old certificate that expires in the given number of days.
func (c *cluster) useCertificate(node string, days int) {
	t := c.t
	t.Helper()
	cert, key := testbed.NewAuthority(t, "alerts").Sign(t, node, func(template *x509.Certificate) {
		template.NotBefore = time.Now().AddDate(-1, 0, 0)
		template.NotAfter = time.Now().AddDate(0, 0, days)
	})
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	path := filepath.Join(filepath.Dir(c.configFile(node)), fmt.Sprint(days, ".pem"))
	require.NoError(t, os.WriteFile(path, append(cert, key...), 0o600))
	require.NoError(t, account.Own(path))
	c.must("edit-config", "--yes", "--wait", "--set", "postgres.parameters.ssl=on",
		"--set", "postgres.parameters.ssl_cert_file="+path, "--set", "postgres.parameters.ssl_key_file="+path)
}

// exhaustTransactionIDs restarts a single node beyond the limit at which PostgreSQL refuses writes. A
// prepared transaction keeps VACUUM from curing that.
func (c *cluster) exhaustTransactionIDs(node string) {
	t := c.t
	t.Helper()
	c.superuser(node, "CREATE TABLE unfrozen AS SELECT 1")
	rows, err := c.Query(c.waitCtx(), node, "SELECT min(datfrozenxid::text::int)::text FROM pg_database")
	require.NoError(t, err)
	oldest, err := strconv.Atoi(rows[0])
	require.NoError(t, err)
	c.stopInOrder(node)
	programs, err := testbed.PostgresBinDir()
	require.NoError(t, err)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	next := oldest + math.MaxInt32 - 500_000
	cmd := account.Command("/bin/sh", "-ec", fmt.Sprintf(`cd "$1"
		"$0/pg_resetwal" -x %d -u %d .
		truncate -s 256K pg_xact/%04X
		echo "BEGIN; LOCK unfrozen IN SHARE UPDATE EXCLUSIVE MODE; PREPARE TRANSACTION 'forgotten'" | "$0/postgres" --single -D . postgres`,
		next, oldest, next>>20), programs, c.dataDir(node))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	c.startInOrder(node)
}

func recordSites(t *testing.T) {
	t.Helper()
	c := startAs(t, tolerant(), "etcd", 3)
	c.stopWriters()
	site := startStandby(c, "d", "e", "f")
	r := startRecorder(c)
	r.addCluster(site, "copy")
	r.healthy("healthy")
	r.quiet("switchover in the source", func() {
		c.must("switchover", "--to", "b", "--yes")
		site.awaitCaughtUp(site.awaitFollowing(3), c, "b")
	})
	r.quiet("switchover in the standby cluster", func() {
		site.must("switchover", "--to", site.other(site.awaitFollowing(3)), "--yes")
		site.awaitFollowing(3)
	})
	r.quiet("site switch", func() {
		c.demote(site)
		site.must("promote-cluster", "--yes")
		site.awaitHealthy("")
		c.awaitFollowing(3)
	})

	leader := c.awaitFollowing(3)
	r.fault("slow link between the sites", func() {
		c.signal(leader, "receiver", syscall.SIGSTOP)
		site.switchSegments(site.awaitHealthy(""))
	}, "PghadSourceLag")
	c.signal(leader, "receiver", syscall.SIGCONT)
	c.awaitCaughtUp(leader, site, site.awaitHealthy(""))
	r.fault("lost source", func() { site.kill(site.Names()...) }, "PghadSourceAway", "PghadNoPrimary")
	r.fault("promotion of a cluster whose source returns", func() {
		c.must("promote-cluster", "--yes")
		require.NoError(t, site.Start())
		r.addCluster(site, c.Name())
	}, "PghadTwoPrimaries")
}

// recordReplicas covers special replicas, and the faults of a replica.
func recordReplicas(t *testing.T) {
	t.Helper()
	cfg := tolerant()
	cfg.Timing.RemovalDelay = time.Second // A cascading replica must first leave the quorum.
	c := startAs(t, cfg, "etcd", 4)
	c.stopWriters()
	r := startRecorder(c)
	r.quiet("cascading replica", func() {
		c.cascade("d", "c")
		c.awaitUpstream("d", "c")
		time.Sleep(observation / 2)
	})
	r.quiet("delayed replica", func() {
		c.stopInOrder("d")
		text, err := os.ReadFile(c.configFile("d"))
		require.NoError(t, err)
		edited := strings.NewReplacer("replicatefrom: c", "nosync: true", "    shared_buffers:", "    recovery_min_apply_delay: 1h\n    shared_buffers:")
		require.NoError(t, os.WriteFile(c.configFile("d"), []byte(edited.Replace(string(text))), 0o600))
		c.startInOrder("d")
		c.awaitUpstream("d", "a")
		c.switchSegments("a")
		time.Sleep(observation / 2)
	})
	r.quiet("switchover with a delayed replica", func() {
		c.must("switchover", "--to", "b", "--yes")
		time.Sleep(observation / 2)
	})

	r.fault("stuck replay", func() {
		c.signal("c", "startup", syscall.SIGSTOP)
		c.switchSegments("b")
	}, "PghadReplicaLag", "PghadReplayBehind")
	c.signal("c", "startup", syscall.SIGCONT)
	r.fault("crashing replica", func() {
		for range 7 {
			c.awaitUpstream("c", "b")
			require.NoError(t, c.KillPostmaster("c"))
		}
	}, "PghadRestarts")
	r.fault("forgotten slot", func() {
		c.superuser("b", "SELECT pg_create_physical_replication_slot('forgotten', true)")
		c.switchSegments("b")
		r.magnify("pghad_slot_retained_wal_bytes", 64)
	}, "PghadSlotKeepsWAL")
}

// recordRoutes covers the proxy and PgBouncer, and the faults that stop writes.
func recordRoutes(t *testing.T) {
	t.Helper()
	c := startAs(t, tolerant(), "etcd", 3)
	c.stopWriters()
	r := startRecorder(c)
	var agents []string
	for _, node := range c.Names() {
		agents = append(agents, c.AgentURL(node))
	}
	metricsOf := func(job string) string {
		address := testbed.FreeAddress(t)
		r.add(target{job: job, instance: job, url: "http://" + address})
		return address
	}
	proxy, err := testbed.NewAppProxy(program(t), filepath.Join(testbed.Dir(t), "proxy"), agents, "", "--metrics-listen", metricsOf("pghad-proxy"))
	require.NoError(t, err)
	require.NoError(t, proxy.Start(c.waitCtx()))
	t.Cleanup(func() { require.NoError(t, proxy.Kill()) })
	login := c.Target()
	bouncer, err := testbed.NewPgBouncer(testbed.PgBouncerConfig{
		Dir: filepath.Join(testbed.Dir(t), "pgbouncer"), User: login.User, Password: login.Password, Database: login.Database,
		Binary: program(t), Agents: agents, MetricsListen: metricsOf("pghad-pgbouncer"),
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, bouncer.Close()) })
	require.NoError(t, bouncer.StartDriven(c.waitCtx()))

	r.quiet("healthy", func() {})
	r.quiet("switchover", func() { c.must("switchover", "--to", "b", "--yes") })
	r.quiet("restart", func() { c.must("restart", "--yes") })
	r.quiet("restart of the agents", func() { c.restartAgents("a", "c", "b") })

	primary := c.awaitHealthy("")
	r.fault("lost replicas", func() { c.kill(c.others(primary)...) }, "PghadCommitsWait")
	require.NoError(t, c.StartNode(c.other(primary)))
	r.fault("lost majority", func() {
		c.kill(c.other(primary), primary)
		require.NoError(t, c.StartNode(c.other(primary)))
	}, "PghadNoPrimary", "PghadReplicaAway", "PghadProxyBlocked", "PghadPgBouncerPaused")
	r.fault("lost agents", func() { c.kill(c.other(primary)) },
		"PghadNoPrimary", "PghadProxyBlocked", "PghadPgBouncerPaused", "PghadProxyUnverified", "PghadPgBouncerUnmanaged")
	r.fault("lost proxy", func() { require.NoError(t, proxy.Kill()) }, "PghadPgBouncerPaused", "PghadProxyDown")
}

// recordStore covers archiving, and the faults of an external store and of an agent.
func recordStore(t *testing.T) {
	t.Helper()
	c := startAs(t, tolerant(), "etcd", 3)
	c.stopWriters()
	archive := filepath.Join(testbed.Dir(t), "archive")
	require.NoError(t, c.makeDir(archive))
	// The restore command runs in the data directory, and fails on a node that has the marker.
	c.configureAll(fmt.Sprintf("postgres: {archive: {command: 'cp %%p %[1]s/%%f.tmp && mv %[1]s/%%f.tmp %[1]s/%%f'}}\n"+
		"backup: {restore_command: 'test ! -e ../unconfigured && cp %[1]s/%%f %%p'}", archive))
	primary := c.awaitHealthy("")
	replica := c.other(primary)
	r := startRecorder(c)
	r.quiet("archiving", func() {
		c.pghadOn(primary, "check", "--archive")
		require.Eventually(t, func() bool {
			text, err := r.get(t.Context(), c.AgentURL(primary)+"/metrics")
			return err == nil && strings.Contains(text, "\npghad_last_archived_timestamp_seconds{")
		}, waitTimeout, time.Second)
		time.Sleep(observation / 2)
	})
	marker := filepath.Join(c.dataDir(replica), "..", "unconfigured")
	r.fault("replica without access to the archive", func() {
		require.NoError(t, os.WriteFile(marker, nil, 0o644))
		c.restartAgents(replica)
		for range 3 { // The replica must see the archive advance.
			c.pghadOn(primary, "check", "--archive")
			r.next()
		}
	}, "PghadWarnings", "PghadHealth")
	r.quiet("repaired access", func() { require.NoError(t, os.Remove(marker)) })

	r.fault("full store", func() { c.setAlarm("ACTIVATE") }, "PghadStoreReadOnly")
	r.quiet("freed store", func() { c.setAlarm("DEACTIVATE") })
	r.fault("lost store", func() { require.NoError(t, c.store.Kill()) }, "PghadStoreAway")
	require.NoError(t, c.store.Start(c.waitCtx()))
	replica = c.other(c.awaitHealthy(""))
	r.fault("hung agent", func() { require.NoError(t, c.HangAgent(c.waitCtx(), replica)) }, "PghadHung", "PghadStoreAway")
}

// setAlarm activates or deactivates the alarm with which a full etcd refuses writes.
func (c *cluster) setAlarm(action string) {
	c.t.Helper()
	body := strings.NewReader(`{"action": "` + action + `", "memberID": 1, "alarm": "NOSPACE"}`)
	response, err := http.Post(c.store.Endpoints[0]+"/v3/maintenance/alarm", "application/json", body)
	require.NoError(c.t, err)
	require.NoError(c.t, response.Body.Close())
	require.Equal(c.t, http.StatusOK, response.StatusCode)
}
