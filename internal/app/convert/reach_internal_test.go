package convert

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/postgres/conf"
)

func planFor(t *testing.T, listen string) *Plan {
	t.Helper()
	p := &Plan{}
	p.Self.Address = "192.0.2.11"
	p.Settings = map[string]string{"listen_addresses": listen, "ssl": "on"}
	require.NoError(t, p.planListen(t.Context()))
	return p
}

func TestLocalServerStaysLocal(t *testing.T) {
	t.Parallel()
	both := []string{"host all all 127.0.0.0/8 trust", "host all all ::1/128 trust"}
	for address, want := range map[string][]string{
		"all":                 both,
		"samenet":             both,
		"0.0.0.0/0":           both[:1],
		"0.0.0.0 0.0.0.0":     both[:1],
		"127.0.0.1/1":         both[:1],
		"db1.example.org":     both[:1],
		".example.org":        both[:1],
		"::/0":                both[1:],
		"127.0.0.1/32":        {"host all all 127.0.0.1/32 trust"},
		"samehost":            {"host all all samehost trust"},
		"localhost":           {"host all all localhost trust"},
		"192.0.2.0/24":        nil,
		"app.example.org":     nil,
		"127.0.0.1 0.0.0.255": nil,
	} {
		rules := conf.SplitRules("host all all " + address + " trust")
		p := planFor(t, "127.0.0.1")
		p.reach.loopbackNames = map[netip.Prefix]string{loopback[0]: "db1.example.org"}
		require.Equal(t, want, handover.LinesOf(p.withoutDormant(rules)), address)
		require.Empty(t, p.problems)

		require.Empty(t, planFor(t, "").withoutDormant(rules), address)
		for _, listen := range []string{"*", "0.0.0.0", "127.0.0.1, 192.0.2.11"} {
			require.Equal(t, rules, planFor(t, listen).withoutDormant(rules), listen)
		}
	}
	kept := conf.SplitRules("local all all trust\nhost all all all reject")
	require.Equal(t, kept, planFor(t, "").withoutDormant(kept))
}

func TestServerOnAnotherNetwork(t *testing.T) {
	t.Parallel()
	attached := []net.Addr{&net.IPNet{IP: net.IPv4(198, 51, 100, 5).To4(), Mask: net.CIDRMask(24, 32)}}
	for address, refused := range map[string]bool{
		"198.51.100.0/25": false, "127.0.0.1/32": false, "198.51.100.0/23": true, "192.0.2.0/24": true, "samenet": true, "all": true,
	} {
		p := planFor(t, "198.51.100.5")
		p.reach.networks = networksOf(netip.MustParseAddr("198.51.100.5"), attached)
		p.withoutDormant(conf.SplitRules("host all all " + address + " md5"))
		require.Equal(t, refused, len(p.problems) > 0, address)
	}
}

func TestReplicasKeepTheAddressFamily(t *testing.T) {
	t.Parallel()
	inherited := planFor(t, "0.0.0.0").Cluster.Inherited
	require.False(t, inherited.ListenOnAll)
	require.Equal(t, "0.0.0.0", inherited.Wildcard)
	require.True(t, planFor(t, "0.0.0.0, ::").Cluster.Inherited.ListenOnAll)
}

func TestTLSAdmitsNobodyNew(t *testing.T) {
	t.Parallel()
	rules := conf.SplitRules("hostssl all all all trust\nhostnossl all bob all reject\nhost all all all ldap ldapbindpasswd=SECRET")
	p := planFor(t, "*")
	require.Equal(t, rules, p.withoutDormant(rules))
	p.Settings["ssl"] = "off"
	require.Equal(t, []string{"host all bob all reject", rules[2].String()}, handover.LinesOf(p.withoutDormant(rules)))

	p = planFor(t, "127.0.0.1")
	p.withoutDormant(rules)
	require.NotContains(t, p.String(), "SECRET")
}

func TestEarlierRuleLimitsLocalSuperuser(t *testing.T) {
	t.Parallel()
	for earlier, open := range map[string]bool{
		"local all +admins reject": false, "local shop all md5": false,
		"local replication all peer": true, "local all shop md5": true, "local shop all trust": true,
	} {
		_, lists := planRules(t, map[string]string{"hba": earlier + "\nlocal all all trust"})
		require.Equal(t, open, len(lists["postgres.ident"]) > 0, earlier)
	}
}
