apiVersion: 1
providers:
  - name: Skein
    folder: Skein
    options:
      path: /etc/grafana/dashboards
