# Prometheus for compose.yaml. The alert rules and dashboards expect the job name `skein` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: skein
    static_configs:
      - targets: ["node-1:7404", "node-2:7404", "node-3:7404"]
        labels:
          cluster: compose
