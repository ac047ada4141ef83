# Alerts for "pghad pgbouncer". See docs/metrics.md.
groups:
  - name: pghad-pgbouncer
    rules:
      - alert: PghadPgBouncerPaused
        expr: pghad_pgbouncer_paused_databases > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "PgBouncer on {{ $labels.instance }} is holding its clients"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#pgbouncer

      - alert: PghadPgBouncerUnmanaged
        # The first clause depends on the name of the scrape job.
        expr: up{job="pghad-pgbouncer"} == 0 or pghad_pgbouncer_up_to_date == 0 or pghad_pgbouncer_agents_reachable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "PgBouncer on {{ $labels.instance }} may not follow the next switchover"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#pgbouncer
