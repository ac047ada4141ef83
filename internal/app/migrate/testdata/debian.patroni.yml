# As pg_createconfig_patroni of Debian writes it, with what a site adds.
scope: "15-main"
namespace: "/postgresql-common/"
name: DB1.example.org

etcd3:
  hosts: 10.0.0.1:2379,10.0.0.2:2379

restapi:
  listen: 10.0.0.11:8008
  connect_address: 10.0.0.11:8008

bootstrap:
  method: pg_createcluster
  pg_createcluster:
    command: /usr/share/patroni/pg_createcluster_patroni
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    maximum_lag_on_failover: 1048576
    check_timeline: true
    synchronous_mode: true
    synchronous_mode_strict: False
    slots:
      barman: {type: physical}
      cdc: {type: logical, database: app, plugin: pgoutput}
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters:
        max_connections: 200
        wal_level: replica
      pg_hba:
      - local   all             all                                     peer
      - host    all             all             10.0.0.0/24             md5
      - host    replication     all             10.0.0.0/24             md5

postgresql:
  create_replica_method: [pg_clonecluster]
  pg_clonecluster:
    command: /usr/share/patroni/pg_clonecluster_patroni
  listen: "*:5433"
  connect_address: 10.0.0.11:5433
  use_unix_socket: true
  data_dir: /var/lib/postgresql/15/main
  bin_dir: /usr/lib/postgresql/15/bin
  config_dir: /etc/postgresql/15/main
  pgpass: /var/lib/postgresql/15-main.pgpass
  authentication:
    replication: {username: replicator, password: rep-pass}
    superuser: {username: postgres, password: secret-super}
  parameters:
    unix_socket_directories: '/var/run/postgresql/'
    logging_collector: 'on'
    archive_mode: "on"
    archive_command: pgbackrest --stanza=main archive-push %p
  callbacks:
    on_role_change: /usr/local/bin/vip

watchdog: {mode: automatic}
tags: {nofailover: false, noloadbalance: true, rack: r1}
