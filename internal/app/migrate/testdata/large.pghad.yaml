namespace: pghad
cluster: ledger
node: ledger-2
bootstrap: true
bootstrap_from: existing
backup:
  restore_command: cp /wal/%f %p
existing:
  patroni: /etc/patroni/config.yml
dcs:
  type: etcd
  endpoints:
    - https://kv1.example.org:2379
    - https://kv2.example.org:2379
    - "https://[2001:db8::3]:2479"
  username: ledger
  password: "secret #1: store"
  tls:
    ca_file: /etc/ledger/ca.pem
    cert_file: /etc/ledger/host.pem
    key_file: /etc/ledger/host.key
postgres:
  bin_dir: /usr/pgsql-17/bin
  data_dir: /srv/ledger/data
  socket_dir: /run/postgresql
  listen:
    - 192.0.2.12
    - 127.0.0.1
    - "::1"
  connect_address: ledger-2.example.org:6433
  port: 5433
  superuser: dba
  replication:
    user: streamer
    password: secret-0123
    limit_by_hba: true
    sslmode: verify-full
    sslrootcert: /etc/ledger/ca.pem
    sslcert: /etc/ledger/host.pem
    sslkey: /etc/ledger/host.key
  parameters:
    archive_timeout: 2min
    auto_explain.log_min_duration: 2s
    autovacuum_freeze_max_age: "800000000"
    autovacuum_max_workers: "5"
    autovacuum_vacuum_scale_factor: "0.02"
    bgwriter_delay: 40ms
    bgwriter_lru_maxpages: "600"
    checkpoint_completion_target: "0.85"
    checkpoint_timeout: 20min
    cron.database_name: ledger
    datestyle: iso, dmy
    default_statistics_target: "300"
    default_tablespace: ""
    effective_cache_size: 18GB
    effective_io_concurrency: "150"
    hash_mem_multiplier: "3.0"
    hot_standby_feedback: "on"
    huge_pages: try
    idle_in_transaction_session_timeout: 15min
    jit: "off"
    lc_messages: en_US.UTF-8
    ledger.greeting: "it's \"here\": {a, b} # blåbær"
    log_destination: csvlog
    log_directory: /var/log/postgresql
    log_file_mode: "0640"
    log_filename: ledger-%a.log
    log_line_prefix: "%m [%p] %q%u@%d "
    log_lock_waits: "on"
    log_min_duration_statement: "250"
    log_temp_files: "-1"
    logging_collector: "on"
    maintenance_work_mem: 1536MB
    max_connections: "700"
    max_locks_per_transaction: "256"
    max_prepared_transactions: "20"
    max_replication_slots: "24"
    max_standby_streaming_delay: 90s
    max_wal_senders: "24"
    max_wal_size: 24GB
    max_worker_processes: "28"
    min_wal_size: 3GB
    password_encryption: scram-sha-256
    pg_stat_statements.max: "8000"
    pg_stat_statements.track_utility: "off"
    pgaudit.log: ddl, role
    random_page_cost: "1.25"
    recovery_min_apply_delay: 10min
    search_path: '"$user", public'
    shared_buffers: 6GB
    shared_preload_libraries: pg_stat_statements, auto_explain, pgaudit, pg_cron
    ssl: "on"
    ssl_ca_file: /etc/ledger/ca.pem
    ssl_cert_file: /etc/ledger/host.pem
    ssl_key_file: /etc/ledger/host.key
    ssl_min_protocol_version: TLSv1.3
    superuser_reserved_connections: "7"
    temp_file_limit: 40GB
    timezone: Europe/Oslo
    track_commit_timestamp: "on"
    wal_compression: lz4
    wal_keep_size: 1536MB
    wal_level: logical
    wal_receiver_timeout: 45s
    wal_sender_timeout: 5s
    work_mem: 48MB
  hba:
    - local all dba peer map=operators
    - hostssl replication streamer 192.0.2.0/28 scram-sha-256
    - hostssl replication barman 192.0.2.40/32 cert
    - 'hostssl "sales  2024",ledger +staff all ldap ldapserver=ldap.example.org ldapbindpasswd="secret  #ldap"'
    - "hostssl all @/srv/ledger/data/auditors 192.0.2.64 255.255.255.192 scram-sha-256"
    - host all all all reject
  ident:
    - operators alice postgres
    - 'certs /^(.*)@example\.org$ \1'
  member_slots_ttl: 7200s
  slots:
    events: logical ledger pgoutput
    reports: physical
    wal_archiver: physical
  archive:
    command: 'test ! -f /wal/%f && cp "%p" /wal/%f'
guard:
  watchdog: /dev/watchdog1
api:
  listen: 0.0.0.0:8009
  advertise: 192.0.2.12:8009
  tls:
    cert_file: /etc/ledger/host.pem
    key_file: /etc/ledger/host.key
    ca_file: /etc/ledger/ca.pem
  allow_changes:
    - 127.0.0.1
  username: operator
  password: secret-api
mode: sync
maximum_lag_on_failover: 16777216
strict: true
tags:
  failover_priority: 3
  noloadbalance: false
  clonefrom: true
  replicatefrom: ledger-3
  free:
    release: "2.1"
    zone: north-b
callbacks:
  on_start:
    - /usr/local/bin/notify
  on_role_change:
    - /usr/local/bin/notify
    - "--subject"
    - role change
log:
  level: warn
  format: json

# environment: no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables
# postgresql.parameters.max_connections: was not converted, because Patroni ignores it outside the dynamic configuration
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /srv/ledger/data/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# namespace: pghad keeps its records under /pghad/ledger/ instead; allow the store's user to access that prefix, and update tools that read the store, such as vip-manager or confd
# bootstrap.dcs.synchronous_node_count: commits wait for one standby instead of 2; with mode: quorum, that number grows with the number of nodes
# bootstrap.dcs.maximum_lag_on_failover: was converted to bytes, although Patroni ignores a value with a unit and uses 1048576
# bootstrap.dcs.ttl, bootstrap.dcs.loop_wait, bootstrap.dcs.retry_timeout: pghad uses its own timing; see timing in pghad help config, and /usr/share/doc/pghad/docs/failover.md for the duration of a failover
# check_timeline (default): is off in Patroni, but elections always compare timelines
# postgresql.remove_data_directory_on_diverged_timelines (default): is off in Patroni, but pghad re-clones a node that cannot be rewound; see postgres.rejoin.then
# bootstrap.dcs.slots.events.plugin: pghad preserves a logical slot across a failover only on PostgreSQL 17 and later, if the slot has the failover option
# bootstrap.dcs.slots.reports.type, slots.wal_archiver.type (default): remove a slot from postgres.slots if it belongs to a Patroni member, because pghad's nodes use their own slots and it would retain WAL
# role streamer: pghad grants it the functions that pg_rewind needs, which can read the server's files, and resets its password, expiry and settings; see postgres.replication.manage_role
# postgres.hba: refers to other files; keep those files on every node
# pg_hba.conf: on the Unix socket, only the server's system user can log in as the superuser, and it needs no password
# role streamer: can replicate, and connect to the database postgres, only from this host and as the replication rules in postgres.hba allow, with at least scram-sha-256; add a rule there before you add a node
# postgresql.recovery_conf.recovery_min_apply_delay: set tags.nosync: true on a delayed replica, so that commits and elections do not wait for it
# postgresql.recovery_conf.restore_command: replicas stream, and use this command only for WAL that the primary no longer has; pghad restore uses it too
# postgresql.conf: could not be read, so parameters outside Patroni's configuration were not compared; run this command on the node, as root
# bootstrap.dcs.postgresql.parameters.archive_mode: changes from "always" to "on"
# parameter cluster_name: changes from "ledger" to "ledger-2"
# bootstrap.dcs.postgresql.parameters.lc_messages: changes from "en_US.UTF-8" to "C"
# bootstrap.dcs.postgresql.parameters.restart_after_crash: changes from "on" to "off"
# bootstrap.dcs.postgresql.parameters.synchronous_commit: changes from "remote_write" to "on"; commits must be durable on standbys before they are acknowledged; use on or remote_apply, and lower it only in individual sessions
# bootstrap.dcs.postgresql.parameters.synchronous_standby_names: pghad manages this parameter
# postgresql.parameters.unix_socket_directories: changes from /run/postgresql, /tmp to /run/postgresql; set postgres.socket_dir to the directory that local clients use
# bootstrap.dcs.postgresql.parameters.wal_receiver_status_interval: changes from "5s" to "1s"
# bootstrap.dcs.postgresql.parameters.wal_receiver_timeout: changes from "45s" to "8000ms"
# parameters: pghad changes these defaults: sync_replication_slots from off to on, wal_retrieve_retry_interval from 5s to 100ms
# replication: each replica's slot is named pghad_NODE, and its application_name is NODE.INCARNATION; update monitoring that depends on them
# restapi.verify_client, restapi.allowlist, restapi.allowlist_include_members: pghad cannot require a client certificate only for requests that change something, so it accepts those only from the nodes, with the API password; add other hosts to api.allow_changes
# tags.replicatefrom: "Ledger.3" was renamed to "ledger-3", because names may contain only a-z, 0-9, - and _
# tags.replicatefrom: pghad never elects a cascading replica
# tags.sync_priority: was not converted, because pghad does not rank synchronous standbys
# postgresql.callbacks.on_start, postgresql.callbacks.on_role_change: pghad passes only the roles primary and replica, never master or demoted, and kills a callback after callbacks.timeout (1m)
# watchdog.mode, watchdog.safety_margin: pghad requires the device, and its timeout is guard.watchdog_timeout (5s)
# bootstrap.dcs.primary_start_timeout, bootstrap.dcs.primary_stop_timeout: pghad restarts a failed primary in place or replaces it, and stops a primary when its lease expires
# postgresql.create_replica_methods, postgresql.fetch_backup.command, postgresql.fetch_backup.keep_data, postgresql.fetch_backup.no_params, postgresql.basebackup: pghad clones with pg_basebackup and its own options; set postgres.clone_command to use another method
# postgresql.pre_promote: pghad does not run this hook
# postgresql.pgpass: pghad does not update this file; it keeps its own in postgres.state_dir
# log.dir, log.file_num, log.format, log.loggers."patroni.api": pghad writes its log to standard error, in its own format
# postgresql.authentication.replication.channel_binding, postgresql.authentication.replication.sslcrl, postgresql.bin_name.pg_ctl, postgresql.callbacks.on_crash, postgresql.proxy_address, postgresql.recovery_conf.recovery_target_timeline, restapi.ciphers, restapi.http_extra_headers.X-Frame-Options, tags.nostream, bootstrap.dcs.maximum_lag_on_syncnode, bootstrap.dcs.owner_team, bootstrap.dcs.slots.reports.cluster_type: was not converted, because pghad has no equivalent or the value is invalid
# not needed (overridden by a setting with higher precedence): bootstrap.dcs.postgresql.parameters.work_mem, bootstrap.dcs.postgresql.pg_hba
# not needed (always on in pghad): bootstrap.dcs.failsafe_mode, bootstrap.dcs.postgresql.use_pg_rewind, bootstrap.dcs.postgresql.remove_data_directory_on_rewind_failure, bootstrap.dcs.postgresql.use_slots
# not needed (the configuration is in the data directory): postgresql.config_dir
# not needed (pghad connects as the superuser only over the Unix socket): postgresql.authentication.superuser.password, postgresql.authentication.superuser.sslmode, postgresql.authentication.superuser.sslrootcert
# not needed (pghad rewinds with the replication role): postgresql.authentication.rewind.password, postgresql.authentication.rewind.username
# not needed (pghad sets the same value): bootstrap.dcs.postgresql.parameters.archive_command, bootstrap.dcs.postgresql.parameters.hot_standby, bootstrap.dcs.postgresql.parameters.wal_log_hints
# not needed (pghad's commands use the api keys): ctl.cacert, ctl.certfile, ctl.insecure, ctl.keyfile
# not needed (used only to create a cluster): bootstrap.initdb, bootstrap.method, bootstrap.post_init
# not needed (specific to Patroni's own operation): thread_pool_size, restapi.request_queue_size, postgresql.use_unix_socket, postgresql.pg_ctl_timeout
# not needed (pghad never drops slots that it did not create): bootstrap.dcs.ignore_slots
