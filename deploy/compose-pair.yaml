# Two nodes that act as one Redis server, and their witness, with TLS and a password (docs/pair/docker.md).
#
#   docker compose -f deploy/compose-pair.yaml up --build --wait
#
# REDIS_PASSWORD sets the password of the Redis clients. Without it, the first start generates one.
name: lamppost-pair

x-server: &server
  image: lamppost:latest
  pull_policy: never
  restart: unless-stopped
  depends_on:
    secrets: {condition: service_completed_successfully}

x-node-settings: &node-settings
  LAMPPOST_KV_PEERS: https://a:8000,https://b:8000
  LAMPPOST_KV_REDIS_PORT: 6379
  LAMPPOST_KV_WITNESS: https://witness:8000
  LAMPPOST_KV_SECRET_FILE: /secrets/secret
  LAMPPOST_REDIS_PASSWORD_FILE: /secrets/password

services:
  # Generates the cluster's secret once, derives the witness's secret from it, and exits.
  secrets:
    build: ..
    image: lamppost:latest
    pull_policy: never
    network_mode: none
    healthcheck: {disable: true}
    environment: {PASSWORD: "${REDIS_PASSWORD:-}"}
    volumes: ["cluster-secrets:/nodes", "witness-secret:/witness"]
    entrypoint: [bash, -euc]
    command:
      - |
        umask 077
        # save FILE COMMAND…: replaces the file with the output of the command.
        save() {
          "$${@:2}" >"$$1.new"
          chown lamppost: "$$1.new"
          sync "$$1.new"
          mv "$$1.new" "$$1"
        }
        [ -e /nodes/secret ] || save /nodes/secret lamppost secret new
        save /witness/secret lamppost secret witness /nodes/secret
        [ -z "$$PASSWORD" ] || save /nodes/password printenv PASSWORD
        [ -e /nodes/password ] || save /nodes/password basenc --base16 <(head -c 32 /dev/urandom)

  a:
    <<: *server
    environment: {<<: *node-settings, LAMPPOST_KV_ID: A}
    volumes: ["node-a:/var/lib/lamppost", "cluster-secrets:/secrets:ro"]
    ports: ["127.0.0.1:6379:6379"]
  b:
    <<: *server
    environment: {<<: *node-settings, LAMPPOST_KV_ID: B}
    volumes: ["node-b:/var/lib/lamppost", "cluster-secrets:/secrets:ro"]
    ports: ["127.0.0.1:6380:6379"]
  witness:
    <<: *server
    environment: {LAMPPOST_KV_ID: W, LAMPPOST_KV_AS_WITNESS: "true", LAMPPOST_KV_SECRET_FILE: /secrets/secret}
    volumes: ["witness:/var/lib/lamppost", "witness-secret:/secrets:ro"]

volumes: {node-a: , node-b: , witness: , cluster-secrets: , witness-secret: }
