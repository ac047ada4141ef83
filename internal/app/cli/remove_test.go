package cli_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestRemove(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	remove := func(args ...string) result {
		return s.run(t.Context(), append([]string{"remove", "--yes"}, args...)...)
	}

	require.Equal(t, result{1, "", "pghad: removal refused: c is running and would rejoin automatically; stop and disable pghad on it first, or retry after timing.ttl if it has just failed\n"}, remove("c"))
	s.Put(map[string]any{s.keys.Member("c"): nil})
	got := remove("c", "--timeout", "300ms")
	require.Equal(t, result{3, "", "pghad: timed out after 300ms; the request remains in effect, but c is still in the quorum; the primary reports: nothing\n"}, got)

	wait := s.when(func(now stored.Cluster) bool { return len(now.Removed()) == 1 }, func() {
		members := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}}
		s.Put(map[string]any{s.keys.Quorum(): stored.Quorum{
			Format: 1, Version: 13, Nonce: "r", Config: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[1:], K: 1},
		}})
	})
	got = remove("c")
	wait()
	require.Equal(t, result{0, "c was removed from the quorum; the other nodes will drop their replication slots for it\n", got.err}, got)
	require.Contains(t, got.err, "shared passwords: replication")
	require.False(t, s.Records().Certificates.Exists(), "the cluster is not from pghad init")
	got = remove("c", "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	require.JSONEq(t, `{"changed": false, "node": "c", "removed": true, "known_passwords": ["replication"]}`, got.out)

	// The last member cannot leave the quorum until another replica is streaming.
	s.Put(map[string]any{s.keys.Member("b"): nil, s.keys.Alive("b"): nil})
	got = remove("b", "-o", "json")
	require.Equal(t, 3, got.code, got.err)
	require.JSONEq(t, `{"changed": true, "node": "b", "removed": true, "pending": true, "known_passwords": ["replication"]}`, got.out)
}

// TestRemoveWithItsMember verifies that removing a node also removes its embedded etcd member, and
// that removing the member again succeeds.
func TestRemoveWithItsMember(t *testing.T) {
	t.Parallel()
	members := testbed.StartEtcdCluster(t, testbed.EtcdConfig{}, 3).Members()
	s := newFakeCluster(t, members[0], "orders")
	s.flags = append(s.flags, "--dcs-type", "embedded")
	quorumOf := func(version uint64, nodes ...string) map[string]any {
		set := quorum.Config{Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "a", Incarnation: "1"}, K: 1}
		for _, node := range nodes {
			set.Members = append(set.Members, quorum.Member{Node: node, Incarnation: "1"})
		}
		return map[string]any{s.keys.Quorum(): stored.Quorum{Format: 1, Version: version, Nonce: "r", Config: set}}
	}
	s.Put(quorumOf(13, "b", "etcd3"))
	require.NoError(t, members[2].Stop())
	wait := s.when(func(now stored.Cluster) bool { return len(now.Removed()) == 1 }, func() { s.Put(quorumOf(14, "b")) })
	got := s.run(t.Context(), "remove", "--yes", "etcd3")
	wait()
	require.Equal(t, result{0, "etcd3 was removed from the quorum; the other nodes will drop their replication slots for it\n", got.err}, got)

	file := filepath.Join(t.TempDir(), "pghad.yaml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "cluster: orders\ndcs: {type: embedded, endpoints: [%q]}\n", s.address), 0o600))
	got = pghad(t.Context(), "store", "members", "-c", file)
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.out, "etcd2")
	require.NotContains(t, got.out, "etcd3")
	require.Equal(t, result{0, "embedded etcd has no member for etcd3\n", ""}, pghad(t.Context(), "store", "remove", "--yes", "etcd3", "-c", file))
}

// TestRemoveNextToAWitness verifies that the removal of the last replica stays pending and is not
// reported as a success.
func TestRemoveNextToAWitness(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	members := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: quorum.WitnessIncarnation("1")}}
	s.Put(map[string]any{
		s.keys.Quorum():    stored.Quorum{Version: 12}.Next("r", quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[1:], K: 1}),
		s.keys.Member("c"): stored.Member{Format: 1, Incarnation: members[2].Incarnation, Witness: true},
		s.keys.Member("b"): nil, s.keys.Alive("b"): nil,
	})
	got := s.run(t.Context(), "remove", "--yes", "b", "-o", "json")
	require.Equal(t, 3, got.code, got.err)
	require.JSONEq(t, `{"changed": true, "node": "b", "removed": true, "pending": true, "known_passwords": ["replication"]}`, got.out)
}

// TestRemoveTheCAHost verifies that the removal of a node from pghad init revokes its certificates, and
// needs a flag if no other node has the CA key.
func TestRemoveTheCAHost(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	members := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}}
	withCAHosts := func(hosts ...string) {
		s.Put(map[string]any{
			s.keys.Certificates(): stored.Certificates{Format: 1, CAHosts: hosts},
			s.keys.Quorum():       stored.Quorum{Version: 12}.Next("r", quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[1:], K: 1}),
			s.keys.Status():       stored.Status{Format: 1, Leader: "a", Nodes: map[string]stored.NodeStatus{"c": {}}},
			s.keys.Member("c"):    nil, s.keys.Removed("c"): nil, s.keys.Removed("gone"): stored.Removal{Format: 1},
		})
	}
	remove := func(args ...string) result {
		return s.run(t.Context(), append([]string{"remove", "--yes", "c", "-o", "json"}, args...)...)
	}

	withCAHosts("c", "gone")
	got := remove()
	require.Equal(t, 1, got.code)
	require.Contains(t, got.err, "--abandon-ca-key")
	require.NotContains(t, s.Records().Removed(), "c")

	got = remove("--abandon-ca-key")
	require.Equal(t, 0, got.code, got.err)
	require.JSONEq(t, `{"changed": true, "node": "c", "removed": true, "revoked": true, "known_passwords": ["api", "replication"]}`, got.out)
	require.Contains(t, s.Records().Certificates.Value.RevokedBefore, "c")
	require.Equal(t, 0, remove().code, "a repeated command needs no flag")

	withCAHosts("b", "c")
	require.Equal(t, 0, remove().code)
}
