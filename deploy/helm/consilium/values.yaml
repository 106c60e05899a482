# Build the image with `scripts/image` or Docker, and put it where the cluster finds it.
image:
  repository: consilium
  # Empty: the version of this chart.
  tag: ""
  pullPolicy: IfNotPresent
pullSecrets: []

# The disk of the node's folder, with its keys. Losing it costs the institution's shares of keys: have backups.
storage:
  size: 50Gi
  # Empty: the cluster's default. It should be fast to sync: a vote waits for the disk.
  className: ""

# The passphrase of the institution's wallet, in a Secret that exists. Empty: `node init --generate-passphrase` keeps one in the
# node's folder.
passphrase:
  secret: ""
  key: passphrase

# Where other nodes reach this one. They must get to port 7100 as it is: TLS ends in the node, and no proxy for HTTP can stand there.
peers:
  type: LoadBalancer
  port: 7100
  annotations: {}

# The RPC, with the patients' portal.
rpc:
  # Names by which callers outside this cluster know it, such as records.st-anna.example.
  hosts: []
  # A Secret of the type kubernetes.io/tls. Empty: plain HTTP, for a proxy or an Ingress with a certificate.
  tlsSecret: ""

# The FHIR endpoint, beside the node.
fhir:
  enabled: false
  # The address by which apps call it, such as https://fhir.st-anna.example/fhir.
  url: ""

# Further keys of the configuration: CONSILIUM_LOG_LEVEL: debug (docs/reference/configuration.md).
environment: {}

# How many pods a drained machine may take away. With 0 the drain waits until somebody has seen that the network's other
# institutions are up, and says 1: no cluster knows how many of them agreement needs.
disruptions: 0

resources:
  requests: { cpu: 500m, memory: 2Gi }
  limits: { memory: 4Gi }
nodeSelector: {}
tolerations: []
affinity: {}
