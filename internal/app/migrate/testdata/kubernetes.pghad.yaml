namespace: pghad
cluster: carts
node: carts-0
bootstrap: true
bootstrap_from: existing
existing:
  patroni: /etc/patroni/config.yml
dcs:
  type: kubernetes
postgres:
  data_dir: /pgdata/data
  listen:
    - "*"
  connect_address: 203.0.113.7:5432
  port: 5432
  replication:
    user: standby
    password: secret-standby
    limit_by_hba: true
  parameters:
    max_replication_slots: "10"
    max_wal_senders: "10"
  hba:
    - local all all peer
    - host replication standby all scram-sha-256
api:
  listen: 0.0.0.0:8008
  advertise: 203.0.113.7:8008
  username: pghad
  password: "03b0e4318bc7c5b30875a98c2416c44aa7a460a725ae5b4ba8d4abee04a53bca"
mode: quorum
maximum_lag_on_failover: 1

# environment: no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /pgdata/data/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# namespace (default): pghad keeps its records under /pghad/carts/ instead; allow the store's user to access that prefix, and update tools that read the store, such as vip-manager or confd
# kubernetes: pghad uses the pod's service account and namespace unless you set dcs.kubeconfig, needs its own RBAC rules, and sets the label role to primary or replica; it does not manage Endpoints, so update your Services as in examples/kubernetes
# synchronous_node_count (default): pghad derives the number of standbys that a commit waits for from the number of nodes; see /usr/share/doc/pghad/docs/topologies.md
# synchronous_mode_strict (default): is not set or is invalid, so pghad's default applies: commits wait while no replica is running; set strict: false to keep Patroni's behavior, in which such commits have only one copy
# bootstrap.dcs.maximum_lag_on_failover: was raised to 1, which is the lowest limit that pghad accepts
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
# parameter cluster_name: changes from "carts" to "carts-0"
# parameter unix_socket_directories: changes from the default directory to a private directory; set postgres.socket_dir to the directory that local clients use
# parameters: pghad changes these defaults: restart_after_crash from on to off, wal_receiver_status_interval from 10s to 1s, wal_receiver_timeout from 60s to 8000ms, wal_retrieve_retry_interval from 5s to 100ms, wal_sender_timeout from 60s to 8000ms
# replication: each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them
# restapi: has no authentication, which pghad requires for requests that change something; api.username and api.password were generated, and are the same on all nodes that have the same superuser and replication passwords
# kubernetes.labels.application, kubernetes.namespace, kubernetes.ports, kubernetes.role_label, kubernetes.use_endpoints: was not converted, because pghad has no equivalent or the value is invalid
# not needed (pghad connects as the superuser only over the Unix socket): postgresql.authentication.superuser.password
