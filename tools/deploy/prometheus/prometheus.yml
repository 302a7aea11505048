# Scrapes one Skein cluster. The alert rules and dashboards expect the job name `skein` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: skein
    static_configs:
      # The `metrics_listen` address of every node and standalone gateway.
      - targets: ["10.0.0.1:7405", "10.0.0.2:7405", "10.0.0.3:7405"]
        labels:
          cluster: main
