apiVersion: 1
providers:
  - name: rdq
    type: file
    options: {path: /etc/grafana/dashboards}
