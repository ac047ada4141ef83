# Prometheus configuration for pghad. List the api.listen address of every node in every cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: pghad # the PghadNodeDown alert depends on this name
    static_configs:
      - targets: ["10.0.0.11:8008", "10.0.0.12:8008", "10.0.0.13:8008"]
