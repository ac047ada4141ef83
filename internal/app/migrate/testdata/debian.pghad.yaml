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
  connect_address: 10.0.0.11
  port: 5433
  superuser: postgres
  replication:
    user: replicator
    password: rep-pass
  parameters:
    logging_collector: "on"
    max_connections: "200"
    max_replication_slots: "10"
    max_wal_senders: "10"
    wal_level: replica
  hba:
    - local all all peer
    - host all all 10.0.0.0/24 md5
  slots:
    barman: physical
    cdc: logical app pgoutput
  archive:
    command: pgbackrest --stanza=main archive-push %p
guard:
  watchdog: /dev/watchdog
api:
  listen: 10.0.0.11:8008
  advertise: 10.0.0.11:8008
  username: pghad
  password: b14ef5a8798fbca3e54a432eaed401e5462da11154389dd1c427ae815e56cf16
mode: sync
maximum_lag_on_failover: 1048576
strict: false
tags:
  noloadbalance: true
  free:
    rack: r1
callbacks:
  on_role_change: /usr/local/bin/vip

# bootstrap.dcs.loop_wait: was omitted; with its default timing, pghad replaces a failed primary within 10 s (see timing in pghad help config)
# bootstrap.dcs.retry_timeout: was omitted; with its default timing, pghad replaces a failed primary within 10 s (see timing in pghad help config)
# bootstrap.dcs.ttl: was omitted; with its default timing, pghad replaces a failed primary within 10 s (see timing in pghad help config)
# bootstrap.dcs: holds only the initial settings; later changes made with patronictl edit-config could not be read (open /var/lib/postgresql/15/main/patroni.dynamic.json: no such file or directory); run this command on the node, as root
# name: "DB1.example.org" was renamed to "db1-example-org", because names may contain only a-z, 0-9, - and _
# postgresql.create_replica_method: has no equivalent
# postgresql.pg_clonecluster: has no equivalent
# restapi: has no authentication, which pghad's nodes need among themselves; api.username and api.password were generated, and are the same on all nodes
