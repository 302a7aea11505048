# Prometheus for compose.yaml. The alert rules and dashboards expect the job name `skein` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: skein
    static_configs:
      - targets: ["node-1:7405", "node-2:7405", "node-3:7405"]
        labels:
          cluster: compose
