package config

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg/pgctl"
)

// requirement identifies the commands that require a key.
type requirement int

const (
	optional  requirement = iota
	forRun                // required to run a node
	forClient             // required by every command that accesses a cluster
)

// scope determines which other nodes need the value of a key. Every key must have one.
type scope int

const (
	local    scope = iota + 1 // describes one host or its files, is a secret, or applies only to the bootstrap
	bundled                   // a join bundle passes it on to a new node
	compared                  // also, the nodes warn if their values differ, as for all cluster-wide keys
)

// witnessUse marks the keys that do not apply to a witness.
type witnessUse int

const (
	ignored  witnessUse = iota + 1 // has no effect, but may be cluster-wide or come from a shared template
	rejected                       // would suggest that the witness has a server or data of its own
)

// Key describes one configuration key.
type Key struct {
	Name    string // dotted path, such as "timing.ttl"
	Default string // default in configuration syntax; empty if there is none or Note describes it
	Note    string // description of a default that is not a constant
	Doc     string // description, as one sentence without a final period
	OneOf   []string
	// Cluster is true if the key can be set cluster-wide with pghad edit-config. A cluster-wide
	// value overrides the file and the environment.
	Cluster bool
	// Live is true if a running agent applies a new value when the cluster-wide configuration
	// changes or the file is reloaded. Other keys require a restart of pghad.
	Live bool

	scope        scope
	witness      witnessUse
	zeroDisables bool // the duration may be 0, which disables the feature
	need         requirement
	split        string // list separator in an environment variable; defaults to ","
	allowString  bool   // the file may give the list as one string, separated by split
	field        func(*Config) any
}

// Env returns the name of the environment variable that sets the key.
func (k Key) Env() string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(k.Name, ".", "_"))
}

// Required reports whether a node needs the key in order to run.
func (k Key) Required() bool { return k.need != optional }

// Secret reports whether the key's value must be redacted in all output.
func (k Key) Secret() bool {
	_, ok := k.field(&Config{}).(*Secret)
	return ok
}

// Type returns the name of the key's type, as shown in the documentation.
func (k Key) Type() string {
	switch k.field(&Config{}).(type) {
	case *bool:
		return "boolean"
	case *int:
		return "integer"
	case *Size:
		return "size"
	case *time.Duration:
		return "duration"
	case *[]string:
		return "list"
	case *map[string]string:
		return "map"
	case *Secret:
		return "secret"
	}
	return "string"
}

// Keys returns all configuration keys in the order in which they are documented.
func Keys() []Key {
	return slices.Concat(
		identityKeys(),
		witnessKeys(),
		bootstrapKeys(),
		dcsKeys(),
		postgresKeys(),
		commandKeys(),
		managementKeys(),
		guardKeys(),
		apiKeys(),
		timingKeys(),
		policyKeys(),
		tagKeys(),
		standbyKeys(),
		callbackKeys(),
		logKeys(),
	)
}

func identityKeys() []Key {
	return []Key{
		{
			Name: "namespace", scope: bundled, Default: "service", field: func(c *Config) any { return &c.Namespace },
			Doc: "prefix of the cluster's keys in the store, as in /<namespace>/<cluster>/",
		},
		{
			Name: "cluster", scope: local, need: forClient, field: func(c *Config) any { return &c.Cluster },
			Doc: "name of the cluster, which must be the same on all nodes",
		},
		{
			Name: "node", scope: local, need: forRun, field: func(c *Config) any { return &c.Node },
			Doc: "name of this node, which must be unique in the cluster",
		},
		{
			Name: "zone", scope: local, Live: true, Note: "none", field: func(c *Config) any { return &c.Zone },
			Doc: "group of hosts that can fail together with this node, such as a data center; zones take effect once every node has one (see modes.md)",
		},
		{
			Name: "bootstrap", scope: local, witness: rejected, Default: "false", field: func(c *Config) any { return &c.Bootstrap },
			Doc: "allows this node to create the cluster if it does not exist in the store; set it on one node only; on a node from pghad init, it works only once",
		},
		{
			Name: "single_node", scope: local, witness: rejected, Default: "false", field: func(c *Config) any { return &c.SingleNode },
			Doc: "lets a cluster that this node bootstraps serve without a replica until one joins; otherwise, in strict mode, a new cluster accepts connections only once a replica has its data",
		},
		{
			// This key must never be cluster-wide: an unprotected store could then declare itself trusted.
			Name: "trusted_network", scope: bundled, Live: true, Default: "false", field: func(c *Config) any { return &c.TrustedNetwork },
			Doc: "declares that only trusted hosts can reach the store and the API; otherwise both need a login and TLS, unless they are on loopback (see SECURITY.md)",
		},
	}
}

// bootstrapKeys returns the keys that define the initial data of a new cluster.
func bootstrapKeys() []Key {
	return []Key{
		{
			Name: "bootstrap_from", scope: local, witness: rejected, Default: FromInitdb,
			OneOf: []string{FromInitdb, FromBackup, FromExisting, FromStandby},
			field: func(c *Config) any { return &c.BootstrapFrom },
			Doc:   "source of a new cluster's data: an empty database cluster (initdb), a backup restored by backup.command (backup), the data directory of a cleanly stopped server (existing), or a source cluster to replicate from (standby)",
		},
		{
			Name: "initdb.locale", scope: local, Note: conf.DefaultLocale, field: func(c *Config) any { return &c.Initdb.Locale },
			Doc: "locale of a new cluster, which must be installed on every node; the default is C if the host lacks C.UTF-8 or the encoding is not UTF8; like all initdb keys, it is used only when the cluster is created",
		},
		{
			Name: "initdb.encoding", scope: local, Default: "UTF8", field: func(c *Config) any { return &c.Initdb.Encoding },
			Doc: "encoding of a new cluster",
		},
		{
			Name: "initdb.data_checksums", scope: local, Default: "true", field: func(c *Config) any { return &c.Initdb.DataChecksums },
			Doc: "enables data checksums in a new cluster",
		},
		{
			Name: "initdb.arguments", scope: local, field: func(c *Config) any { return &c.Initdb.Arguments },
			Doc: "additional options for initdb, such as --wal-segsize=64 or --locale-provider=icu",
		},
		{
			Name: "initdb.database", scope: bundled, Note: "none",
			field: func(c *Config) any { return &c.Initdb.Database },
			Doc:   "application database to create in a new cluster",
		},
		{
			Name: "initdb.owner", scope: bundled, Note: "same as initdb.database", field: func(c *Config) any { return &c.Initdb.Owner },
			Doc: "role to create as the owner of initdb.database",
		},
		{
			Name: "initdb.password_file", scope: local, Live: true, Note: "no password",
			field: func(c *Config) any { return &c.Initdb.PasswordFile },
			Doc:   "file that contains the password of initdb.owner; it is read when the cluster is created and by pghad dsn --url",
		},
		{
			Name: "backup.command", scope: compared, witness: ignored, Live: true,
			field: func(c *Config) any { return &c.Backup.Command },
			Doc:   "command that restores a base backup, or a copy of a stopped server, into the empty directory {dir}; {target} and {value} are replaced with the recovery target; used by bootstrap_from: backup and by pghad restore",
		},
		{
			Name: "backup.restore_command", scope: compared, witness: ignored, Live: true, Note: "the WAL archive is not read",
			field: func(c *Config) any { return &c.Backup.RestoreCommand },
			Doc:   "restore_command, with %f and %p, for recovery from the backup and for replicas that need WAL that their upstream has removed",
		},
		{
			Name: "backup.target", scope: local, witness: ignored, Note: "end of the WAL",
			field: func(c *Config) any { return &c.Backup.Target },
			Doc:   "type of the recovery target: time, lsn, name or xid, which require backup.value, or immediate",
		},
		{
			Name: "backup.value", scope: local, witness: ignored, field: func(c *Config) any { return &c.Backup.Value },
			Doc: "value of the recovery target, in PostgreSQL's syntax",
		},
		{
			Name: "backup.exclusive", scope: local, witness: ignored, Default: "false",
			field: func(c *Config) any { return &c.Backup.Exclusive },
			Doc:   "stops recovery just before the target instead of just after it",
		},
		{
			Name: "backup.timeline", scope: local, witness: ignored, Note: "latest",
			field: func(c *Config) any { return &c.Backup.Timeline },
			Doc:   "timeline to recover along: latest, current or a timeline ID",
		},
		{
			Name: "existing.config_file", scope: local, witness: rejected, Note: "postgresql.conf in data_dir",
			field: func(c *Config) any { return &c.Existing.ConfigFile },
			Doc:   "postgresql.conf of the server to take over with bootstrap_from: existing, such as /etc/postgresql/15/main/postgresql.conf",
		},
		{
			Name: "existing.patroni", scope: local, witness: rejected, field: func(c *Config) any { return &c.Existing.Patroni },
			Doc: "Patroni configuration file of this node; on its first start, pghad takes over that primary or replica, provided that Patroni is paused (see migration.md)",
		},
	}
}

func dcsKeys() []Key {
	return append(storeKeys(), []Key{
		{
			Name: "dcs.tls.ca_file", scope: local, Note: "system CAs", field: func(c *Config) any { return &c.DCS.TLS.CAFile },
			Doc: "CA certificates (PEM) for verifying the store, reread for each connection; for ZooKeeper, setting any dcs.tls key enables TLS",
		},
		{
			Name: "dcs.tls.cert_file", scope: local, field: func(c *Config) any { return &c.DCS.TLS.CertFile },
			Doc: "client certificate (PEM) for the store, reread for each connection",
		},
		{
			Name: "dcs.tls.key_file", scope: local, field: func(c *Config) any { return &c.DCS.TLS.KeyFile },
			Doc: "private key (PEM) for dcs.tls.cert_file",
		},
		{
			Name: "dcs.tls.server_name", scope: bundled, Note: "host name of the endpoint",
			field: func(c *Config) any { return &c.DCS.TLS.ServerName },
			Doc:   "name to verify in the store's certificate",
		},
		{
			Name: "dcs.embedded.members", scope: local, field: func(c *Config) any { return &c.DCS.Embedded.Members },
			Doc: "peer URLs of the embedded etcd members when this node first starts, as {node: https://host:2380}",
		},
		{
			Name: "dcs.embedded.listen", scope: local, field: func(c *Config) any { return &c.DCS.Embedded.Listen },
			Doc: "client URL of this node's embedded etcd member, which must be one of dcs.endpoints",
		},
		{
			Name: "dcs.embedded.data_dir", scope: local, Note: "<postgres.data_dir>.etcd, or <postgres.state_dir>/etcd on a witness",
			field: func(c *Config) any { return &c.DCS.Embedded.DataDir },
			Doc:   "data directory of this node's embedded etcd member",
		},
	}...)
}

func storeKeys() []Key {
	return []Key{
		{
			Name: "dcs.type", scope: local, Default: StoreEtcd, OneOf: stores(), field: func(c *Config) any { return &c.DCS.Type },
			Doc: "type of the store; with embedded, the nodes run their own etcd cluster",
		},
		{
			Name: "dcs.endpoints", scope: local, need: forClient, field: func(c *Config) any { return &c.DCS.Endpoints },
			Doc: "addresses of the store's servers, as http://host:port or https://host:port, or as host[:port] for ZooKeeper",
		},
		{
			Name: "dcs.kubeconfig", scope: local, Note: "the pod's service account",
			field: func(c *Config) any { return &c.DCS.Kubeconfig },
			Doc:   "kubeconfig file for a node that runs outside the Kubernetes cluster",
		},
		{
			Name: "dcs.register_service", scope: bundled, Default: "false", field: func(c *Config) any { return &c.DCS.RegisterService },
			Doc: "registers this node as a Consul service that is named after the cluster and tagged primary or replica, as Patroni does",
		},
		{
			Name: "dcs.bucket", scope: local, field: func(c *Config) any { return &c.DCS.Bucket },
			Doc: "S3 bucket for the cluster's records",
		},
		{
			Name: "dcs.table", scope: local, field: func(c *Config) any { return &c.DCS.Table },
			Doc: "DynamoDB table for the cluster's records; create it with pghad store create-table",
		},
		{
			Name: "dcs.region", scope: bundled, Note: "AWS_REGION or the shared AWS configuration",
			field: func(c *Config) any { return &c.DCS.Region },
			Doc:   "AWS region of the S3 bucket or DynamoDB table",
		},
		{
			Name: "dcs.chroot", scope: local, Note: "/", field: func(c *Config) any { return &c.DCS.Chroot },
			Doc: "ZooKeeper path under which all keys are stored, such as /pghad",
		},
		{
			Name: "dcs.acl", scope: bundled, Note: "[auth::cdrwa] if dcs.username is set, otherwise [world:anyone:cdrwa]",
			field: func(c *Config) any { return &c.DCS.ACL },
			Doc:   "ACL for the znodes that pghad creates in ZooKeeper, as a list of scheme:id:permissions entries",
		},
		{
			Name: "dcs.username", scope: local, field: func(c *Config) any { return &c.DCS.Username },
			Doc: "user name for the store; ZooKeeper uses digest authentication",
		},
		{
			Name: "dcs.password", scope: local, field: func(c *Config) any { return &c.DCS.Password },
			Doc: "password for the store, or the ACL token for Consul; prefer dcs.password_file",
		},
		{
			Name: "dcs.password_file", scope: local, field: func(c *Config) any { return &c.DCS.PasswordFile },
			Doc: "file that contains dcs.password, reread at each login; to rotate the password, update this file before you change it in etcd, or after dcs.acl allows both passwords in ZooKeeper",
		},
	}
}

func postgresKeys() []Key {
	return append(serverKeys(), []Key{
		{
			Name: "postgres.superuser", scope: bundled, Default: "postgres",
			field: func(c *Config) any { return &c.Postgres.Superuser },
			Doc:   "superuser role that pghad uses to connect over the Unix socket",
		},
		{
			Name: "postgres.database", scope: bundled, Default: "postgres",
			field: func(c *Config) any { return &c.Postgres.Database },
			Doc:   "database that pghad connects to",
		},
		{
			Name: "postgres.replication.user", scope: bundled, Default: "replicator",
			field: func(c *Config) any { return &c.Postgres.Replication.User },
			Doc:   "role for replication, cloning and rewinding, which must be the same on all nodes",
		},
		{
			Name: "postgres.replication.password", scope: local, Live: true,
			field: func(c *Config) any { return &c.Postgres.Replication.Password },
			Doc:   "password of the replication role, which must be the same on all nodes; prefer postgres.replication.password_file",
		},
		{
			Name: "postgres.replication.password_file", scope: local, Live: true,
			field: func(c *Config) any { return &c.Postgres.Replication.PasswordFile },
			Doc:   "file that contains the replication password, reread on reload; to rotate the password, update the replicas first and then the primary, which alters the role",
		},
		{
			Name: "postgres.replication.manage_role", scope: bundled, Default: "true",
			field: func(c *Config) any { return &c.Postgres.Replication.ManageRole },
			Doc:   "lets pghad create and repair the replication role, including its privileges, password, expiry, connection limit and settings; if false, pghad creates the role in a new cluster and afterwards only reports problems",
		},
		{
			Name: "postgres.replication.limit_by_hba", scope: bundled, witness: ignored, Default: "false",
			field: func(c *Config) any { return &c.Postgres.Replication.LimitByHBA },
			Doc:   "admits the replication role only from the addresses that the replication rules in postgres.hba allow, which must cover every node; pghad migrate sets it",
		},
		{
			Name: "postgres.replication.sslmode", scope: local, Default: "prefer", OneOf: []string{"disable", "allow", "prefer", "require", sslVerifyCA, sslVerifyFull},
			field: func(c *Config) any { return &c.Postgres.Replication.SSLMode },
			Doc:   "libpq sslmode for connections between nodes; require or stricter also rejects unencrypted replication connections, and needs ssl, ssl_cert_file and ssl_key_file in postgres.parameters",
		},
		{
			Name: "postgres.replication.sslrootcert", scope: local,
			field: func(c *Config) any { return &c.Postgres.Replication.SSLRootCert },
			Doc:   "CA certificates (PEM) for verifying the other nodes",
		},
		{
			Name: "postgres.replication.sslcert", scope: local,
			field: func(c *Config) any { return &c.Postgres.Replication.SSLCert },
			Doc:   "client certificate (PEM) for connections to other nodes; if it is set, this node also requires client certificates signed by sslrootcert",
		},
		{
			Name: "postgres.replication.sslkey", scope: local,
			field: func(c *Config) any { return &c.Postgres.Replication.SSLKey },
			Doc:   "private key (PEM) for sslcert, which must be owned by the PostgreSQL user and not be readable by others",
		},
		{
			Name: "postgres.parameters", scope: bundled, witness: ignored, Cluster: true, Live: true,
			field: func(c *Config) any { return &c.Postgres.Parameters },
			Doc:   "PostgreSQL parameters, as in postgresql.conf; parameters that pghad manages are rejected, lc_messages is always C, and wal_sender_timeout and wal_receiver_timeout are limited to 4/5 of timing.election_timeout",
		},
		{
			Name: "postgres.defaults", scope: local, witness: ignored,
			field: func(c *Config) any { return &c.Postgres.Defaults },
			Doc:   "PostgreSQL parameters for this host's size, which pghad init and pghad join write; postgres.parameters and PostgreSQL's own files take precedence",
		},
		{
			Name: "postgres.hba", scope: bundled, witness: ignored, Cluster: true, Live: true, split: "\n",
			field: func(c *Config) any { return &c.Postgres.HBA },
			Doc:   "pg_hba.conf entries for your clients; if there are none, only pghad can connect",
		},
		{
			Name: "postgres.ident", scope: compared, witness: ignored, split: "\n",
			field: func(c *Config) any { return &c.Postgres.Ident },
			Doc:   "pg_ident.conf entries for use in postgres.hba",
		},
		{
			Name: "postgres.log", scope: local, Note: "postgresql.log in state_dir",
			field: func(c *Config) any { return &c.Postgres.Log },
			Doc:   "path of the PostgreSQL log file",
		},
	}...)
}

// commandKeys returns the keys for running PostgreSQL as a system service instead of as a child
// process. A command that is given as one string is split at spaces.
func commandKeys() []Key {
	return []Key{
		{
			Name: "postgres.commands.start", scope: local, witness: rejected, Note: "pghad runs PostgreSQL as a child process", split: " ", allowString: true,
			field: func(c *Config) any { return &c.Postgres.Commands.Start },
			Doc:   "command that starts PostgreSQL as a system service, such as systemctl start postgresql@15-main; the service must not start automatically",
		},
		{
			Name: "postgres.commands.stop", scope: local, split: " ", allowString: true,
			field: func(c *Config) any { return &c.Postgres.Commands.Stop },
			Doc:   "command that stops the service with a fast shutdown",
		},
		{
			Name: "postgres.commands.status", scope: local, Note: "pghad checks only the PostgreSQL processes", split: " ", allowString: true,
			field: func(c *Config) any { return &c.Postgres.Commands.Status },
			Doc:   "command that exits with status 0 while the service is starting or running",
		},
		{
			Name: "postgres.commands.timeout", scope: local, Default: "1m",
			field: func(c *Config) any { return &c.Postgres.Commands.Timeout },
			Doc:   "timeout for each of the service commands, and for the postmaster to appear after a start",
		},
	}
}

// managementKeys returns the keys for health checks, replication slots, archiving and cloning.
func managementKeys() []Key {
	return []Key{
		{
			Name: "postgres.monitor_user", scope: bundled, Note: "postgres.superuser",
			field: func(c *Config) any { return &c.Postgres.MonitorUser },
			Doc:   "non-superuser role for pghad's status queries; it is created in a new cluster, and in an existing cluster you must create it with the SQL from pgctl.MonitoringRole",
		},
		{
			Name: "postgres.self_check_timeout", scope: bundled, Default: "2s",
			field: func(c *Config) any { return &c.Postgres.SelfCheckTimeout },
			Doc:   "timeout for the periodic test write on the primary; a primary that exceeds it is considered unable to write",
		},
		{
			Name: "postgres.protect_commits", scope: bundled, witness: ignored, Cluster: true, Live: true, Default: "true",
			field: func(c *Config) any { return &c.Postgres.ProtectCommits },
			Doc:   "keep a canceled commit waiting until it is replicated, from the next start of PostgreSQL; while this is true, no cluster can be created without the module pghad_hold",
		},
		{
			Name: "postgres.warm_replicas", scope: bundled, witness: ignored, Cluster: true, Live: true, Default: "false",
			field: func(c *Config) any { return &c.Postgres.WarmReplicas },
			Doc:   "makes the replicas load the primary's shared buffers, so that they are fast right after a promotion; while it is on, each database has a function of pghad's that dumps do not contain",
		},
		{
			Name: "postgres.analyze_after_promotion", scope: bundled, witness: ignored, Cluster: true, Live: true, Default: "true",
			field: func(c *Config) any { return &c.Postgres.AnalyzeAfterPromotion },
			Doc:   "makes a new primary run a throttled ANALYZE, so that autovacuum learns of the dead rows from before the promotion",
		},
		{
			Name: "postgres.restart_after_update", scope: bundled, witness: ignored, Cluster: true, Live: true, Default: "true",
			field: func(c *Config) any { return &c.Postgres.RestartAfterUpdate },
			Doc:   "restarts PostgreSQL, replicas first, if a package update keeps new sessions from loading their libraries",
		},
		{
			Name: "postgres.member_slots_ttl", scope: bundled, Cluster: true, Note: "no limit",
			field: func(c *Config) any { return &c.Postgres.MemberSlotsTTL },
			Doc:   "how long to keep the replication slot of a node that has left the cluster",
		},
		{
			Name: "postgres.slots", scope: bundled, witness: ignored, Cluster: true, Live: true,
			field: func(c *Config) any { return &c.Postgres.Slots },
			Doc:   "permanent replication slots: {name: physical} is maintained on all nodes, and {name: logical DATABASE PLUGIN} on the primary and, from PostgreSQL 17, on the replicas; a slot that you remove from this key is kept until you drop it or, for a physical slot, until postgres.member_slots_ttl has passed",
		},
		{
			Name: "postgres.archive.command", scope: compared, witness: ignored, Live: true, Note: "WAL is not archived",
			field: func(c *Config) any { return &c.Postgres.Archive.Command },
			Doc:   "archive_command, with %p and %f, which runs only on a primary with a valid write lease; it must not overwrite a file with different content; turning archiving on or off requires a restart of PostgreSQL",
		},
		{
			Name: "postgres.archive.resend", scope: bundled, witness: ignored, Live: true, Default: "1073741824",
			field: func(c *Config) any { return &c.Postgres.Archive.Resend },
			Doc:   "minimum amount of WAL from before a promotion that the new primary archives again; WAL that the former primary had not archived is always archived",
		},
		{
			Name: "postgres.clone_command", scope: bundled, witness: ignored, Note: "pg_basebackup",
			field: func(c *Config) any { return &c.Postgres.CloneCommand },
			Doc:   "command that clones another node, for example with pgBackRest, Barman or WAL-G; {dir}, {host}, {port}, {user}, {passfile} and {conninfo} are substituted; restoring an older backup requires backup.restore_command",
		},
		{
			Name: "postgres.rejoin.attempts", scope: bundled, witness: ignored, Cluster: true, Default: "10",
			field: func(c *Config) any { return &c.Postgres.Rejoin.Attempts },
			Doc:   "maximum number of failed rewinds, and separately of failed clones, within postgres.rejoin.within",
		},
		{
			Name: "postgres.rejoin.within", scope: bundled, witness: ignored, Cluster: true, Default: "1h",
			field: func(c *Config) any { return &c.Postgres.Rejoin.Within },
			Doc:   "time window for postgres.rejoin.attempts",
		},
		{
			Name: "postgres.rejoin.then", scope: bundled, witness: ignored, Cluster: true, Default: string(pgctl.RejoinClone),
			field: func(c *Config) any { return &c.Postgres.Rejoin.Then },
			OneOf: []string{string(pgctl.RejoinClone), string(pgctl.RejoinAlert), string(pgctl.RejoinHold)},
			Doc:   "action when postgres.rejoin.attempts is exceeded: clone re-clones instead of rewinding, alert logs the problem and keeps retrying slowly, and hold waits until you remove attempts.json from state_dir",
		},
	}
}

func serverKeys() []Key {
	return []Key{
		{
			Name: "postgres.bin_dir", scope: local, Note: "the version of the data directory, or of the cluster on a new node, or else the newest installed version",
			field: func(c *Config) any { return &c.Postgres.BinDir },
			Doc:   "directory that contains the PostgreSQL binaries, version 13 or later; {major} stands for the major version",
		},
		{
			Name: "postgres.data_dir", scope: local, witness: rejected, need: forRun,
			field: func(c *Config) any { return &c.Postgres.DataDir },
			Doc:   "PostgreSQL data directory, on every node except a witness",
		},
		{
			Name: "postgres.state_dir", scope: local, Note: "<data_dir>.pghad",
			field: func(c *Config) any { return &c.Postgres.StateDir },
			Doc:   "directory for pghad's persistent state, which must be outside data_dir and must never be copied to another node",
		},
		{
			Name: "postgres.socket_dir", scope: local, Note: "<state_dir>/socket",
			field: func(c *Config) any { return &c.Postgres.SocketDir },
			Doc:   "directory for PostgreSQL's Unix socket; psql uses /var/run/postgresql by default",
		},
		{
			Name: "postgres.extra_socket_dirs", scope: bundled, witness: ignored,
			field: func(c *Config) any { return &c.Postgres.ExtraSocketDirs },
			Doc:   "further directories with a Unix socket for clients",
		},
		{
			Name: "postgres.listen", scope: local, Note: "postgres.connect_address", allowString: true,
			field: func(c *Config) any { return &c.Postgres.Listen },
			Doc:   "addresses that PostgreSQL listens on, as a list or a comma-separated string like listen_addresses; * means all addresses, including any that are added later",
		},
		{
			Name: "postgres.connect_address", scope: local, Note: "the first non-loopback address in postgres.listen, or else the local address that is used to reach the store",
			field: func(c *Config) any { return &c.Postgres.ConnectAddress },
			Doc:   "address that other nodes and clients use to connect to this node, as host or host:port",
		},
		{
			Name: "postgres.port", scope: bundled, Default: "5432",
			field: func(c *Config) any { return &c.Postgres.Port },
			Doc:   "port that PostgreSQL listens on",
		},
		{
			Name: "postgres.os_user", scope: local, Note: "postgres if pghad runs as root, otherwise the current user",
			field: func(c *Config) any { return &c.Postgres.OSUser },
			Doc:   "operating system user that PostgreSQL runs as",
		},
	}
}

func apiKeys() []Key {
	return []Key{
		{
			Name: "api.listen", scope: local, Note: "port 8008 on the node's connect address if any api key is set; " +
				"otherwise a random port if that address is a loopback address, or else disabled",
			field: func(c *Config) any { return &c.API.Listen },
			Doc:   "host:port of the REST API (see rest.md), which serves health checks and the requests between nodes that keep the primary writable during a store outage",
		},
		{
			Name: "api.advertise", scope: local, Note: "api.listen, with 0.0.0.0 replaced by the node's connect address",
			field: func(c *Config) any { return &c.API.Advertise },
			Doc:   "host:port that other nodes use to reach this node's API",
		},
		{
			Name: "api.tls.cert_file", scope: local, Live: true, field: func(c *Config) any { return &c.API.TLS.CertFile },
			Doc: "certificate (PEM) for the host in api.advertise, presented to API clients and other nodes; reloaded when the file changes",
		},
		{
			Name: "api.tls.key_file", scope: local, Live: true, field: func(c *Config) any { return &c.API.TLS.KeyFile },
			Doc: "private key (PEM) for api.tls.cert_file",
		},
		{
			Name: "api.tls.ca_file", scope: local, Live: true, Note: "system CAs",
			field: func(c *Config) any { return &c.API.TLS.CAFile },
			Doc:   "CA certificates (PEM) for verifying the other nodes; reloaded when the file changes",
		},
		{
			Name: "api.tls.client_certificates", scope: bundled, Live: true, Default: "false",
			field: func(c *Config) any { return &c.API.TLS.ClientCertificates },
			Doc:   "requires a client certificate signed by api.tls.ca_file",
		},
		{
			Name: "api.allow", scope: bundled, Live: true, Note: "all", field: func(c *Config) any { return &c.API.Allow },
			Doc: "addresses and networks that may use the API, such as 10.0.0.11 or 10.0.0.0/24, which must include all nodes and load balancers; other addresses are rejected even with valid credentials",
		},
		{
			Name: "api.allow_changes", scope: bundled, Live: true, Note: "all", field: func(c *Config) any { return &c.API.AllowChanges },
			Doc: "addresses and networks that may send requests that change something, in addition to the nodes; does not affect health checks and other reads",
		},
		{
			Name: "api.username", scope: bundled, Live: true, field: func(c *Config) any { return &c.API.Username },
			Doc: "user name for the API, which must be the same on all nodes; health checks do not require it",
		},
		{
			Name: "api.protect_state", scope: bundled, Live: true, Default: "false",
			field: func(c *Config) any { return &c.API.ProtectState },
			Doc:   "also requires the password for GET /cluster, /failsafe, /history, /metrics and /patroni",
		},
		{
			Name: "api.password", scope: local, Live: true, field: func(c *Config) any { return &c.API.Password },
			Doc: "password for the API, which must be the same on all nodes; prefer api.password_file",
		},
		{
			Name: "api.password_file", scope: local, Live: true, field: func(c *Config) any { return &c.API.PasswordFile },
			Doc: "file that contains api.password, reloaded when it changes; the old password stays valid for ten minutes so that you can update the other nodes",
		},
	}
}

func timingKeys() []Key {
	return []Key{
		{
			Name: "timing.ttl", scope: bundled, Cluster: true, Default: "10s", field: func(c *Config) any { return &c.Timing.TTL },
			Doc: "time after which a lock expires unless it is renewed",
		},
		{
			Name: "timing.renew", scope: bundled, Cluster: true, Default: "3s", field: func(c *Config) any { return &c.Timing.Renew },
			Doc: "interval between lock renewals",
		},
		{
			Name: "timing.margin", scope: bundled, Cluster: true, Default: "2s", field: func(c *Config) any { return &c.Timing.Margin },
			Doc: "time reserved for stopping PostgreSQL before a lock expires",
		},
		{
			Name: "timing.observe", scope: bundled, Cluster: true, Default: "1s",
			field: func(c *Config) any { return &c.Timing.Observe },
			Doc:   "interval at which the agent checks its server and the cluster's records",
		},
		{
			Name: "timing.request", scope: bundled, Cluster: true, Default: "2s",
			field: func(c *Config) any { return &c.Timing.Request },
			Doc:   "timeout for one request to the store",
		},
		{
			Name: "timing.removal_delay", scope: bundled, Cluster: true, Default: "5s",
			field: func(c *Config) any { return &c.Timing.RemovalDelay },
			Doc:   "how long a quorum member may be unavailable before it is removed from the quorum",
		},
		{
			Name: "timing.election_timeout", scope: bundled, Cluster: true, Default: "10s",
			field: func(c *Config) any { return &c.Timing.ElectionTimeout },
			Doc:   "timeout after which an election is abandoned and a new one is opened",
		},
		{
			Name: "timing.silence", scope: bundled, Cluster: true, Default: "1s", zeroDisables: true,
			field: func(c *Config) any { return &c.Timing.Silence },
			Doc:   "how long the primary may be unreachable before the other nodes elect a new one without waiting for timing.ttl; limited to a quarter of timing.ttl; 0s disables fast failover",
		},
		{
			Name: "timing.hang", scope: bundled, Cluster: true, Default: "2s", zeroDisables: true,
			field: func(c *Config) any { return &c.Timing.Hang },
			Doc:   "how long the primary's disk or server may make no progress at all, while those of the replicas do, before another node takes over; 0s waits for timing.ttl instead",
		},
	}
}

func guardKeys() []Key {
	return []Key{
		{
			Name: "guard.use", scope: local, Default: GuardAuto, OneOf: []string{GuardAuto, GuardAlways, GuardNever},
			field: func(c *Config) any { return &c.Guard.Use },
			Doc:   "whether to run PostgreSQL under the guard, which stops the primary if its lease expires while the agent is dead or hung; with postgres.commands, it uses the stop command; where the guard cannot run, auto lets an existing server start without it, and a new cluster requires never",
		},
		{
			Name: "guard.program", scope: local, Note: "pghad-guard in the same directory as pghad or in PATH, else pghad itself",
			field: func(c *Config) any { return &c.Guard.Program },
			Doc:   "path of the pghad-guard binary",
		},
		{
			Name: "guard.watchdog", scope: local, witness: rejected,
			field: func(c *Config) any { return &c.Guard.Watchdog },
			Doc:   "watchdog device, such as /dev/watchdog, that the guard uses to reset a hung host",
		},
		{
			Name: "guard.watchdog_timeout", scope: local, Default: "5s",
			field: func(c *Config) any { return &c.Guard.WatchdogTimeout },
			Doc:   "timeout of the watchdog device, in whole seconds",
		},
	}
}

func policyKeys() []Key {
	return []Key{
		{
			Name: "mode", scope: bundled, Cluster: true, Live: true, Default: "quorum", OneOf: []string{"quorum", "sync", "async"},
			field: func(c *Config) any { return &c.Mode },
			Doc:   "replication mode: quorum waits for enough standbys that every election includes one of them, sync waits for one standby and replaces it if it fails, and async does not wait and can lose commits in a failover; a value in the file applies only when this node creates the cluster",
		},
		{
			Name: "maximum_lag_on_failover", scope: bundled, Cluster: true, Live: true, Default: "1048576",
			field: func(c *Config) any { return &c.MaximumLagOnFailover },
			Doc:   "in async mode, the maximum amount of WAL by which a failover candidate may be behind the primary's last published position",
		},
		{
			Name: "failover", scope: bundled, Cluster: true, Live: true, Default: "automatic", OneOf: []string{"automatic", "manual"},
			field: func(c *Config) any { return &c.Failover },
			Doc:   "with manual, pghad reports that it would fail over, but promotes another node only for pghad failover or a switchover",
		},
		{
			Name: "minimum_failover_interval", scope: bundled, Cluster: true, Live: true,
			field: func(c *Config) any { return &c.MinimumFailoverInterval },
			Doc:   "minimum time between two automatic failovers, which does not apply if the primary's agent reports that PostgreSQL has exited; there is no minimum by default",
		},
		{
			Name: "drain_timeout", scope: bundled, Cluster: true, Live: true, Default: "3s", zeroDisables: true,
			field: func(c *Config) any { return &c.DrainTimeout },
			Doc:   "time that each open transaction has to finish before a planned stop of PostgreSQL; the whole drain is limited to timing.election_timeout; 0s stops PostgreSQL without notice",
		},
		{
			Name: "on_exit", scope: bundled, Live: true, Default: string(ha.ExitHandOver),
			OneOf: []string{string(ha.ExitHandOver), string(ha.ExitStop), string(ha.ExitKeep)},
			field: func(c *Config) any { return &c.OnExit },
			Doc:   "what to do with PostgreSQL when pghad stops: hand-over performs a switchover before stopping it, stop only stops it, and keep leaves it running under the guard until the lease expires",
		},
		{
			Name: "strict", scope: bundled, Cluster: true, Live: true, Default: "true", field: func(c *Config) any { return &c.Strict },
			Doc: "blocks commits while no synchronous standby is available, instead of acknowledging commits that only the primary has",
		},
		{
			Name: "tags.nofailover", scope: local, Live: true, Default: "false",
			field: func(c *Config) any { return &c.Tags.NoFailover },
			Doc:   "prevents this node from becoming the primary",
		},
		{
			Name: "tags.nosync", scope: local, Live: true, Default: "false", field: func(c *Config) any { return &c.Tags.NoSync },
			Doc: "excludes this node from the quorum, so that commits never wait for it and it cannot be elected",
		},
		{
			Name: "tags.failover_priority", scope: local, Live: true, Default: "1",
			field: func(c *Config) any { return &c.Tags.FailoverPriority },
			Doc:   "priority among nodes with the same WAL position in an election, and for choosing the standby in sync mode; higher values win, and 0 prevents promotion",
		},
	}
}

// tagKeys returns the tags that do not affect elections directly.
func tagKeys() []Key {
	return []Key{
		{
			Name: "tags.noloadbalance", scope: local, Live: true, Default: "false",
			field: func(c *Config) any { return &c.Tags.NoLoadBalance },
			Doc:   "excludes this node from the health checks for read traffic",
		},
		{
			Name: "tags.nowarm", scope: local, witness: ignored, Live: true, Default: "false",
			field: func(c *Config) any { return &c.Tags.NoWarm },
			Doc:   "limits postgres.warm_replicas to the moment before a switchover to this node, for a replica that serves different reads",
		},
		{
			Name: "tags.clonefrom", scope: local, witness: rejected, Live: true, Default: "false",
			field: func(c *Config) any { return &c.Tags.CloneFrom },
			Doc:   "allows other nodes to clone this node instead of the primary, as long as it is not lagging",
		},
		{
			Name: "tags.replicatefrom", scope: local, witness: rejected, Live: true, Note: "the primary",
			field: func(c *Config) any { return &c.Tags.ReplicateFrom },
			Doc:   "node to stream from instead of the primary; a cascading replica is not a quorum member, so commits never wait for it and it cannot be elected",
		},
		{
			Name: "tags.free", scope: local, Live: true, field: func(c *Config) any { return &c.Tags.Free },
			Doc: "custom tags, as {name: value}, which are published in the node's status",
		},
	}
}

// callbackKeys returns the keys for callbacks and pooler commands. A command that is given as one
// string is split at spaces.
func callbackKeys() []Key {
	command := func(name, doc string, field func(*Config) any) Key {
		return Key{Name: name, scope: bundled, witness: ignored, Live: true, split: " ", allowString: true, field: field, Doc: doc}
	}
	return []Key{
		command("callbacks.on_start", "command to run when PostgreSQL is first running after pghad has started; as in Patroni, each callback receives the action, the role (primary or replica) and the cluster name as additional arguments", func(c *Config) any { return &c.Callbacks.OnStart }),
		command("callbacks.on_stop", "command to run when PostgreSQL has stopped", func(c *Config) any { return &c.Callbacks.OnStop }),
		command("callbacks.on_restart", "command to run when PostgreSQL has restarted in the same role", func(c *Config) any { return &c.Callbacks.OnRestart }),
		command("callbacks.on_reload", "command to run when PostgreSQL's configuration has been reloaded", func(c *Config) any { return &c.Callbacks.OnReload }),
		command("callbacks.on_role_change", "command to run when the node has become the primary or a replica; a new primary already accepts clients at that point", func(c *Config) any { return &c.Callbacks.OnRoleChange }),
		{
			Name: "callbacks.timeout", scope: bundled, witness: ignored, Live: true, Default: "1m",
			field: func(c *Config) any { return &c.Callbacks.Timeout },
			Doc:   "timeout for each callback and pooler command; role changes never wait for a command, and the next role change kills it",
		},
		command("pooler.open", "command that opens the connection pooler; it runs when this node is the primary and accepts clients, and is retried until it succeeds; the health checks for the primary wait for its first attempt", func(c *Config) any { return &c.Pooler.Open }),
		command("pooler.close", "command that closes the connection pooler; it runs when this node is not the primary, including at startup, and is retried until it succeeds", func(c *Config) any { return &c.Pooler.Close }),
	}
}

func logKeys() []Key {
	return []Key{
		{
			Name: "log.level", scope: bundled, Live: true, Default: "info", OneOf: []string{"debug", "info", "warn", "error"},
			field: func(c *Config) any { return &c.Log.Level },
			Doc:   "minimum severity of log messages",
		},
		{
			Name: "log.format", scope: bundled, Default: "text", OneOf: []string{"text", "json"},
			field: func(c *Config) any { return &c.Log.Format },
			Doc:   "format of the log, which is written to standard error",
		},
	}
}
