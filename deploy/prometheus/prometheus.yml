# Asks a node of this machine for its figures, and tells Alertmanager what a person should look at.

rule_files: [consilium.rules.yml]

scrape_configs:
  - job_name: consilium
    static_configs:
      - targets: ["localhost:7200"]
  # Remove this job if the node has no gateway.
  - job_name: consilium-gateway
    static_configs:
      - targets: ["localhost:7300"]
