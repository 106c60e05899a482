# Four institutions, one container each. `docker compose up --build` creates the network once and starts it.
#
# All nodes mount one volume, only so that one command can prepare it. In a real network, every institution runs
# `consilium node init` on its own machine, and no private key leaves that machine.
#
# In its container, each node listens on 7100 for peers and on 7200 for RPC. The published ports lead to the RPC.

name: consilium

x-node: &node
  build: .
  image: consilium
  init: true
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp"]
  cap_drop: ["ALL"]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s
  volumes: ["network:/var/lib/consilium"]
  depends_on:
    founding: { condition: service_completed_successfully }

services:
  # Runs once to create the keys, the genesis file and the nodes' folders. It leaves existing ones unchanged.
  founding:
    build: .
    image: consilium
    entrypoint: ["/bin/sh", "-eu", "-c"]
    command:
      - "test -e /var/lib/consilium/cluster/genesis.json || consilium cluster create /var/lib/consilium/cluster --nodes 4 --hosts 'node-{}'"
    volumes: ["network:/var/lib/consilium"]
    healthcheck: { disable: true }
    network_mode: none

  node-0:
    <<: *node
    command: ["node", "start", "/var/lib/consilium/cluster/node-0"]
    # the second is the FHIR endpoint's, which shares this container's network
    ports: ["127.0.0.1:7200:7200", "127.0.0.1:7300:7300"]

  node-1:
    <<: *node
    command: ["node", "start", "/var/lib/consilium/cluster/node-1"]
    ports: ["127.0.0.1:7201:7200"]

  node-2:
    <<: *node
    command: ["node", "start", "/var/lib/consilium/cluster/node-2"]
    ports: ["127.0.0.1:7202:7200"]

  node-3:
    <<: *node
    command: ["node", "start", "/var/lib/consilium/cluster/node-3"]
    ports: ["127.0.0.1:7203:7200"]

  # The FHIR endpoint of the first institution: `docker compose --profile fhir up`.
  fhir-0:
    <<: *node
    profiles: ["fhir"]
    command: ["gateway", "start", "/var/lib/consilium/cluster/node-0"]
    network_mode: "service:node-0"
    environment:
      CONSILIUM_HEALTH_PORT: "7300"
      CONSILIUM_GATEWAY_HOST: "::"
      CONSILIUM_GATEWAY_PORT: "7300"
      CONSILIUM_GATEWAY_URL: "http://localhost:7300/fhir"

volumes:
  network: {}
