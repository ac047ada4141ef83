# Alerts for "pghad proxy". See docs/metrics.md.
groups:
  - name: pghad-proxy
    rules:
      - alert: PghadProxyBlocked
        # The last two clauses cover a primary that accepts connections, but does not answer them.
        expr: >
          pghad_proxy_primary_open == 0
          or increase(pghad_proxy_rejected_total[1m]) > 0
          or (pghad_proxy_waiting_connections > 0 and pghad_proxy_open_connections == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The proxy on {{ $labels.instance }} is holding or refusing its clients"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#proxy

      - alert: PghadProxyDown
        # This depends on the name of the scrape job.
        expr: up{job="pghad-proxy"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The proxy on {{ $labels.instance }} does not respond"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#proxy

      - alert: PghadProxyUnverified
        expr: pghad_proxy_agents_reachable == 0 or pghad_proxy_primary_unverified == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The proxy on {{ $labels.instance }} may not follow the next change of the primary"
          runbook_url: https://github.com/pghad/pghad/blob/main/docs/runbooks.md#proxy
