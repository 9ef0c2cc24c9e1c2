# Two nodes that act as one Redis server, and their witness, with TLS and a password (docs/pair/docker.md).
#
#   docker compose -f deploy/compose-pair.yaml up --build --wait
#
# REDIS_PASSWORD sets or replaces the password of the Redis clients. Without it, the first start generates one.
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
  # Both nodes reload this shared file when it changes, so they agree on the password even if only one restarts.
  LAMPPOST_KV_ACCESS_FILE: /secrets/access
  LAMPPOST_REDIS_PASSWORD_FILE: /secrets/password

services:
  # Generates the cluster's secret once, derives the witness's secret from it, stores the password, and exits.
  secrets:
    build: ..
    image: lamppost:latest
    pull_policy: never
    network_mode: none
    healthcheck: {disable: true}
    # The password arrives as a file, because `docker inspect` shows environment variables. Compose cannot create that
    # file if this service is read_only.
    configs: [{source: password, target: /new-password}]
    # Compose 5 writes the file at each start, so a `start` without REDIS_PASSWORD would lose the password of `create`.
    environment: {HAS_PASSWORD: "${REDIS_PASSWORD:+true}"}
    # Compose 2 copies that file only into a new container, and creates one only if the service's definition changes.
    # These labels are part of the definition, but Compose does not pass them to the engine.
    deploy: {labels: {password: "${REDIS_PASSWORD:-}"}}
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
        password=$$(tr -d '\r' </new-password)
        if [ -n "$$password" ]; then
          save /nodes/password printf '%s\n' "$$password"
          touch /password-saved
        elif [ -n "$$HAS_PASSWORD" ] && [ ! -e /password-saved ]; then
          echo "REDIS_PASSWORD was set for this container, but is now empty: set it again, or run up" >&2
          exit 2
        fi
        [ -e /nodes/password ] || save /nodes/password basenc --base16 <(head -c 32 /dev/urandom)
        user="default admin sha256:$$(printf %s "$$(</nodes/password)" | sha256sum | cut -c 1-64)"
        [ -e /nodes/access ] || save /nodes/access echo "$$user"
        if [ "$$(</nodes/access)" != "$$user" ]; then
          save /nodes/access echo "$$user"
          sleep 2 # Running nodes reload the file within a second. `up` must not return earlier.
        fi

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

configs:
  password: {content: "${REDIS_PASSWORD:-}\n"}

volumes: {node-a: , node-b: , witness: , cluster-secrets: , witness-secret: }
