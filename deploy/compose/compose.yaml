# Three zones on one machine: an edge in each, etcd, and four sample instances.
# README.md has the steps.
name: grayfed

x-grayfed: &grayfed
  image: ${GRAYFED_IMAGE:?write GRAYFED_IMAGE=NAME into .env, with the name that docker load printed}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-client: &client # for grayfed healthcheck, get and explain in an edge's container
  GRAYFED_EDGE: https://localhost:9081
  GRAYFED_CA_FILE: /run/secrets/admin.crt
  GRAYFED_TOKEN_FILE: /run/secrets/token

x-edge: &edge
  <<: *grayfed
  depends_on: [etcd]
  stop_grace_period: 60s
  secrets: [gossip.key, admin.crt, admin.key, tokens, token]
  healthcheck:
    test: [CMD, grayfed, healthcheck]
    interval: 5s
    timeout: 5s
    start_period: 30s

# Replace these with your own services. README.md says how.
x-instance: &instance
  <<: *grayfed
  depends_on: [edge-az1, edge-az2, edge-az3]
  secrets: [admin.crt, token]

services:
  # One member, for trials. Otherwise name your own cluster in edge.yaml.
  etcd:
    <<: *grayfed
    command: [dev-etcd, --client, "0.0.0.0:2379", --data-dir, /var/lib/grayfed]
    volumes: ["etcd:/var/lib/grayfed"]
    networks: { grayfed: { ipv4_address: 10.77.0.10 } }

  edge-az1:
    <<: *edge
    environment: { <<: *client, ZONE: az1, REGION: east, ADDRESS: 10.77.0.11 }
    volumes: ["./edge.yaml:/etc/grayfed/edge.yaml:ro", "./documents:/etc/grayfed/documents:ro", "edge-az1:/var/lib/grayfed"]
    ports: ["127.0.0.1:8081:8081"]
    networks: { grayfed: { ipv4_address: 10.77.0.11 } }
  edge-az2:
    <<: *edge
    environment: { <<: *client, ZONE: az2, REGION: east, ADDRESS: 10.77.0.12 }
    volumes: ["./edge.yaml:/etc/grayfed/edge.yaml:ro", "./documents:/etc/grayfed/documents:ro", "edge-az2:/var/lib/grayfed"]
    ports: ["127.0.0.1:8082:8081"]
    networks: { grayfed: { ipv4_address: 10.77.0.12 } }
  edge-az3:
    <<: *edge
    environment: { <<: *client, ZONE: az3, REGION: south, ADDRESS: 10.77.0.13 }
    volumes: ["./edge.yaml:/etc/grayfed/edge.yaml:ro", "./documents:/etc/grayfed/documents:ro", "edge-az3:/var/lib/grayfed"]
    ports: ["127.0.0.1:8083:8081"]
    networks: { grayfed: { ipv4_address: 10.77.0.13 } }

  users-az1-v1:
    <<: *instance
    command:
      [dev-instance, --zone, az1, --version, v1, --listen, "10.77.0.21:8080", --edges, "https://edge-az1:9081,https://edge-az2:9081",
       --ca-file, /run/secrets/admin.crt, --token-file, /run/secrets/token]
    networks: { grayfed: { ipv4_address: 10.77.0.21 } }
  users-az1-v2-beta:
    <<: *instance
    command:
      [dev-instance, --zone, az1, --version, v2-beta, --listen, "10.77.0.22:8080", --edges, "https://edge-az1:9081,https://edge-az2:9081",
       --ca-file, /run/secrets/admin.crt, --token-file, /run/secrets/token]
    networks: { grayfed: { ipv4_address: 10.77.0.22 } }
  users-az2-v1:
    <<: *instance
    command:
      [dev-instance, --zone, az2, --version, v1, --listen, "10.77.0.23:8080", --edges, "https://edge-az2:9081,https://edge-az1:9081",
       --ca-file, /run/secrets/admin.crt, --token-file, /run/secrets/token]
    networks: { grayfed: { ipv4_address: 10.77.0.23 } }
  users-az3-v1:
    <<: *instance
    command:
      [dev-instance, --zone, az3, --version, v1, --listen, "10.77.0.24:8080", --edges, "https://edge-az3:9081,https://edge-az1:9081",
       --ca-file, /run/secrets/admin.crt, --token-file, /run/secrets/token]
    networks: { grayfed: { ipv4_address: 10.77.0.24 } }

secrets: # made by ../keys.sh
  gossip.key: { file: secrets/gossip.key }
  admin.crt: { file: secrets/admin.crt }
  admin.key: { file: secrets/admin.key }
  tokens: { file: secrets/tokens }
  token: { file: secrets/token }

volumes: { etcd: {}, edge-az1: {}, edge-az2: {}, edge-az3: {} }

networks:
  grayfed:
    ipam: { config: [{ subnet: 10.77.0.0/24 }] }
