# promtool test rules proxy-alerts_test.yml
rule_files:
  - proxy-alerts.yml

evaluation_interval: 15s

tests:
  - name: a failover and a restart of the primary's agent raise no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pghad-proxy",instance="app1"}', values: 1x40}
      - {series: 'pghad_proxy_agents_reachable{job="pghad-proxy",instance="app1"}', values: 1x40}
      - {series: 'pghad_proxy_primary_open{job="pghad-proxy",instance="app1"}', values: 1x3 0x1 1x34}
      - {series: 'pghad_proxy_waiting_connections{job="pghad-proxy",instance="app1"}', values: 0x3 9x1 0x34}
      - {series: 'pghad_proxy_open_connections{job="pghad-proxy",instance="app1"}', values: 9x3 0x1 9x34}
      - {series: 'pghad_proxy_rejected_total{job="pghad-proxy",instance="app1"}', values: 0x40}
      - {series: 'pghad_proxy_primary_unverified{job="pghad-proxy",instance="app1"}', values: 0x19 1x2 0x17}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m15s
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m30s
        exp_samples: []

  - name: there is no primary
    interval: 15s
    input_series:
      - {series: 'pghad_proxy_primary_open{job="pghad-proxy",instance="app1"}', values: 1x3 0x20 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PghadProxyBlocked"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: []

  - name: the primary's port is unreachable, and clients are refused
    interval: 15s
    input_series:
      - {series: 'pghad_proxy_primary_open{job="pghad-proxy",instance="app1"}', values: 1x40}
      - {series: 'pghad_proxy_rejected_total{job="pghad-proxy",instance="app1"}', values: 0+2x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PghadProxyBlocked"}', value: 1}]

  - name: the primary's port is unreachable, and clients give up
    interval: 15s
    input_series:
      - {series: 'pghad_proxy_primary_open{job="pghad-proxy",instance="app1"}', values: 1x40}
      - {series: 'pghad_proxy_waiting_connections{job="pghad-proxy",instance="app1"}', values: 3x40}
      - {series: 'pghad_proxy_open_connections{job="pghad-proxy",instance="app1"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PghadProxyBlocked"}', value: 1}]

  - name: no agent responds
    interval: 15s
    input_series:
      - {series: 'pghad_proxy_agents_reachable{job="pghad-proxy",instance="app1"}', values: 0x40}
      - {series: 'pghad_proxy_primary_unverified{job="pghad-proxy",instance="app1"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PghadProxyUnverified"}', value: 1}]

  - name: the primary's agent does not respond
    interval: 15s
    input_series:
      - {series: 'pghad_proxy_agents_reachable{job="pghad-proxy",instance="app1"}', values: 1x40}
      - {series: 'pghad_proxy_primary_unverified{job="pghad-proxy",instance="app1"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="PghadProxyUnverified"}', value: 1}]

  - name: the proxy is down
    interval: 15s
    input_series:
      - {series: 'up{job="pghad-proxy",instance="app1"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="PghadProxyDown"}', value: 1}]
