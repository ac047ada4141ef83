# Like examples/monitoring/prometheus.yml, but for the nodes in compose.yaml and with shorter intervals.
global:
  scrape_interval: 3s
  evaluation_interval: 3s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: pghad
    static_configs:
      - targets: ["10.213.77.11:8008", "10.213.77.12:8008", "10.213.77.13:8008"]
