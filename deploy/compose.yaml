# The two labs: three nodes, a function server and the console (docs/pair/docker.md). Only this machine can reach them.
#
#   docker compose -f deploy/compose.yaml up --build --wait
#   docker compose -f deploy/compose.yaml exec lab bash
#
# All services share the network of the service "lab", so the commands of docs/labs/lab.md work there unchanged.
name: lamppost-labs

x-service: &service
  image: lamppost:latest
  pull_policy: never
  network_mode: service:lab

services:
  # A container in which you run your commands. The symbolic link makes the path dist/lamppost work.
  lab:
    build: ..
    image: lamppost:latest
    pull_policy: never
    command: [sh, -c, "ln -sfn /usr/bin dist && exec sleep infinity"]
    init: true
    # Each service needs a health check, because `up --wait` of Compose 2.26 fails if one is disabled.
    healthcheck: {test: [CMD, test, -x, dist/lamppost]}
    volumes: ["lab:/var/lib/lamppost"]
    ports:
      - 127.0.0.1:5000:5000
      - 127.0.0.1:8000-8002:8000-8002
      - 127.0.0.1:8080:8080

  # --insecure lets a server accept the connections that Docker forwards from this machine.
  a:
    <<: *service
    command: lamppost-kv --id A --peers 127.0.0.1:8001,127.0.0.1:8002 --enable-faults --insecure
    environment: {LAMPPOST_KV_PORT: 8000}
    volumes: ["node-a:/var/lib/lamppost"]
  b:
    <<: *service
    command: lamppost-kv --id B --peers 127.0.0.1:8000,127.0.0.1:8002 --enable-faults --insecure
    environment: {LAMPPOST_KV_PORT: 8001}
    volumes: ["node-b:/var/lib/lamppost"]
  c:
    <<: *service
    command: lamppost-kv --id C --peers 127.0.0.1:8000,127.0.0.1:8001 --enable-faults --insecure
    environment: {LAMPPOST_KV_PORT: 8002}
    volumes: ["node-c:/var/lib/lamppost"]
  functions:
    <<: *service
    command: lamppost-rpc --id functions --enable-faults --insecure
    stop_grace_period: 20s
    volumes: ["functions:/var/lib/lamppost"]

  console:
    <<: *service
    command: lamppost --nodes 127.0.0.1:8000,127.0.0.1:8001,127.0.0.1:8002 console --listen 0.0.0.0:8080
    healthcheck: {test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/8080"]}
    # The console exits if no node responds at its start, and `restart` ignores depends_on.
    restart: on-failure
    depends_on:
      a: {condition: service_healthy}
      b: {condition: service_healthy}
      c: {condition: service_healthy}
      functions: {condition: service_healthy}

volumes: {lab: , node-a: , node-b: , node-c: , functions: }
