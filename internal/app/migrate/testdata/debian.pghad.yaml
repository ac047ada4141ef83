namespace: pghad
cluster: 15-main
node: db1-example-org
bootstrap: true
bootstrap_from: existing
existing:
  config_file: /etc/postgresql/15/main/postgresql.conf
  patroni: /etc/patroni/config.yml
dcs:
  type: etcd
  endpoints:
    - http://10.0.0.1:2379
    - http://10.0.0.2:2379
postgres:
  bin_dir: /usr/lib/postgresql/15/bin
  data_dir: /var/lib/postgresql/15/main
  socket_dir: /var/run/postgresql
  listen:
    - "*"
  connect_address: 10.0.0.11:5433
  port: 5433
  superuser: postgres
  replication:
    user: replicator
    password: rep-pass
    limit_by_hba: true
  parameters:
    logging_collector: "on"
    max_connections: "200"
    max_replication_slots: "10"
    max_wal_senders: "10"
    wal_level: replica
  hba:
    - local all all peer
    - host all all 10.0.0.0/24 md5
    - host replication all 10.0.0.0/24 md5
  slots:
    barman: physical
    cdc: logical app pgoutput
  archive:
    command: pgbackrest --stanza=main archive-push %p
api:
  listen: 10.0.0.11:8008
  advertise: 10.0.0.11:8008
  username: pghad
  password: "6f5d5f67e31e92c6da637d35a682d15b2e35be831498e2ecd001f532ec1a1eb7"
mode: sync
maximum_lag_on_failover: 1048576
strict: false
tags:
  nofailover: false
  noloadbalance: true
  free:
    rack: r1
callbacks:
  on_role_change:
    - /usr/local/bin/vip

# environment: no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /var/lib/postgresql/15/main/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# name: "DB1.example.org" was renamed to "db1-example-org", because names may contain only a-z, 0-9, - and _
# namespace: pghad keeps its records under /pghad/15-main/ instead; allow the store's user to access that prefix, and update tools that read the store, such as vip-manager or confd
# bootstrap.dcs.ttl, bootstrap.dcs.loop_wait, bootstrap.dcs.retry_timeout: pghad uses its own timing; see timing in pghad help config, and /usr/share/doc/pghad/docs/failover.md for the duration of a failover
# failsafe_mode (default): is off in Patroni, but a primary keeps accepting writes during a store outage if it can reach enough replicas
# postgresql.remove_data_directory_on_rewind_failure (default), postgresql.remove_data_directory_on_diverged_timelines (default): is off in Patroni, but pghad re-clones a node that cannot be rewound; see postgres.rejoin.then
# bootstrap.dcs.slots.barman.type: remove a slot from postgres.slots if it belongs to a Patroni member, because pghad's nodes use their own slots and it would retain WAL
# bootstrap.dcs.slots.cdc.plugin: pghad preserves a logical slot across a failover only on PostgreSQL 17 and later, if the slot has the failover option
# member_slots_ttl (default): pghad keeps the slot of an absent node until it exceeds max_slot_wal_keep_size; set postgres.member_slots_ttl to drop it earlier
# postgresql.config_dir: pghad moves the configuration into the data directory, so later edits in /etc/postgresql/15/main have no effect
# role replicator: pghad grants it the functions that pg_rewind needs, which can read the server's files, and resets its password, expiry and settings; see postgres.replication.manage_role
# pg_hba.conf: on the Unix socket, only the server's system user can log in as the superuser, and it needs no password
# role replicator: can replicate, and connect to the database postgres, only from this host and as the replication rules in postgres.hba allow, with at least scram-sha-256; add a rule there before you add a node
# postgresql.conf: could not be read, so parameters outside Patroni's configuration were not compared; run this command on the node, as root
# parameter archive_command: set backup.restore_command too, or archiving can stop after a change of the primary
# parameter cluster_name: changes from "15-main" to "db1-example-org"
# parameters: pghad changes these defaults: hot_standby_feedback from off to on, restart_after_crash from on to off, sync_replication_slots from off to on, wal_receiver_status_interval from 10s to 1s, wal_receiver_timeout from 60s to 8000ms, wal_retrieve_retry_interval from 5s to 100ms, wal_sender_timeout from 60s to 8000ms
# replication: each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them
# restapi: has no authentication, which pghad requires for requests that change something; api.username and api.password were generated, and are the same on all nodes that have the same superuser and replication passwords
# postgresql.callbacks.on_role_change: pghad passes only the roles primary and replica, never master or demoted, and kills a callback after callbacks.timeout (1m)
# postgresql.create_replica_method, postgresql.pg_clonecluster.command: pghad clones with pg_basebackup and its own options; set postgres.clone_command to use another method
# postgresql.pgpass: pghad does not update this file; it keeps its own in postgres.state_dir
# not needed (always on in pghad): bootstrap.dcs.check_timeline, bootstrap.dcs.postgresql.use_pg_rewind, bootstrap.dcs.postgresql.use_slots
# not needed (pghad connects as the superuser only over the Unix socket): postgresql.authentication.superuser.password
# not needed (pghad sets the same value): postgresql.parameters.archive_command, postgresql.parameters.archive_mode, postgresql.parameters.unix_socket_directories
# not needed (the watchdog is off or its device does not exist): watchdog.mode
# not needed (used only to create a cluster): bootstrap.method, bootstrap.pg_createcluster.command
# not needed (specific to Patroni's own operation): postgresql.use_unix_socket
