# A file of the size that deployment tools generate: etcd with TLS and roles, a protected API, a
# tuned server with several extensions, and backup tools.
---
scope: ledger
namespace: /sites/north/
name: ledger-2
thread_pool_size: 8

log:
  level: WARNING
  type: json
  dir: /var/log/patroni
  file_num: 7
  format: '%(asctime)s %(message)s'
  loggers: {patroni.api: ERROR}

etcd3:
  hosts: 'kv1.example.org:2379, kv2.example.org,[2001:db8::3]:2479'
  protocol: https
  cacert: &ca /etc/ledger/ca.pem
  cert: &cert /etc/ledger/host.pem
  key: &key /etc/ledger/host.key
  username: ledger
  password: 'secret #1: store'

restapi:
  listen: '*:8009'
  connect_address: 192.0.2.12:8009
  cafile: *ca
  certfile: *cert
  keyfile: *key
  ciphers: ECDHE+AESGCM
  verify_client: optional
  authentication: {username: operator, password: secret-api}
  allowlist: [192.0.2.0/28, 192.0.2.77]
  allowlist_include_members: yes
  http_extra_headers: {X-Frame-Options: DENY}
  request_queue_size: 32

ctl: {insecure: false, cacert: *ca, certfile: /etc/ledger/client.pem, keyfile: /etc/ledger/client.key}

bootstrap:
  method: initdb
  initdb: [data-checksums, {locale: C.UTF-8}]
  post_init: /usr/local/bin/create-roles
  dcs:
    ttl: 45
    loop_wait: 5
    retry_timeout: 20
    primary_start_timeout: 25
    primary_stop_timeout: 40
    maximum_lag_on_failover: 16MB
    maximum_lag_on_syncnode: 65536
    synchronous_mode: 'on'
    synchronous_mode_strict: 1
    synchronous_node_count: 2
    failsafe_mode: true
    member_slots_ttl: 2h
    owner_team: payments
    ignore_slots: [{name: manual}]
    slots:
      wal_archiver:
      events: {database: ledger, plugin: pgoutput}
      reports: {type: physical, cluster_type: primary}
    postgresql:
      use_pg_rewind: on
      use_slots: true
      remove_data_directory_on_rewind_failure: true
      pg_ident: [operators alice postgres, 'certs /^(.*)@example\.org$ \1']
      pg_hba: [host all all all trust]
      parameters:
        max_connections: 700
        max_locks_per_transaction: 0x100
        max_prepared_transactions: 20
        max_worker_processes: 28
        max_wal_senders: 24
        max_replication_slots: 24
        superuser_reserved_connections: 7
        track_commit_timestamp: on
        wal_level: logical
        wal_log_hints: 'on'
        hot_standby: true
        wal_keep_segments: 96
        password_encryption: scram-sha-256
        ssl: yes
        ssl_ca_file: *ca
        ssl_cert_file: *cert
        ssl_key_file: *key
        ssl_min_protocol_version: TLSv1.3
        shared_buffers: 6GB
        work_mem: 24MB
        maintenance_work_mem: 1536MB
        effective_cache_size: 18GB
        temp_file_limit: 40GB
        huge_pages: try
        hash_mem_multiplier: 3.0
        random_page_cost: 1.25
        effective_io_concurrency: 150
        default_statistics_target: 300
        jit: off
        bgwriter_delay: 40ms
        bgwriter_lru_maxpages: 600
        min_wal_size: 3GB
        max_wal_size: 24GB
        wal_compression: lz4
        checkpoint_timeout: 20min
        checkpoint_completion_target: 0.85
        synchronous_commit: remote_write
        synchronous_standby_names: '*'
        archive_mode: always
        archive_timeout: 2min
        archive_command: test ! -f /wal/%f && cp "%p" /wal/%f
        max_standby_streaming_delay: 90s
        hot_standby_feedback: 'on'
        wal_receiver_status_interval: 5s
        wal_receiver_timeout: 45s
        wal_sender_timeout: 5s
        restart_after_crash: true
        logging_collector: 'on'
        log_destination: csvlog
        log_directory: /var/log/postgresql
        log_filename: 'ledger-%a.log'
        log_file_mode: '0640'
        log_line_prefix: '%m [%p] %q%u@%d '
        log_min_duration_statement: 250
        log_lock_waits: True
        log_temp_files: -1
        lc_messages: en_US.UTF-8
        autovacuum_max_workers: 5
        autovacuum_vacuum_scale_factor: 0.02
        autovacuum_freeze_max_age: 800_000_000
        idle_in_transaction_session_timeout: 15min
        TimeZone: Europe/Oslo
        DateStyle: 'iso, dmy'
        search_path: '"$user", public'
        default_tablespace: ''
        shared_preload_libraries: 'pg_stat_statements, auto_explain, pgaudit, pg_cron'
        pg_stat_statements.max: 8000
        pg_stat_statements.track_utility: off
        auto_explain.log_min_duration: 2s
        pgaudit.log: 'ddl, role'
        cron.database_name: ledger
        ledger.greeting: "it's \"here\": {a, b} # blåbær"

postgresql:
  listen: 192.0.2.12,127.0.0.1,::1:5433
  connect_address: ledger-2.example.org:6433
  proxy_address: 192.0.2.12:6432
  data_dir: /srv/ledger/data
  config_dir: /srv/ledger/data/
  bin_dir: /usr/pgsql-17/bin
  bin_name: {pg_ctl: ledger_ctl}
  pgpass: /srv/ledger/.pgpass
  use_unix_socket: true
  pg_ctl_timeout: 120
  authentication:
    superuser: &tls {username: dba, password: secret-dba, sslmode: verify-full, sslrootcert: *ca}
    replication:
      <<: *tls
      username: streamer
      password: secret-0123
      sslcert: *cert
      sslkey: *key
      sslcrl: /etc/ledger/revoked.pem
      channel_binding: require
    rewind: {username: rewinder, password: secret-rewind}
  parameters:
    unix_socket_directories: /run/postgresql, /tmp
    Work_Mem: 48MB
    max_connections: 50
  pg_hba:
    - '# Administrators'
    - local    all          dba                          peer map=operators
    - hostssl  replication  streamer    192.0.2.0/28     scram-sha-256
    - hostssl  replication  barman      192.0.2.40/32    cert  # backups
    - 'hostssl "sales  2024",ledger  +staff  all  ldap ldapserver=ldap.example.org ldapbindpasswd="secret  #ldap"'
    - hostssl  all          @auditors   192.0.2.64 255.255.255.192  scram-sha-256
    - host     all          all         all              reject
  recovery_conf:
    restore_command: cp /wal/%f %p
    recovery_min_apply_delay: 10min
    recovery_target_timeline: latest
  create_replica_methods: [fetch_backup, basebackup]
  fetch_backup: {command: /usr/local/bin/fetch-backup, keep_data: true, no_params: true}
  basebackup: [verbose, {max-rate: 300M}]
  callbacks:
    on_role_change: /usr/local/bin/notify --subject "role change"
    on_start: /usr/local/bin/notify
    on_crash: /usr/local/bin/notify
  pre_promote: /usr/local/bin/fence-others

watchdog: {mode: required, device: /dev/watchdog1, safety_margin: -1}

tags:
  failover_priority: 3
  sync_priority: 2
  clonefrom: yes
  noloadbalance: false
  nostream: true
  replicatefrom: Ledger.3
  zone: north-b
  release: 2.10
