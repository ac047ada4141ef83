package config_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// noAuthMessage is the end of the error message for an unauthenticated API on a public address.
const noAuthMessage = "but the API has no authentication; set api.username and api.password_file, " +
	"enable api.tls.client_certificates, or listen on a loopback address"

// syntaxHint is the end of the error message for invalid YAML.
const syntaxHint = `; indent with spaces, write KEY: VALUE, and put quotes around a value that has punctuation, as in ["*", "fd00::"]`

// TestProblems verifies that each error message contains the position, the key and a hint. FILE
// stands for the path of the configuration file.
func TestProblems(t *testing.T) {
	t.Parallel()
	replace := func(old, now string) string { return strings.Replace(minimal, old, now, 1) }
	tests := []struct {
		name string
		text string
		env  []string
		want string
	}{
		{
			"misspelled key", replace("endpoints:", "endpionts:"), nil,
			"FILE:4:3: dcs.endpionts: unknown key; did you mean endpoints?\n" +
				"FILE: dcs.endpoints: is required (addresses of the store's servers, as http://host:port or https://host:port, or as host[:port] for ZooKeeper); set it in the file, or set PGHAD_DCS_ENDPOINTS",
		},
		{"key in the wrong section", minimal + "ttl: 10s\n", nil, "FILE:9:1: ttl: unknown key; did you mean timing.ttl?"},
		{
			"unknown key", minimal + "tags:\n  frobnicate: 1\n", nil,
			"FILE:10:3: tags.frobnicate: unknown key; put custom tags in tags.free, as in {rack: r12}; the built-in tags are nofailover, nosync, failover_priority, noloadbalance, nowarm, clonefrom, replicatefrom, free",
		},
		{"prefix of a key", minimal + "api: {user: x, listen: \"127.0.0.1:1\"}\n", nil, "FILE:9:7: api.user: unknown key; did you mean username?"},
		{"tab", minimal + "tags:\n\tnosync: true\n", nil, "FILE:10:1: invalid YAML: found character that cannot start any token" + syntaxHint},
		{"UTF-16", "\xff\xfec\x00l\x00", nil, "FILE: invalid encoding; save the file as UTF-8"},
		{"Patroni's name", minimal + "scope: orders\n", nil, "FILE:9:1: scope: is a Patroni key; use cluster, or convert the whole file with pghad migrate --from-patroni FILE"},
		{"Patroni's section", minimal + "etcd3: {hosts: [a]}\n", nil, "FILE:9:1: etcd3: is a Patroni key; set dcs.endpoints"},
		{"Patroni key in a pghad section", minimal + "  use_pg_rewind: true\n", nil, "FILE:9:3: postgres.use_pg_rewind: is a Patroni key; remove it, because pg_rewind is always used when possible"},
		{
			"Patroni's bootstrap", minimal + "bootstrap: {dcs: {ttl: 30}}\n", nil,
			"FILE:9:13: bootstrap: looks like Patroni's bootstrap section, but pghad expects a boolean; set it to true on one node, and move the settings to initdb, postgres.parameters and postgres.hba",
		},
		{"Patroni's namespace", minimal + "namespace: /service/\n", nil, `FILE:9:12: namespace: "/service/" must not start or end with a slash; use service`},
		{"duration without a unit", minimal + "timing:\n  ttl: 10\n", nil, "FILE:10:8: timing.ttl: 10 has no unit; did you mean 10s?"},
		{"quoted duration without a unit", minimal + "timing: {ttl: \"1.5\"}\n", nil, "FILE:9:15: timing.ttl: 1.5 has no unit; did you mean 1.5s?"},
		{
			"invalid duration", minimal + "timing: {ttl: 10 seconds}\n", nil,
			`FILE:9:15: timing.ttl: "10 seconds" is not a valid duration; use a number with a unit (ms, s, m, h or d), such as 10s or 500ms`,
		},
		{"negative duration that may be zero", minimal + "timing: {hang: -1s}\n", nil, "FILE:9:16: timing.hang: -1s must not be negative, for example 2s"},
		{"negative duration", minimal + "timing: {ttl: -10s}\n", nil, "FILE:9:15: timing.ttl: -10s must be greater than zero, for example 10s"},
		{"duration in the environment", minimal, []string{"PGHAD_TIMING_TTL=10"}, "PGHAD_TIMING_TTL: timing.ttl: 10 has no unit; did you mean 10s?"},
		{"unknown variable", minimal, []string{"PGHAD_TIMING_TLL=10s"}, "PGHAD_TIMING_TLL: unknown environment variable; did you mean PGHAD_TIMING_TTL?"},
		{
			"unknown variable without a close match", minimal,
			[]string{"PGHAD_FROBNICATE=1"},
			"PGHAD_FROBNICATE: unknown environment variable; remove it, or run pghad help config to list the valid ones",
		},
		{"map in the environment", minimal, []string{"PGHAD_POSTGRES_PARAMETERS=a=b"}, "PGHAD_POSTGRES_PARAMETERS: postgres.parameters: expected a map; use the form {name: value, name: value}"},
		{
			"commands without a stop", minimal,
			[]string{"PGHAD_POSTGRES_COMMANDS_START=systemctl start postgresql@15-main"},
			"PGHAD_POSTGRES_COMMANDS_START: postgres.commands.start: requires a stop command; set postgres.commands.stop",
		},
		{
			"commands without a start", minimal,
			[]string{"PGHAD_POSTGRES_COMMANDS_STOP=systemctl stop postgresql@15-main"},
			"PGHAD_POSTGRES_COMMANDS_STOP: postgres.commands.stop: requires postgres.commands.start; set it, or remove the postgres.commands section",
		},
		{
			"verify-full without a CA", minimal,
			[]string{"PGHAD_POSTGRES_REPLICATION_SSLMODE=verify-full"},
			"PGHAD_POSTGRES_REPLICATION_SSLMODE: postgres.replication.sslmode: verify-full requires a CA to verify the server certificates; set postgres.replication.sslrootcert",
		},
		{
			"certificate without TLS", minimal,
			[]string{"PGHAD_POSTGRES_REPLICATION_SSLCERT=/c", "PGHAD_POSTGRES_REPLICATION_SSLKEY=/k", "PGHAD_POSTGRES_REPLICATION_SSLROOTCERT=/r"},
			"PGHAD_POSTGRES_REPLICATION_SSLCERT: postgres.replication.sslcert: cannot be used with sslmode prefer; set postgres.replication.sslmode: verify-full",
		},
		{
			"invalid slot type", minimal,
			[]string{"PGHAD_POSTGRES_SLOTS={barman: logical}"},
			`PGHAD_POSTGRES_SLOTS: postgres.slots: invalid definition of replication slot barman: "logical"; use physical, or logical DATABASE PLUGIN`,
		},
		{
			"reserved slot name", minimal,
			[]string{"PGHAD_POSTGRES_SLOTS={pghad_b: physical}"},
			"PGHAD_POSTGRES_SLOTS: postgres.slots: invalid replication slot pghad_b: the prefix pghad_ is reserved for the slots of nodes",
		},
		{"streams from itself", minimal, []string{"PGHAD_TAGS_REPLICATEFROM=a"}, "PGHAD_TAGS_REPLICATEFROM: tags.replicatefrom: a is this node; specify another node"},
		{
			"reserved tag name", minimal,
			[]string{"PGHAD_TAGS_FREE={nosync: true}"},
			"PGHAD_TAGS_FREE: tags.free: tag nosync is reserved; use another name for a custom tag",
		},
		{"yes", minimal + "bootstrap: y\n", nil, `FILE:9:12: bootstrap: "y" is not a valid boolean; use true or false`},
		{"invalid integer", replace("postgres:\n", "postgres:\n  port: http\n"), nil, `FILE:6:9: postgres.port: "http" is not a valid integer`},
		{"port out of range", replace("postgres:\n", "postgres:\n  port: 70000\n"), nil, "FILE:6:9: postgres.port: 70000 is not a valid port; use a number between 1 and 65535"},
		{"scalar instead of a list", replace("[http://127.0.0.1:2379]", "http://127.0.0.1:2379"), nil, "FILE:4:14: dcs.endpoints: found a single value, but expected a list, such as [a, b]"},
		{"list instead of a scalar", minimal + "  connect_address: [::1]\n", nil, "FILE:9:20: postgres.connect_address: found a list, but expected a single value; put quotes around a value that starts with [, as in \"[::1]\""},
		{"map instead of a scalar", replace("node: a", "node: {a: b}"), nil, "FILE:2:8: node: found a map, but expected a single value; put quotes around a value that starts with { or contains a colon"},
		{"list in a list", replace("[http://127.0.0.1:2379]", "[[a]]"), nil, "FILE:4:14: dcs.endpoints: found a list in element 1, but expected a single value; put quotes around a value that starts with [, as in \"[::1]\""},
		{"unquoted colon", replace("[http://127.0.0.1:2379]", "[{a: b}]"), nil, "FILE:4:14: dcs.endpoints: found a map in element 1, but expected a single value; put quotes around a value that starts with { or contains a colon"},
		{"list in a map", minimal + "  parameters: {a: [b]}\n", nil, "FILE:9:16: postgres.parameters: found a list in entry a, but expected a single value; put quotes around a value that starts with [, as in \"[::1]\""},
		{"scalar instead of a section", minimal + "timing: fast\n", nil, "FILE:9:9: timing: found a single value, but expected a section with the keys ttl, renew, margin, observe, request, removal_delay, election_timeout, silence, hang"},
		{"no value", replace("node: a", "node:"), nil, "FILE:2:1: node: has no value; add one or remove the key"},
		{"missing", replace("node: a\n", ""), nil, "FILE: node: is required (name of this node, which must be unique in the cluster); set it in the file, or set PGHAD_NODE"},
		{"twice", minimal + "node: b\n", nil, "FILE:9:1: node: is set twice; remove one of the values"},
		{"invalid YAML", "cluster: [", nil, "FILE:2:1: invalid YAML: did not find expected node content" + syntaxHint},
		{"anchor", replace("node: a", "node: &x a"), nil, "FILE:2:7: node: YAML anchors and tags are not supported; put quotes around a value that starts with & or !"},
		{"two documents", minimal + "---\nnode: b\n", nil, "FILE:9:1: unexpected second YAML document; the file must contain only one"},
		{"list at the top level", "- cluster\n", nil, "FILE:1:1: expected keys such as cluster: NAME, but found a list"},
		{"bad name", replace("cluster: orders", "cluster: Orders"), nil, `FILE:1:10: cluster: "Orders": must have 1 to 63 characters from a-z, 0-9, - and _, starting with a letter or digit`},
		{"memory", replace("dcs:\n", "dcs:\n  type: memory\n"), nil, `FILE:4:9: dcs.type: invalid value "memory"; valid values are etcd, zookeeper, embedded, kubernetes, consul, s3, dynamodb`},
		{"key of another store", replace("dcs:\n", "dcs:\n  chroot: /x\n"), nil, "FILE:4:11: dcs.chroot: applies only to dcs.type zookeeper, but the type is etcd; remove the key or set dcs.type: zookeeper"},
		{
			"key of another store in the environment", replace("dcs:\n", "dcs:\n  type: zookeeper\n"),
			[]string{"PGHAD_DCS_ENDPOINTS=zk", "PGHAD_DCS_EMBEDDED_LISTEN=http://x:1"},
			"PGHAD_DCS_EMBEDDED_LISTEN: dcs.embedded.listen: applies only to dcs.type embedded, but the type is zookeeper; remove the key or set dcs.type: embedded",
		},
		{"no endpoint", replace("[http://127.0.0.1:2379]", "[]"), nil, "FILE:4:14: dcs.endpoints: must list at least one server, for example [http://10.0.0.1:2379]"},
		{"endpoint without scheme", replace("http://127.0.0.1:2379", "127.0.0.1:2379"), nil, `FILE:4:14: dcs.endpoints: "127.0.0.1:2379" is not a valid URL; use the form http://10.0.0.1:2379`},
		{"endpoint without port", replace("http://127.0.0.1:2379", "http://etcd"), nil, `FILE:4:14: dcs.endpoints: "http://etcd" needs a port between 1 and 65535, as in http://10.0.0.1:2379`},
		{"endpoint with password", replace("http://127.0.0.1:2379", "http://u:hunter3@etcd:2379"), nil, "FILE:4:14: dcs.endpoints: must not contain credentials; use dcs.username and dcs.password_file"},
		{"broken endpoint with password", replace("http://127.0.0.1:2379", "u:hunter3@etcd:2379"), nil, `FILE:4:14: dcs.endpoints: "[redacted]@etcd:2379" is not a valid URL; use the form http://10.0.0.1:2379`},
		{"endpoint with path", replace("http://127.0.0.1:2379", "http://etcd:2379/v3"), nil, `FILE:4:14: dcs.endpoints: "http://etcd:2379/v3" must end after the port; remove the rest`},
		{"TLS without https", replace("dcs:\n", "dcs:\n  tls: {ca_file: /ca}\n"), nil, `FILE:5:14: dcs.endpoints: "http://127.0.0.1:2379" uses http, but dcs.tls is set; use https or remove dcs.tls`},
		{"user without password", replace("dcs:\n", "dcs:\n  username: u\n"), nil, "FILE:4:13: dcs.username: requires a password; set dcs.password_file"},
		{"two passwords", replace("    password: hunter2\n", "    password: hunter2\n    password_file: /x\n"), nil, "FILE:9:20: postgres.replication.password_file: conflicts with postgres.replication.password; set only one of them"},
		{
			"no password", replace("  replication:\n    password: hunter2\n", ""), nil,
			"FILE: postgres.replication.password_file: is required (the replication password, which must be the same on all nodes); set it in the file, or set PGHAD_POSTGRES_REPLICATION_PASSWORD",
		},
		{"relative path", replace("/data", "data"), nil, `FILE:6:13: postgres.data_dir: "data" is a relative path; use an absolute path`},
		{"state_dir inside data_dir", replace("/data", "/data\n  state_dir: /data/state"), nil, "FILE:7:14: postgres.state_dir: /data/state is inside data_dir and would be copied by a clone; choose a directory outside it"},
		{"data_dir inside state_dir", replace("/data", "/data/pg\n  state_dir: /data"), nil, "FILE:6:13: postgres.data_dir: /data/pg is inside state_dir; choose a directory outside it"},
		{"log inside data_dir", replace("/data", "/data\n  log: /data/x.log"), nil, "FILE:7:8: postgres.log: /data/x.log is inside data_dir and would be deleted by a re-clone; choose a path outside it"},
		{
			"long socket path", replace("/data", "/"+strings.Repeat("d", 100)), nil,
			"FILE: postgres.socket_dir: the socket path would be 128 bytes long, but the maximum is 107; choose a shorter directory",
		},
		{"wildcard connect address", replace("/data", "/data\n  connect_address: 0.0.0.0"), nil, `FILE:7:20: postgres.connect_address: "0.0.0.0" is a wildcard address, which other nodes cannot connect to; use a specific address`},
		{"multiple connect addresses", replace("/data", "/data\n  connect_address: a,b"), nil, `FILE:7:20: postgres.connect_address: "a,b" is not a valid host; use a single host name or IP address without a port`},
		{"connect address with port 0", replace("/data", "/data\n  connect_address: a:0"), nil, `FILE:7:20: postgres.connect_address: "a:0" is not a valid host or host:port; use the form 10.0.0.11 or 10.0.0.11:5432`},
		{"listen with port", replace("/data", "/data\n  listen: a:5432"), nil, `FILE:7:11: postgres.listen: "a:5432" is not a valid host; use a single host name or IP address without a port`},
		{"reserved initdb option", minimal + "initdb: {arguments: [--auth-host=trust]}\n", nil, `FILE:9:21: initdb.arguments: the option --auth-host is reserved by pghad; remove it`},
		{"reserved short initdb option", minimal, []string{"PGHAD_INITDB_ARGUMENTS=-D/data"}, `PGHAD_INITDB_ARGUMENTS: initdb.arguments: the option -D/data is reserved by pghad; remove it`},
		{"initdb argument that is not an option", minimal, []string{"PGHAD_INITDB_ARGUMENTS=--wal-segsize,64"}, `PGHAD_INITDB_ARGUMENTS: initdb.arguments: "64" is not an option; give each option and its value as one element, as in --wal-segsize=64`},
		{"owner without a database", minimal + "initdb: {owner: app}\n", nil, "FILE:9:17: initdb.owner: requires an application database; set initdb.database"},
		{"reserved database name", minimal + "initdb: {database: postgres}\n", nil, `FILE:9:20: initdb.database: "postgres" is a reserved database name or is longer than 63 bytes; choose another name`},
		{"reserved owner name", minimal + "initdb: {database: replicator}\n", nil, `FILE:9:20: initdb.database: "replicator" is a reserved role name or is longer than 63 bytes; choose another name`},
		{"initdb locale with existing data", minimal + "bootstrap_from: existing\ninitdb: {locale: de_DE.UTF-8}\n", nil, "FILE:10:18: initdb.locale: applies only to bootstrap_from initdb, but the value is existing; remove the key or set bootstrap_from: initdb"},
		{"replication as superuser", minimal + "    user: postgres\n", nil, `FILE:9:11: postgres.replication.user: "postgres" is already used by postgres.superuser; choose another name`},
		{"open API", minimal + "api:\n  listen: 10.0.0.11:8008\n", nil, "FILE:10:11: api.listen: 10.0.0.11:8008 is reachable from other hosts, " + noAuthMessage},
		{"API open on all addresses", minimal + "api:\n  listen: 0.0.0.0:8008\n", nil, "FILE:10:11: api.listen: 0.0.0.0:8008 is reachable from other hosts, " + noAuthMessage},
		{
			"API open by default", replace("/data", "/data\n  listen: 10.0.0.11") + "api:\n  advertise: db1:8008\n", nil,
			"FILE: api.listen: 10.0.0.11:8008 is reachable from other hosts, " + noAuthMessage,
		},
		{
			"API open but encrypted", minimal + "api:\n  listen: 10.0.0.11:8008\n  tls: {cert_file: /c, key_file: /k, ca_file: /ca}\n", nil,
			"FILE:10:11: api.listen: 10.0.0.11:8008 is reachable from other hosts, " + noAuthMessage,
		},
		{
			"API without a port", minimal,
			[]string{"PGHAD_API_LISTEN=127.0.0.1"},
			`PGHAD_API_LISTEN: api.listen: "127.0.0.1" is not a valid host:port; use the form 10.0.0.11:8008, or 0.0.0.0:8008 for all addresses`,
		},
		{
			"API without a host", minimal,
			[]string{"PGHAD_API_LISTEN=:8008"},
			`PGHAD_API_LISTEN: api.listen: ":8008" is not a valid host:port; use the form 10.0.0.11:8008, or 0.0.0.0:8008 for all addresses`,
		},
		{"API port out of range", minimal, []string{"PGHAD_API_LISTEN=127.0.0.1:70000"}, `PGHAD_API_LISTEN: api.listen: "127.0.0.1:70000" needs a port between 1 and 65535, as in 10.0.0.11:8008`},
		{"API as a URL", minimal, []string{"PGHAD_API_LISTEN=http://127.0.0.1:8008"}, `PGHAD_API_LISTEN: api.listen: "http://127.0.0.1:8008" is not a valid host:port; use the form 10.0.0.11:8008, or 0.0.0.0:8008 for all addresses`},
		{"invalid network in api.allow", minimal, []string{"PGHAD_API_ALLOW=10.0.0.0/8,10.0.0"}, `PGHAD_API_ALLOW: api.allow: "10.0.0" is not a valid IP address or network; use the form 10.0.0.11 or 10.0.0.0/24`},
		{"API at PostgreSQL's port", minimal, []string{"PGHAD_API_LISTEN=127.0.0.1:5432"}, "PGHAD_API_LISTEN: api.listen: port 5432 is already used by postgres.port; choose another port"},
		{"API advertises a wildcard", minimal, []string{"PGHAD_API_ADVERTISE=0.0.0.0:8008"}, `PGHAD_API_ADVERTISE: api.advertise: "0.0.0.0" is a wildcard address, which other nodes cannot connect to; use a specific address`},
		{"API advertises port 0", minimal, []string{"PGHAD_API_ADVERTISE=db1:0"}, `PGHAD_API_ADVERTISE: api.advertise: "db1:0" needs a port other than 0, as in 10.0.0.11:8008`},
		{"API user without password", minimal + "api:\n  username: u\n", nil, "FILE:10:13: api.username: requires a password; set api.password_file"},
		{"API password without user", minimal, []string{"PGHAD_API_PASSWORD=hunter2"}, "PGHAD_API_PASSWORD: api.password: requires a user name; set api.username"},
		{"API user with a colon", minimal + "api: {username: \"a:b\", password: hunter2}\n", nil, `FILE:9:17: api.username: "a:b" contains a colon, which HTTP basic authentication does not allow; choose another name`},
		{"API without a key", minimal + "api: {tls: {cert_file: /c}}\n", nil, "FILE: api.tls: cert_file and key_file must be set together"},
		{
			"API CA without a certificate", minimal + "api: {tls: {ca_file: /ca}}\n", nil,
			"FILE:9:22: api.tls.ca_file: requires a certificate; set api.tls.cert_file and api.tls.key_file",
		},
		{
			"API client certificates without a CA", minimal + "api: {tls: {cert_file: /c, key_file: /k, client_certificates: true}}\n", nil,
			"FILE:9:63: api.tls.client_certificates: requires a CA to verify the certificates; set api.tls.ca_file",
		},
		{"API relative path", minimal + "api: {tls: {cert_file: c, key_file: /k}}\n", nil, `FILE:9:24: api.tls.cert_file: "c" is a relative path; use an absolute path`},
		{"backup target without bootstrap_from", minimal + "backup:\n  target: immediate\n", nil, "FILE:10:11: backup.target: applies only to bootstrap_from backup, but the value is initdb; remove the key or set bootstrap_from: backup"},
		{"backup without a command", minimal + "bootstrap_from: backup\n", nil, "FILE: backup.command: is required; set it to a command that restores the backup into {dir}"},
		{
			"backup command without {dir}", minimal + "bootstrap_from: backup\nbackup: {command: [/fill]}\n", nil,
			"FILE:10:19: backup.command: has no target directory; use {dir} in one of the arguments",
		},
		{
			"unknown recovery target", minimal + "bootstrap_from: backup\nbackup: {command: [/fill, \"{dir}\"], target: yesterday}\n", nil,
			`FILE:10:45: backup.target: invalid value "yesterday"; valid values are time, lsn, name, xid, immediate`,
		},
		{
			"recovery target without a value", minimal + "bootstrap_from: backup\nbackup: {command: [/fill, \"{dir}\"], target: time}\n", nil,
			"FILE:10:45: backup.target: time requires a value; set backup.value",
		},
		{
			"recovery value without a target", minimal + "bootstrap_from: backup\nbackup: {command: [/fill, \"{dir}\"], value: x}\n", nil,
			"FILE:10:44: backup.value: requires a recovery target; set backup.target to time, lsn, name or xid",
		},
		{"unknown bootstrap method", minimal + "bootstrap_from: nothing\n", nil, `FILE:9:17: bootstrap_from: invalid value "nothing"; valid values are initdb, backup, existing, standby`},
		{"relative program", minimal + "  clone_command: [barman, \"{dir}\"]\n", nil, `FILE:9:18: postgres.clone_command: "barman" is a relative path; use the absolute path of the program`},
		{"no program", minimal + "  clone_command: []\n", nil, "FILE:9:18: postgres.clone_command: must not be empty; list the program and its arguments, or remove the key"},
		{"zero rejoin attempts", minimal + "  rejoin: {attempts: 0}\n", nil, "FILE:9:22: postgres.rejoin.attempts: 0 allows no attempts; use a number greater than zero"},
		{"zero slot TTL", minimal + "  member_slots_ttl: 0s\n", nil, "FILE:9:21: postgres.member_slots_ttl: 0s must be greater than zero, for example 24h"},
		{"zero archive resend", minimal + "  archive: {resend: 0}\n", nil, "FILE:9:21: postgres.archive.resend: 0 is not a valid size; use a number of bytes greater than zero"},
		{"unknown rejoin action", minimal + "  rejoin: {then: panic}\n", nil, `FILE:9:18: postgres.rejoin.then: invalid value "panic"; valid values are clone, alert, hold`},
		{"zero maximum lag", minimal + "maximum_lag_on_failover: 0\n", nil, "FILE:9:26: maximum_lag_on_failover: 0 is not a valid limit; use a number of bytes greater than zero"},
		{"on_exit keep without a guard", minimal + "guard: {use: never}\non_exit: keep\n", nil, "FILE:10:10: on_exit: keep requires the guard, but guard.use is never; set guard.use: always or on_exit: stop"},
		{"fractional watchdog timeout", minimal + "guard: {watchdog_timeout: 1500ms}\n", nil, "FILE:9:27: guard.watchdog_timeout: 1.5s is not a valid watchdog timeout; use a whole number of seconds, at least 1s"},
		{"mode of another version", minimal + "mode: semi\n", nil, `FILE:9:7: mode: invalid value "semi"; valid values are quorum, sync, async`},
		{"unknown mode", minimal + "mode: fast\n", nil, `FILE:9:7: mode: invalid value "fast"; valid values are quorum, sync, async`},
		{"unknown level", minimal + "log: {level: loud}\n", nil, `FILE:9:14: log.level: invalid value "loud"; valid values are debug, info, warn, error`},
		{
			"inconsistent timing", minimal + "timing:\n  margin: 5s\n", nil,
			"FILE:10:11: timing: margin 5s + 2 × renew 3s = 11s ≥ ttl 10s: a lease would expire before its second renewal; raise ttl above 11s, or lower renew or margin",
		},
		{"negative priority", minimal + "tags: {failover_priority: -1}\n", nil, "FILE:9:27: tags.failover_priority: -1 must not be negative; use 0 to prevent promotion"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			path := write(t, tt.text)
			_, err := config.Load(config.Options{File: path, Env: tt.env})
			require.Error(t, err)
			require.Equal(t, tt.want, strings.ReplaceAll(err.Error(), path, "FILE"))
			require.NotContains(t, err.Error(), "hunter")
			var typed *config.Error
			require.ErrorAs(t, err, &typed)
		})
	}
}

func TestMissingFile(t *testing.T) {
	t.Parallel()
	_, err := config.Load(config.Options{File: "/nowhere/pghad.yaml"})
	require.EqualError(t, err, "/nowhere/pghad.yaml: no such file")
	_, err = config.Load(config.Options{File: "/"})
	require.EqualError(t, err, "/: is a directory")
}

func TestProblemFoundLater(t *testing.T) {
	t.Parallel()
	cfg := load(t, minimal)
	require.EqualError(t, cfg.Problem("cluster", "is known by another name"), cfg.File()+":1:10: cluster: is known by another name")
	require.EqualError(t, cfg.Problem("postgres.port", "5432 is in use"), "postgres.port: 5432 is in use")
}

// TestStoreProblems is like TestProblems, for the dcs section.
func TestStoreProblems(t *testing.T) {
	t.Parallel()
	const zookeeper = "type: zookeeper\nendpoints: [zk1:2181]\n"
	const embedded = "type: embedded\nendpoints: [http://127.0.0.1:1, http://127.0.0.1:3, http://127.0.0.1:5]\n"
	const members = "embedded: {listen: http://127.0.0.1:1, members: {a: http://127.0.0.1:2, b: http://127.0.0.1:4, c: http://127.0.0.1:6}}\n"
	const open = "; set ca_file, cert_file and key_file in dcs.tls"
	const hash = "5cEgOfTIUGsjNNeZoXgvu4Zo8sA="
	tests := []struct{ name, text, want string }{
		{"no endpoint", "type: zookeeper\nendpoints: []\n", "5:14: dcs.endpoints: must list at least one server, for example [10.0.0.1:2181]"},
		{"etcd URL for ZooKeeper", "type: zookeeper\nendpoints: [http://zk1:2181]\n", `5:14: dcs.endpoints: "http://zk1:2181" is a URL, but ZooKeeper needs host:port, as in 10.0.0.1:2181`},
		{"connection string", "type: zookeeper\nendpoints: ['zk1:2181,zk2:2181']\n", `5:14: dcs.endpoints: "zk1:2181,zk2:2181" contains several addresses; make each one a separate list element`},
		{"address with a path", "type: zookeeper\nendpoints: [zk1:2181/pghad]\n", `5:14: dcs.endpoints: "zk1:2181/pghad" contains a path; move the path to dcs.chroot`},
		{"invalid port", "type: zookeeper\nendpoints: [zk1:0]\n", `5:14: dcs.endpoints: "zk1:0" needs a port between 1 and 65535, as in 10.0.0.1:2181`},
		{"address with a password", "type: zookeeper\nendpoints: ['u:hunter2@zk1:2181']\n", `5:14: dcs.endpoints: "[redacted]@zk1:2181" is not a valid address; use the form 10.0.0.1:2181`},
		{"relative chroot", zookeeper + "chroot: pghad\n", `6:11: dcs.chroot: "pghad" does not start with a slash; use a path such as /pghad`},
		{"chroot with a trailing slash", zookeeper + "chroot: /pghad/\n", `6:11: dcs.chroot: "/pghad/" ends with a slash; use a path such as /pghad`},
		{"reserved chroot", zookeeper + "chroot: /zookeeper/quota\n", `6:11: dcs.chroot: "/zookeeper/quota" is reserved by ZooKeeper; choose another path, such as /pghad`},
		{"user with a colon", zookeeper + "username: 'a:b'\npassword: x\n", `6:13: dcs.username: "a:b" contains a colon, which ZooKeeper treats as the start of the password; choose another name`},
		{"user without password", zookeeper + "username: u\n", "6:13: dcs.username: requires a password; set dcs.password_file"},
		{"no ACL", zookeeper + "acl: []\n", "6:8: dcs.acl: must not be empty; add an entry such as auth::cdrwa, or remove the key"},
		{"not an ACL", zookeeper + "acl: [everybody]\n", `6:8: dcs.acl: "everybody" is not a valid ACL entry; use scheme:id:permissions, as in auth::cdrwa or world:anyone:r`},
		{"unknown permission", zookeeper + "acl: ['world:anyone:rx']\n", `6:8: dcs.acl: "world:anyone:rx" contains the unknown permission "x"; use c (create), d (delete), r (read), w (write) or a (admin)`},
		{"no permission", zookeeper + "acl: ['world:anyone:']\n", `6:8: dcs.acl: "world:anyone:" grants no permissions; add letters from cdrwa after the last colon`},
		{"world scheme with an ID", zookeeper + "acl: ['world:me:r']\n", `6:8: dcs.acl: "world:me:r": the only ID in the world scheme is anyone; use world:anyone:r`},
		{"auth scheme with an ID", zookeeper + "acl: ['auth:me:r']\n", `6:8: dcs.acl: "auth:me:r": the auth scheme refers to the authenticated user and takes no ID; use auth::r`},
		{"auth scheme without a user", zookeeper + "acl: ['auth::cdrwa']\n", `6:8: dcs.acl: "auth::cdrwa" applies to authenticated users, but no user is configured; set dcs.username and dcs.password_file, or use another scheme`},
		{
			"digest with a plain password", zookeeper + "acl: ['digest:u:hunter2:cdrwa']\n",
			"6:8: dcs.acl: the digest scheme requires the hash of user:password, not the password itself; use digest:user:hash:permissions, or auth::cdrwa for dcs.username",
		},
		{
			"locked out", zookeeper + "username: u\npassword: x\nacl: ['world:anyone:r', 'digest:u:" + hash + ":cw', 'digest:v:" + hash + ":cdrwa']\n",
			"8:8: dcs.acl: must allow pghad to create, delete, read and write (missing: d); add auth::cdrwa",
		},
		{"locked out without a user", zookeeper + "acl: ['world:anyone:r']\n", "6:8: dcs.acl: must allow pghad to create, delete, read and write (missing: cdw); add world:anyone:cdrwa"},
		{"certificate without a key", zookeeper + "tls: {cert_file: /c}\n", ": dcs.tls: cert_file and key_file must be set together"},
		{"relative path", zookeeper + "tls: {ca_file: ca}\n", `6:18: dcs.tls.ca_file: "ca" is a relative path; use an absolute path`},

		{
			"no members", embedded + "embedded: {listen: http://127.0.0.1:1}\n",
			": dcs.embedded.members: is required; list the peer URL of each member, for example {db1: https://10.0.0.1:2380, db2: https://10.0.0.2:2380, db3: https://10.0.0.3:2380}",
		},
		{
			"endpoint count mismatch", embedded + "embedded: {listen: http://127.0.0.1:1, members: {a: http://127.0.0.1:2}}\n",
			"6:52: dcs.embedded.members: lists 1 members, but dcs.endpoints has 3 addresses; provide one endpoint for each member",
		},
		{
			"bad peer", embedded + strings.Replace(members, "http://127.0.0.1:4", "127.0.0.1:4", 1),
			`6:52: dcs.embedded.members: "127.0.0.1:4" is not a valid URL; use the form http://10.0.0.1:2379`,
		},
		{"not a member", embedded + strings.Replace(members, "a: ", "d: ", 1), "6:52: dcs.embedded.members: does not include this node (a); use dcs.type: etcd on a node that runs no etcd member"},
		{"missing listen URL", embedded + strings.Replace(members, "listen: http://127.0.0.1:1, ", "", 1), ": dcs.embedded.listen: is required; set it to this node's entry in dcs.endpoints"},
		{
			"listen URL not in endpoints", embedded + strings.Replace(members, "listen: http://127.0.0.1:1", "listen: http://127.0.0.1:7", 1),
			`6:22: dcs.embedded.listen: "http://127.0.0.1:7" is not in dcs.endpoints; set it to this node's entry in that list`,
		},
		{
			"public address without TLS", strings.ReplaceAll(embedded+members, "127.0.0.1", "10.0.0.1"),
			"6:22: dcs.embedded.listen: http://10.0.0.1:1 is reachable from other hosts, which could modify the cluster's records without authentication" + open +
				"\nFILE:6:51: dcs.embedded.members: http://10.0.0.1:2 is reachable from other hosts, which could modify the cluster's records without authentication" + open,
		},
		{
			"host name in listen URL", strings.Replace(embedded, "127.0.0.1:1", "localhost:1", 1) + strings.Replace(members, "127.0.0.1:1", "localhost:1", 1),
			`6:22: dcs.embedded.listen: "http://localhost:1" must contain a specific IP address for the etcd member to listen on, as in https://10.0.0.1:2379`,
		},
		{
			"etcd data inside data_dir", embedded + strings.Replace(members, "listen:", "data_dir: /data/etcd, listen:", 1),
			"6:24: dcs.embedded.data_dir: /data/etcd is inside postgres.data_dir and would be copied by a clone; choose a directory outside it",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			section := "dcs:\n  " + strings.ReplaceAll(strings.TrimSuffix(tt.text, "\n"), "\n", "\n  ") + "\n"
			path := write(t, strings.Replace(minimal, "dcs:\n  endpoints: [http://127.0.0.1:2379]\n", section, 1))
			_, err := config.Load(config.Options{File: path})
			want := "FILE:" + tt.want
			if strings.HasPrefix(tt.want, ":") {
				want = "FILE" + tt.want
			}
			require.Error(t, err)
			require.Equal(t, want, strings.ReplaceAll(err.Error(), path, "FILE"))
			require.NotContains(t, err.Error(), "hunter")
		})
	}
}
