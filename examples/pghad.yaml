# Sample configuration for one pghad node.
#
# Commented-out keys show the default or an example. An environment variable overrides each key; for
# example, PGHAD_POSTGRES_DATA_DIR overrides postgres.data_dir. Durations require a unit, and
# unknown keys are errors. Run "pghad help config" for a description of every key.
#
# "pghad init" generates a shorter file for each node, along with passwords and certificates. For a
# manual setup, create the password files once and copy them to all nodes:
#
#   install -d /etc/pghad
#   openssl rand -hex 16 | install -m 600 -o postgres /dev/stdin /etc/pghad/replication-password
#   openssl rand -hex 16 | install -m 600 -o postgres /dev/stdin /etc/pghad/api-password

# The names of the cluster and of this node. Names may contain a-z, 0-9, - and _.
cluster: orders
node: orders-1
#namespace: service          # keys in the store then start with /service/orders/

# Allows this node to create the cluster if it does not exist in the store. Set it on one node only;
# the others clone that node. The initial data can be empty (initdb), a backup recovered to a point
# in time (backup), or the data of a standalone server (existing), which you must first stop and
# disable.
bootstrap: true
#single_node: false           # true lets the new cluster serve before a replica has joined
#initdb:
  #locale: C.UTF-8
  #encoding: UTF8
  #data_checksums: true
#bootstrap_from: backup       # initdb, backup or existing
#backup:
  #command: [/usr/bin/pgbackrest, --stanza=orders, "--pg1-path={dir}", --type=none, restore]
  #restore_command: /usr/bin/pgbackrest --stanza=orders archive-get %f "%p"
  #target: time               # time, lsn, name, xid or immediate
  #value: "2026-03-01 12:00:00+00"
  #exclusive: false
  #timeline: latest
#existing:
  #config_file: /etc/postgresql/15/main/postgresql.conf
  #patroni: /etc/patroni/config.yml   # migrates from a paused Patroni; see docs/migration.md

# The store and the API control the cluster, so both need a login and TLS unless they are on
# loopback. If only trusted hosts can reach them, you can do without:
#trusted_network: true

# The store, which must already be running. See pghad-zookeeper.yaml for ZooKeeper and
# pghad-embedded.yaml for the embedded etcd. Start every etcd member with
# --auto-compaction-mode=periodic --auto-compaction-retention=1h. Otherwise etcd keeps all revisions
# and rejects writes at 2 GiB.
dcs:
  #type: etcd
  endpoints: [https://10.0.0.1:2379, https://10.0.0.2:2379, https://10.0.0.3:2379]
  #username: pghad
  #password_file: /etc/pghad/dcs-password
  tls:                        # start etcd with --client-cert-auth, or enable its authentication
    ca_file: /etc/pghad/dcs-ca.pem
    cert_file: /etc/pghad/dcs.pem
    key_file: /etc/pghad/dcs.key
    #server_name: etcd.example.com

postgres:
  data_dir: /var/lib/postgresql/orders
  #state_dir: /var/lib/postgresql/orders.pghad
  #bin_dir: /usr/lib/postgresql/15/bin
  #socket_dir: /var/lib/postgresql/orders.pghad/socket
  #extra_socket_dirs: [/tmp]
  #listen: [10.0.0.11, localhost]  # or '*'; the default is connect_address
  #connect_address: 10.0.0.11 # advertised to other nodes and clients
  #port: 5432
  #os_user: postgres
  #superuser: postgres
  #database: postgres
  #log: /var/lib/postgresql/orders.pghad/postgresql.log

  # The role for replication and cloning. It must be the same on all nodes.
  replication:
    #user: replicator
    #manage_role: true # if false, you maintain the role and pghad only reports problems
    #limit_by_hba: false      # true admits the role only from the addresses of the replication rules in hba
    password_file: /etc/pghad/replication-password
    #sslmode: verify-full      # default: prefer; requires the ssl parameters below
    #sslrootcert: /etc/pghad/nodes-ca.pem
    #sslcert: /etc/pghad/node.pem   # also makes this node require client certificates
    #sslkey: /etc/pghad/node.key

  #defaults: {effective_cache_size: 3GB}  # for this host only; every other source takes precedence

  # PostgreSQL parameters, as in postgresql.conf.
  parameters:
    shared_buffers: 256MB
    max_connections: 200

  # pg_hba.conf entries for your clients. If there are none, only pghad can connect.
  hba:
    - host all all 10.0.0.0/24 scram-sha-256
  #ident: [example operator orders]  # pg_ident.conf entries

  # Only the primary archives WAL, and only while it holds a write lease. The command must succeed
  # if the archive already contains an identical file.
  #archive:
    #command: /usr/bin/pgbackrest --stanza=orders archive-push "%p"
    #resend: 1073741824       # bytes of WAL from before a promotion to archive again

  # The command that clones another node. The default is pg_basebackup.
  #clone_command: [/usr/bin/pgbackrest, --stanza=orders, "--pg1-path={dir}", --type=standby, restore]
  #rejoin:                    # limits failed rewinds and clones
    #attempts: 10
    #within: 1h
    #then: clone              # clone, alert or hold

  #monitor_user: monitor      # non-superuser role for status queries
  #self_check_timeout: 2s     # timeout for the test write on the primary
  #protect_commits: true      # keeps a canceled commit waiting until it is replicated
  #warm_replicas: false       # true makes the replicas load the primary's buffers
  #analyze_after_promotion: true # false leaves the statistics of a new primary to autovacuum
  #restart_after_update: true # false leaves the restart after a package update to you
  #member_slots_ttl: 168h     # by default, the slot of a departed node is kept indefinitely
  #slots:                     # permanent replication slots
    #barman: physical
    #cdc: logical app pgoutput

# The REST API, which also carries requests between nodes. During a store outage, these requests
# keep the primary writable. All nodes must use the same user name and password, or certificates
# from the same CA. The files are reloaded when they change.
api:
  #listen: 10.0.0.11:8008     # default: port 8008 on postgres.connect_address
  #advertise: 10.0.0.11:8008  # the address that other nodes use, if it differs
  username: pghad
  password_file: /etc/pghad/api-password
  #protect_state: true # also require the password for GET /cluster and /metrics
  tls:
    cert_file: /etc/pghad/node.pem
    key_file: /etc/pghad/node.key
    ca_file: /etc/pghad/nodes-ca.pem
    #client_certificates: true
  #allow: [10.0.0.0/24]       # must include all nodes and load balancers
  #allow_changes: [10.0.0.5]  # only these hosts and the nodes can change something

# Intervals and timeouts. margin + 2 × renew must be less than ttl.
#timing:
  #ttl: 10s                   # a lock expires after this time unless it is renewed
  #renew: 3s
  #margin: 2s                 # reserved for stopping PostgreSQL before the lock expires
  #observe: 1s
  #request: 2s
  #removal_delay: 5s
  #election_timeout: 10s
  #silence: 1s                # an unreachable primary is replaced after this time
  #hang: 2s                   # a primary whose disk or server hangs is replaced after this time

# In quorum and sync mode, commits wait for standbys. In async mode they do not, and a failover can
# lose the most recent ones. See docs/guarantees.md.
#mode: quorum
#strict: true                 # block commits while no standby is available
#maximum_lag_on_failover: 1048576  # in bytes; async mode only
#failover: automatic          # with manual, only pghad failover replaces a failed primary
#minimum_failover_interval: 1m     # between automatic failovers; no minimum by default
#drain_timeout: 3s            # wait for open transactions before a planned stop

# A standby cluster replicates from another cluster until you run pghad promote-cluster. Set
# bootstrap_from: standby on the node that creates it.
#standby_cluster:
  #name: orders-west          # only for a second site; pghad site sets it
  #hosts: [10.0.0.11, 10.0.0.12, 10.0.0.13]
  #slot: site_b               # the source cluster needs postgres.slots: {site_b: physical}

# The guard is a small process that stops the primary if the lease expires while pghad is
# dead or frozen.
#guard:
  #use: auto                  # auto, always or never; auto uses the guard wherever it is supported
  #program: /usr/local/bin/pghad-guard
  #watchdog: /dev/watchdog    # resets the host if it freezes
  #watchdog_timeout: 5s

# What to do with PostgreSQL when pghad stops.
#on_exit: hand-over           # hand-over, stop, or keep (leave it running under the guard)

#tags:
  #nofailover: false
  #nosync: false              # if true, commits never wait for this node
  #failover_priority: 1       # breaks ties in elections; 0 prevents promotion
  #noloadbalance: false       # if true, health checks for reads fail on this node
  #nowarm: false              # if true, this node loads the primary's buffers only before a switchover
  #clonefrom: false           # if true, other nodes may clone this one
  #replicatefrom: b           # stream from node b; a cascading replica is never promoted
  #free: {rack: r12}          # custom tags

# Commands to run when the state of PostgreSQL changes. As in Patroni, each one receives the action
# (such as on_start), the role (primary or replica) and the cluster name as its last arguments.
# pghad does not wait for them.
#callbacks:
  #on_start: /usr/local/bin/floating-ip
  #on_stop: /usr/local/bin/floating-ip
  #on_restart: /usr/local/bin/floating-ip
  #on_reload: [/usr/local/bin/notify, --quiet]
  #on_role_change: /usr/local/bin/floating-ip
  #timeout: 1m
#pooler:                      # both commands are retried until they succeed
  #open: systemctl start pgbouncer    # runs on the primary once it accepts clients
  #close: systemctl stop pgbouncer    # runs on all other nodes

#log:
  #level: info                # debug, info, warn or error
  #format: text               # or json
