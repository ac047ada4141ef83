namespace: pghad
cluster: catalog
node: cat01
bootstrap: true
bootstrap_from: existing
existing:
  patroni: /etc/patroni/config.yml
dcs:
  type: consul
  endpoints:
    - https://127.0.0.1:8501
  register_service: true
  password: secret-token
  tls:
    ca_file: /etc/consul/ca.pem
    cert_file: /etc/consul/client.pem
    key_file: /etc/consul/client.key
postgres:
  data_dir: /var/lib/postgresql/16/main
  listen:
    - 0.0.0.0
  port: 5432
  replication:
    user: standby
    password: secret-standby
    limit_by_hba: true
  parameters:
    max_replication_slots: "10"
    max_wal_senders: "10"
    wal_level: replica
api:
  listen: 198.51.100.5:8008
  username: admin
  password: secret-api
mode: async
tags:
  nofailover: true
  nosync: true

# environment: no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /var/lib/postgresql/16/main/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# namespace (default): pghad keeps its records under /pghad/catalog/ instead; allow the store's user to access that prefix, and update tools that read the store, such as vip-manager or confd
# consul.register_service: pghad tags the service primary or replica, and not master; update DNS names that use master
# consul.verify: is off in Patroni, but pghad always verifies the store's certificate
# bootstrap.dcs.synchronous_mode: is off, so mode is set to async, in which a failover may lose commits; use mode: quorum to prevent that
# ttl (default): pghad uses its own timing; see timing in pghad help config, and /usr/share/doc/pghad/docs/failover.md for the duration of a failover
# failsafe_mode (default): is off in Patroni, but a primary keeps accepting writes during a store outage if it can reach enough replicas
# check_timeline (default): is off in Patroni, but elections always compare timelines
# postgresql.use_pg_rewind (default): is off in Patroni, but pghad always rewinds a former primary, which discards the WAL that no other node received
# postgresql.remove_data_directory_on_rewind_failure (default), postgresql.remove_data_directory_on_diverged_timelines (default): is off in Patroni, but pghad re-clones a node that cannot be rewound; see postgres.rejoin.then
# member_slots_ttl (default): pghad keeps the slot of an absent node until it exceeds max_slot_wal_keep_size; set postgres.member_slots_ttl to drop it earlier
# role standby: pghad grants it the functions that pg_rewind needs, which can read the server's files, and resets its password, expiry and settings; see postgres.replication.manage_role
# postgresql.pg_hba: the server's pg_hba.conf could not be read (open /var/lib/postgresql/16/main/pg_hba.conf: no such file or directory); copy its rules to postgres.hba, or clients and replicas will be rejected
# pg_hba.conf: on the Unix socket, only the server's system user can log in as the superuser, and it needs no password
# role standby: can replicate, and connect to the database postgres, only from this host and as the replication rules in postgres.hba allow, with at least scram-sha-256; add a rule there before you add a node
# bootstrap.dcs.postgresql.parameters.max_connections: was not converted, because Patroni ignores this value
# postgresql.conf: could not be read, so parameters outside Patroni's configuration were not compared; run this command on the node, as root
# bootstrap.dcs.postgresql.parameters.archive_command: is no longer run
# parameter cluster_name: changes from "catalog" to "cat01"
# bootstrap.dcs.postgresql.parameters.fsync: changes from "off" to "on"; must be on: a crash would lose acknowledged commits
# parameter unix_socket_directories: changes from the default directory to a private directory; set postgres.socket_dir to the directory that local clients use
# parameters: pghad changes these defaults: restart_after_crash from on to off, wal_receiver_status_interval from 10s to 1s, wal_receiver_timeout from 60s to 8000ms, wal_retrieve_retry_interval from 5s to 100ms, wal_sender_timeout from 60s to 8000ms
# replication: each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them
# tags.nofailover: was converted to true, because Patroni treats any value other than an unquoted false as true
# tags.sync_priority: pghad also does not elect a node with tags.nosync
# consul.dc, consul.service_tags: was not converted, because pghad has no equivalent or the value is invalid
# not needed (synchronous mode is off): bootstrap.dcs.synchronous_mode_strict
# not needed (pghad sets the same value): bootstrap.dcs.postgresql.parameters.archive_mode
# not needed (the watchdog is off or its device does not exist): watchdog.mode
# not needed (used only to create a cluster): bootstrap.pg_hba
