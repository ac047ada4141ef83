# promtool test rules alerts_test.yml
rule_files:
  - alerts.yml
  - pgbouncer-alerts.yml

evaluation_interval: 15s

tests:
  - name: a switchover in a healthy cluster raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pghad",instance="db1:8008"}', values: 1x480}
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 1x100 0x380}
      - {series: 'patroni_primary{scope="orders",name="b"}', values: 0x99 1x381} # scraped before a
      - {series: 'patroni_replica{scope="orders",name="a"}', values: 0x100 1x380}
      - {series: 'patroni_postgres_streaming{scope="orders",name="a"}', values: 0x102 1x378}
      - {series: 'patroni_is_paused{scope="orders",name="a"}', values: 0x480}
      - {series: 'patroni_dcs_last_seen{scope="orders",name="a"}', values: 0+15x480}
      - {series: 'pghad_outage_duration_seconds_count{scope="orders",name="b",cause="switchover"}', values: 0x100 1x380}
      - {series: 'pghad_outage_duration_seconds_count{scope="orders",name="b",cause="failover"}', values: 0x480}
      - {series: 'pghad_postgres_starts_total{scope="orders",name="a"}', values: 1x100 2x380}
      - {series: 'pghad_quorum_acks_missing{scope="orders",name="a"}', values: 0x100}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 24m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 25m30s, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2h, exp_samples: []}

  - name: a standby cluster with a starting agent raises no alert
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 0x40}
      - {series: 'patroni_standby_leader{scope="orders",name="a"}', values: 1x40}
      - {series: 'patroni_dcs_last_seen{scope="orders",name="b"}', values: 0+15x19 0 315+15x19}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 5m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: []}

  - name: the primary fails and another node takes over
    interval: 15s
    input_series:
      - {series: 'up{job="pghad",instance="db1:8008"}', values: 1x4 0x40}
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 1x4 stale}
      - {series: 'patroni_primary{scope="orders",name="b"}', values: 0x14 1x30}
      - {series: 'pghad_outage_duration_seconds_count{scope="orders",name="b",cause="failover"}', values: 0x14 1x30}
    alert_rule_test:
      - {alertname: PghadNoPrimary, eval_time: 1m45s, exp_alerts: []}
      - alertname: PghadNoPrimary
        eval_time: 3m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: orders has no primary
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#no-primary
              description: No node accepts writes. Run `pghad why` to see what the cluster is waiting for.
      - {alertname: PghadNoPrimary, eval_time: 4m, exp_alerts: []}
      - alertname: PghadNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: pghad, instance: "db1:8008", severity: warning}
            exp_annotations:
              summary: "pghad is not responding at db1:8008"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node_down
      - alertname: PghadFailover
        eval_time: 5m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, cause: failover, severity: warning}
            exp_annotations:
              summary: orders has failed over to b
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#recent-failover
              description: "Run `pghad history` to see the cause and whether commits were lost."

  - name: one cluster is down and another was removed from prometheus.yml
    interval: 15s
    input_series:
      - {series: 'up{job="pghad",instance="db1:8008"}', values: 1x20 0x300}
      - {series: 'patroni_primary{job="pghad",instance="db1:8008",scope="orders",name="a"}', values: 1x20 stale}
      - {series: 'up{job="pghad",instance="db7:8008"}', values: 1x20 stale}
      - {series: 'patroni_primary{job="pghad",instance="db7:8008",scope="stock",name="a"}', values: 1x20 stale}
      - {series: 'up{job="pghad",instance="db9:8008"}', values: 1x320}
      - {series: 'patroni_primary{job="pghad",instance="db9:8008",scope="sales",name="a"}', values: 1x320}
    alert_rule_test:
      - {alertname: PghadNoPrimary, eval_time: 5m, exp_alerts: []}
      - alertname: PghadNoPrimary
        eval_time: 75m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: orders has no primary
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#no-primary
              description: No node accepts writes. Run `pghad why` to see what the cluster is waiting for.

  - name: frequent switchovers do not count as restarts
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 1x4 0x4 1x4 0x4 1x4 0x4 1x4 0x4 1x4 0x4 1x4 0x4 1x4 0x4}
      - {series: 'pghad_postgres_starts_total{scope="orders",name="a"}', values: 1x4 2x9 3x9 4x9 5x9 6x9 7x9 8x9}
    alert_rule_test:
      - {alertname: PghadRestarts, eval_time: 15m, exp_alerts: []}

  - name: two primaries
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 1x20}
      - {series: 'patroni_primary{scope="orders",name="b"}', values: 1x20}
      - {series: 'patroni_primary{scope="stock",name="a"}', values: 1x20}
    alert_rule_test:
      - alertname: PghadTwoPrimaries
        eval_time: 2m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: orders has 2 primaries
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#two-primaries
              description: More than one node reports that it is the primary, both sites have one, or two clusters have the same name.

  - name: both sites accept writes
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="orders",name="a"}', values: 1x20}
      - {series: 'pghad_health_warnings{scope="orders",name="a",code="both_sites_write"}', values: 1x20}
      - {series: 'patroni_primary{scope="stock",name="a"}', values: 1x20}
      - {series: 'pghad_health_warnings{scope="stock",name="a",code="both_sites_write"}', values: 0x20}
    alert_rule_test:
      - alertname: PghadTwoPrimaries
        eval_time: 2m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: orders has 2 primaries
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#two-primaries
              description: More than one node reports that it is the primary, both sites have one, or two clusters have the same name.

  - name: the store becomes unavailable
    interval: 15s
    input_series:
      - {series: 'patroni_dcs_last_seen{scope="orders",name="a"}', values: 0+15x8 120x20}
    alert_rule_test:
      - {alertname: PghadStoreAway, eval_time: 3m, exp_alerts: []}
      - alertname: PghadStoreAway
        eval_time: 3m15s
        exp_alerts:
          - exp_labels: {scope: orders, name: a, severity: critical}
            exp_annotations:
              summary: "orders: a cannot reach the store"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#store_member_down
              description: Failover is not possible, and the primary accepts writes only while it can reach the other nodes.

  - name: certificates approach their expiry
    interval: 1m
    input_series:
      # The warning of orders starts after 10 minutes, and its last week after 60. The certificate of stock is short-lived.
      - {series: 'pghad_certificate_warning_timestamp_seconds{scope="orders",name="a",key="dcs.tls.cert_file"}', values: 600x120}
      - {series: 'pghad_certificate_expiry_timestamp_seconds{scope="orders",name="a",key="dcs.tls.cert_file"}', values: 608400x120}
      - {series: 'pghad_certificate_warning_timestamp_seconds{scope="stock",name="a",key="dcs.tls.cert_file"}', values: 69120x120}
      - {series: 'pghad_certificate_expiry_timestamp_seconds{scope="stock",name="a",key="dcs.tls.cert_file"}', values: 86400x120}
    alert_rule_test:
      - {alertname: PghadCertificateRenewalDue, eval_time: 9m, exp_alerts: []}
      - {alertname: PghadCertificateExpiresSoon, eval_time: 59m, exp_alerts: []}
      - alertname: PghadCertificateRenewalDue
        eval_time: 30m
        exp_alerts:
          - exp_labels: {scope: orders, severity: warning}
            exp_annotations:
              summary: "orders: a certificate is due for renewal"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#certificate
              description: "Run `pghad list` to see the file, its expiry and how to renew it."
      - alertname: PghadCertificateExpiresSoon
        eval_time: 2h
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: "orders: a certificate expires in 6d 23h 0m 0s"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#certificate
              description: "After that, new connections fail. Run `pghad list` to see the file and how to renew it."

  - name: wraparound and replay lag
    interval: 15s
    input_series:
      - {series: 'pghad_xid_age{scope="orders",name="a"}', values: 200000000x60}
      - {series: 'pghad_multixact_age{scope="orders",name="a"}', values: 1000000000x10 1600000000x50}
      - {series: 'pghad_writes_refused{scope="orders",name="a"}', values: 0x50 1x10}
      - {series: 'pghad_replay_behind{scope="orders",name="b"}', values: 1x60}
      - {series: 'pghad_replay_behind{scope="orders",name="c"}', values: 0x60}
      - {series: 'pghad_health_warnings{scope="orders",name="b",code="replay_lag"}', values: 1x60}
      - {series: 'pghad_health_warnings{scope="orders",name="c",code="replay_lag"}', values: 1x60}
    alert_rule_test:
      - {alertname: PghadWraparound, eval_time: 6m, exp_alerts: []}
      - {alertname: PghadWritesRefused, eval_time: 10m, exp_alerts: []}
      - {alertname: PghadHealth, eval_time: 14m, exp_alerts: []}
      - alertname: PghadWraparound
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: orders is approaching wraparound (age 1.6G)
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#wraparound
              description: Writes fail at an age of about 2.1 billion. Find out what keeps VACUUM from freezing old rows.
      - alertname: PghadWritesRefused
        eval_time: 14m
        exp_alerts:
          - exp_labels: {scope: orders, name: a, severity: critical}
            exp_annotations:
              summary: "orders: a refuses writes at a wraparound limit"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#wraparound
              description: A failover would not help. Run `pghad why` to see the error and the remedy.
      - alertname: PghadReplayBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: warning}
            exp_annotations:
              summary: "orders: unreplayed WAL on b would delay a failover"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#replay_lag

  - name: alerts about individual nodes
    interval: 15s
    input_series:
      - {series: 'pghad_quorum_acks_missing{scope="orders",name="a"}', values: 0x4 1x40}
      - {series: 'pghad_disk_full{scope="orders",name="a"}', values: 0x4 1x40}
      - {series: 'pghad_hung{scope="orders",name="b"}', values: 0x4 1x40}
      - {series: 'patroni_replica{scope="orders",name="b"}', values: 1x44}
      - {series: 'patroni_postgres_streaming{scope="orders",name="b"}', values: 1x4 0x40}
      - {series: 'pghad_member_replay_lag_bytes{scope="orders",name="a",member="b"}', values: 0x4 1073741824x40}
      - {series: 'pghad_slot_retained_wal_bytes{scope="orders",name="a",slot="pghad_b"}', values: 0x4 21474836480x40}
      - {series: 'pghad_postgres_starts_total{scope="orders",name="b"}', values: 1+1x44}
      - {series: 'patroni_primary{scope="orders",name="b"}', values: 0x44}
      - {series: 'pghad_warnings{scope="orders",name="b"}', values: 2x44}
      - {series: 'pghad_health_warnings{scope="orders",name="b",code="strict_off"}', values: 1x44}
      - {series: 'pghad_health_warnings{scope="orders",name="b",code="node_down"}', values: 1x44}
      - {series: 'pghad_health_warnings{scope="orders",name="b",code="preserved"}', values: 1x44}
      - {series: 'pghad_health_warnings{scope="orders",name="b",code="store_read_only"}', values: 1x44}
    alert_rule_test:
      - alertname: PghadHealth
        eval_time: 15m
        exp_alerts:
          - exp_labels: {scope: orders, code: strict_off, severity: warning}
            exp_annotations:
              summary: orders has the health warning strict_off
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#strict_off
              description: "Run `pghad list` to see the warning."
      - alertname: PghadCommitsWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: a, severity: critical}
            exp_annotations:
              summary: "orders: commits are blocked (missing standbys: 1)"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#no_writes
              description: Too few replicas are streaming from a, so commits cannot be acknowledged.
      - alertname: PghadDataPreserved
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: "orders: a node may hold commits that the primary lacks"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#preserved
              description: "The node has stopped replicating. Run `pghad why`, and decide which data to keep."
      - alertname: PghadStoreReadOnly
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, severity: critical}
            exp_annotations:
              summary: "orders: the store refuses writes"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#store_read_only
              description: Failover is not possible. Do not restart pghad on the primary.
      - alertname: PghadDiskFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: a, severity: critical}
            exp_annotations:
              summary: "orders: PostgreSQL on a is out of disk space"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#full-disk
      - alertname: PghadHung
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: critical}
            exp_annotations:
              summary: "orders: pghad is hung on b"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#hung-agent
              description: The agent is no longer managing PostgreSQL. A common cause is an unresponsive disk.
      - {alertname: PghadReplicaAway, eval_time: 6m, exp_alerts: []}
      - alertname: PghadReplicaAway
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: warning}
            exp_annotations:
              summary: "orders: replica b is not streaming"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node_down
      - alertname: PghadReplicaLag
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: a, member: b, severity: warning}
            exp_annotations:
              summary: "orders: b is 1GiB behind the primary"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#replay_lag
      - alertname: PghadSlotKeepsWAL
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: a, slot: pghad_b, severity: warning}
            exp_annotations:
              summary: "orders: slot pghad_b retains 20GiB of WAL on a"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#slot_inactive
      - alertname: PghadRestarts
        eval_time: 10m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: warning}
            exp_annotations:
              summary: "orders: PostgreSQL is restarting repeatedly on b"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#repeated-restarts
      - alertname: PghadWarnings
        eval_time: 10m30s
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: warning}
            exp_annotations:
              summary: "orders: b reports problems that could prevent a failover"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node-problems
              description: "Run `pghad list` to see the problems and their codes."

  - name: maintenance mode is left on
    interval: 1m
    input_series:
      - {series: 'patroni_is_paused{scope="orders",name="a"}', values: 0x10 1x200}
      - {series: 'patroni_is_paused{scope="orders",name="b"}', values: 0x10 1x200}
    alert_rule_test:
      - {alertname: PghadMaintenance, eval_time: 1h, exp_alerts: []}
      - alertname: PghadMaintenance
        eval_time: 2h
        exp_alerts:
          - exp_labels: {scope: orders, severity: warning}
            exp_annotations:
              summary: orders is in maintenance mode
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#maintenance
              description: Failover is disabled until you run `pghad maintenance disable`.

  - name: a server restarts without the module
    interval: 15s
    input_series:
      - {series: 'pghad_canceled_commits_protected{scope="orders",name="a"}', values: 1x80}
      - {series: 'pghad_canceled_commits_protected{scope="orders",name="b"}', values: 1x19 0x60}
    alert_rule_test:
      - {alertname: PghadCommitsUnprotected, eval_time: 10m, exp_alerts: []}
      - alertname: PghadCommitsUnprotected
        eval_time: 16m
        exp_alerts:
          - exp_labels: {scope: orders, name: b, severity: warning}
            exp_annotations:
              summary: "orders: b does not protect canceled commits"
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#unprotected-commits
              description: "While it is the primary, a failover can lose commits whose clients have timed out. Run `pghad check` there."

  - name: PgBouncer is paused briefly and then for long, and later its driver stops
    interval: 15s
    input_series:
      - {series: 'pghad_pgbouncer_paused_databases{job="pghad-pgbouncer",instance="app1"}', values: 0x3 1 0x15 1x20}
      - {series: 'up{job="pghad-pgbouncer",instance="app1"}', values: 1x40 0x20}
    alert_rule_test:
      - {alertname: PghadPgBouncerPaused, eval_time: 1m, exp_alerts: []}
      - {alertname: PghadPgBouncerUnmanaged, eval_time: 7m, exp_alerts: []}
      - alertname: PghadPgBouncerPaused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: pghad-pgbouncer, instance: app1, severity: critical}
            exp_annotations:
              summary: PgBouncer on app1 is holding its clients
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#pgbouncer
      - alertname: PghadPgBouncerUnmanaged
        eval_time: 14m
        exp_alerts:
          - exp_labels: {job: pghad-pgbouncer, instance: app1, severity: warning}
            exp_annotations:
              summary: PgBouncer on app1 may not follow the next switchover
              runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#pgbouncer
