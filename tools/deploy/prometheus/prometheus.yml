# Scrapes one Skein cluster. The alert rules and dashboards expect the job name `skein` and the label `cluster`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: skein
    static_configs:
      # Every node and standalone gateway: its `admin_listen` address, or its `http` address if it has none.
      - targets: ["127.0.0.1:7401"]
        labels:
          cluster: main
