global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # The name of a service resolves to all of its containers.
  - job_name: rdq-runner
    dns_sd_configs:
      - {names: [runner], type: A, port: 9188, refresh_interval: 10s}
  - job_name: rdq-exporter
    static_configs:
      - targets: ["exporter:9188"]
