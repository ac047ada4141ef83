# See docs/runbooks.md for how to respond to each alert. The scope label is the cluster, and name is the node.
groups:
  - name: pghad
    rules:
      - alert: PghadNoPrimary
        # A standby cluster has a leader instead of a primary.
        # The second clause covers a cluster in which no node responds, unless it was removed from prometheus.yml.
        expr: |
          max by (scope) (patroni_primary) == 0 unless on (scope) patroni_standby_leader == 1
          or max by (scope) (max_over_time(patroni_primary[1w]) and on (job, instance) up) unless on (scope) patroni_primary
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }} has no primary"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#no-primary
          description: No node accepts writes. Run `pghad why` to see what the cluster is waiting for.

      - alert: PghadTwoPrimaries
        expr: sum by (scope) (patroni_primary) > 1 or 1 + max by (scope) (pghad_health_warnings{code="both_sites_write"} > bool 0) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }} has {{ $value }} primaries"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#two-primaries
          description: More than one node reports that it is the primary, both sites have one, or two clusters have the same name.

      - alert: PghadCommitsWait
        expr: pghad_quorum_acks_missing > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: commits are blocked (missing standbys: {{ $value }})"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#no_writes
          description: Too few replicas are streaming from {{ $labels.name }}, so commits cannot be acknowledged.

      - alert: PghadDiskFull
        expr: pghad_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: PostgreSQL on {{ $labels.name }} is out of disk space"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#full-disk

      - alert: PghadWritesRefused
        expr: pghad_writes_refused == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} refuses writes at a wraparound limit"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#wraparound
          description: A failover would not help. Run `pghad why` to see the error and the remedy.

      - alert: PghadWraparound
        expr: max by (scope) (pghad_xid_age) >= 1.5e9 or max by (scope) (pghad_multixact_age) >= 1.5e9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }} is approaching wraparound (age {{ $value | humanize }})"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#wraparound
          description: Writes fail at an age of about 2.1 billion. Find out what keeps VACUUM from freezing old rows.

      - alert: PghadDataPreserved
        expr: max by (scope) (pghad_health_warnings{code="preserved"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: a node may hold commits that the primary lacks"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#preserved
          description: "The node has stopped replicating. Run `pghad why`, and decide which data to keep."

      - alert: PghadStoreAway
        # A starting agent reports 0 until it has read the store.
        expr: time() - patroni_dcs_last_seen > 30
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} cannot reach the store"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#store_member_down
          description: Failover is not possible, and the primary accepts writes only while it can reach the other nodes.

      - alert: PghadStoreReadOnly
        # The embedded etcd normally frees its space before this fires.
        expr: max by (scope) (pghad_health_warnings{code="store_read_only"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: the store refuses writes"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#store_read_only
          description: Failover is not possible. Do not restart pghad on the primary.

      - alert: PghadHung
        expr: pghad_hung == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: pghad is hung on {{ $labels.name }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#hung-agent
          description: The agent is no longer managing PostgreSQL. A common cause is an unresponsive disk.

      - alert: PghadCertificateExpiresSoon
        # The second clause spares short-lived certificates that are renewed in time.
        expr: |
          min by (scope) (
            pghad_certificate_expiry_timestamp_seconds - time() < 7 * 86400
            and pghad_certificate_warning_timestamp_seconds < time()
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: a certificate expires in {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#certificate
          description: "After that, new connections fail. Run `pghad list` to see the file and how to renew it."

      - alert: PghadCertificateRenewalDue
        expr: count by (scope) (pghad_certificate_warning_timestamp_seconds < time())
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: a certificate is due for renewal"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#certificate
          description: "Run `pghad list` to see the file, its expiry and how to renew it."

      - alert: PghadNodeDown
        expr: up{job="pghad"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "pghad is not responding at {{ $labels.instance }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node_down

      - alert: PghadFailover
        expr: increase(pghad_outage_duration_seconds_count{cause="failover"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has failed over to {{ $labels.name }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#recent-failover
          description: "Run `pghad history` to see the cause and whether commits were lost."

      - alert: PghadReplicaAway
        # A replica does not stream while it is being cloned, or while it delays the replay of its last WAL.
        expr: |
          patroni_replica == 1 and patroni_postgres_streaming == 0
          unless (patroni_postgres_state == 4 or pghad_replay_delayed == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: replica {{ $labels.name }} is not streaming"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node_down

      - alert: PghadReplicaLag
        # Delayed replicas and those for long queries lag on purpose. PghadReplayBehind reports it if that is harmful.
        expr: |
          pghad_member_replay_lag_bytes > 256 * 1024 * 1024
          unless on (scope, member) label_replace(pghad_replay_delayed == 1, "member", "$1", "name", "(.*)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.member }} is {{ $value | humanize1024 }}B behind the primary"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#replay_lag

      - alert: PghadReplayBehind
        # The health warning omits replicas that no election waits for.
        expr: pghad_replay_behind == 1 and on (scope, name) pghad_health_warnings{code="replay_lag"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: unreplayed WAL on {{ $labels.name }} would delay a failover"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#replay_lag

      - alert: PghadSourceAway
        expr: max by (scope) (pghad_source_streaming) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Standby cluster {{ $labels.scope }} is not streaming from its source"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#standby-cluster-behind

      - alert: PghadSourceLag
        expr: max by (scope) (pghad_source_lag_bytes) > 256 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Standby cluster {{ $labels.scope }} is {{ $value | humanize1024 }}B behind its source"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#standby-cluster-behind

      - alert: PghadSlotKeepsWAL
        expr: pghad_slot_retained_wal_bytes > 10 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: slot {{ $labels.slot }} retains {{ $value | humanize1024 }}B of WAL on {{ $labels.name }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#slot_inactive

      - alert: PghadRestarts
        # Subtract role changes, each of which can cause one start.
        expr: increase(pghad_postgres_starts_total[15m]) - on (scope, name) changes(patroni_primary[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: PostgreSQL is restarting repeatedly on {{ $labels.name }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#repeated-restarts

      - alert: PghadCommitsUnprotected
        # Remove this alert for a cluster in which postgres.protect_commits is off on purpose.
        expr: pghad_canceled_commits_protected == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} does not protect canceled commits"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#unprotected-commits
          description: "While it is the primary, a failover can lose commits whose clients have timed out. Run `pghad check` there."

      - alert: PghadWarnings
        expr: pghad_warnings > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.name }} reports problems that could prevent a failover"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#node-problems
          description: "Run `pghad list` to see the problems and their codes."

      - alert: PghadHealth
        # Other alerts cover the excluded codes. A cluster that has only one node is not meant to survive a failure.
        expr: |
          max by (scope, code) (
            pghad_health_warnings{code!~"no_writes|maintenance|node_down|preserved|wraparound|replay_lag|store_read_only|both_sites_write"} > 0
            unless (
              pghad_health_warnings{code=~"standbys|store_members"}
              and on (scope) count by (scope) (patroni_primary) == 1
              and on (scope) pghad_health_warnings{code="node_down"} == 0
            )
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has the health warning {{ $labels.code }}"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#{{ $labels.code }}
          description: "Run `pghad list` to see the warning."

      - alert: PghadMaintenance
        expr: max by (scope) (patroni_is_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} is in maintenance mode"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#maintenance
          description: Failover is disabled until you run `pghad maintenance disable`.
