# Scrapes a node on this machine, and sends alerts to Alertmanager.

rule_files: [consilium.rules.yml]

# Alertmanager decides who is notified. Replace its address if it runs on another machine.
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]

scrape_configs:
  - job_name: consilium
    static_configs:
      - targets: ["localhost:7200"]
    # A node with `rpc.require_token` needs its token, which also allows privileged calls. From another machine,
    # a strict node needs it too, so use TLS there:
    # scheme: https
    # authorization: { credentials_file: /etc/prometheus/consilium.token }
  # Remove this job if the node has no gateway.
  - job_name: consilium-gateway
    static_configs:
      - targets: ["localhost:7300"]
  # For a connector with `[follow] metrics_port = 7301`:
  # - job_name: consilium-connector
  #   static_configs:
  #     - targets: ["localhost:7301"]
