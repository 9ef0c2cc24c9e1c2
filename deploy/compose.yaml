# Three nodes and a function server on one machine. Only this machine can reach them.
# With the hybrid clock, the later of two concurrent writes wins (docs/merging.md).
#
#   ./run image
#   docker load --input dist/lamppost-*-image.tar
#   docker compose --file deploy/compose.yaml up
name: lamppost

services:
  a:
    image: lamppost:latest
    environment: {LAMPPOST_KV_ID: A, LAMPPOST_KV_PEERS: "b:8000,c:8000", LAMPPOST_KV_CLOCK: hybrid}
    volumes: ["a:/var/lib/lamppost"]
    ports: ["127.0.0.1:8000:8000"]
    restart: unless-stopped
  b:
    image: lamppost:latest
    environment: {LAMPPOST_KV_ID: B, LAMPPOST_KV_PEERS: "a:8000,c:8000", LAMPPOST_KV_CLOCK: hybrid}
    volumes: ["b:/var/lib/lamppost"]
    ports: ["127.0.0.1:8001:8000"]
    restart: unless-stopped
  c:
    image: lamppost:latest
    environment: {LAMPPOST_KV_ID: C, LAMPPOST_KV_PEERS: "a:8000,b:8000", LAMPPOST_KV_CLOCK: hybrid}
    volumes: ["c:/var/lib/lamppost"]
    ports: ["127.0.0.1:8002:8000"]
    restart: unless-stopped
  functions:
    image: lamppost:latest
    command: lamppost-rpc
    environment: {LAMPPOST_RPC_INSECURE: "true"}  # Other containers can call it.
    volumes: ["functions:/var/lib/lamppost"]
    ports: ["127.0.0.1:5000:5000"]
    restart: unless-stopped

volumes: {a: , b: , c: , functions: }
