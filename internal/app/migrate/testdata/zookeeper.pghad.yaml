namespace: pghad
cluster: mail
node: mx1
bootstrap: true
bootstrap_from: existing
existing:
  patroni: /etc/patroni/config.yml
dcs:
  type: zookeeper
  endpoints:
    - zk1:2281
    - zk2:2281
  chroot: /databases
  username: mail
  password: secret-zk
  tls:
    ca_file: /etc/zk/ca.pem
postgres:
  data_dir: /mail/data
  listen:
    - "::"
  port: 5432
  replication:
    user: standby
    password: secret-standby
    limit_by_hba: true
  parameters:
    max_replication_slots: "10"
    max_wal_senders: "10"
  hba:
    - host all all all scram-sha-256
api:
  listen: "[::]:8008"
  tls:
    cert_file: /etc/mail/api.pem
    key_file: /etc/mail/api.pem
    ca_file: /etc/mail/ca.pem
    client_certificates: true

# environment: no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /mail/data/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# namespace (default): pghad keeps its records under /pghad/mail/ instead; allow the store's user to access that prefix, and update tools that read the store, such as vip-manager or confd
# zookeeper.set_acls."digest:mail": set dcs.acl to restrict access to pghad's znodes
# synchronous_mode (default): is not set or is invalid, so pghad's default applies: every commit waits for a replica, even if none is running; set mode: async to keep Patroni's behavior, in which a failover may lose commits
# ttl (default): pghad uses its own timing; see timing in pghad help config, and /usr/share/doc/pghad/docs/failover.md for the duration of a failover
# failsafe_mode (default): is off in Patroni, but a primary keeps accepting writes during a store outage if it can reach enough replicas
# check_timeline (default): is off in Patroni, but elections always compare timelines
# postgresql.use_pg_rewind (default): is off in Patroni, but pghad always rewinds a former primary, which discards the WAL that no other node received
# postgresql.remove_data_directory_on_rewind_failure (default), postgresql.remove_data_directory_on_diverged_timelines (default): is off in Patroni, but pghad re-clones a node that cannot be rewound; see postgres.rejoin.then
# member_slots_ttl (default): pghad keeps the slot of an absent node until it exceeds max_slot_wal_keep_size; set postgres.member_slots_ttl to drop it earlier
# role standby: pghad grants it the functions that pg_rewind needs, which can read the server's files, and resets its password, expiry and settings; see postgres.replication.manage_role
# pg_hba.conf: on the Unix socket, only the server's system user can log in as the superuser, and it needs no password
# role standby: can replicate, and connect to the database postgres, only from this host and as the replication rules in postgres.hba allow, with at least scram-sha-256; add a rule there before you add a node
# postgresql.conf: could not be read, so parameters outside Patroni's configuration were not compared; run this command on the node, as root
# parameter cluster_name: changes from "mail" to "mx1"
# parameter unix_socket_directories: changes from the default directory to a private directory; set postgres.socket_dir to the directory that local clients use
# parameters: pghad changes these defaults: restart_after_crash from on to off, wal_receiver_status_interval from 10s to 1s, wal_receiver_timeout from 60s to 8000ms, wal_retrieve_retry_interval from 5s to 100ms, wal_sender_timeout from 60s to 8000ms
# replication: each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them
