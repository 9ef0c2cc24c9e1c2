# The scenario of the demo with the Redis protocol. It has two nodes of its own, because --redis-port selects the hybrid
# clock. Sourced after demo_cluster.sh; uses scene, tell, act, see and show_equal_hashes of demo.sh.
# shellcheck shell=bash

declare -A REDIS_PORT

ask_redis() { timeout 10 redis-cli -p "${REDIS_PORT[$1]}" --no-raw "${@:2}"; }
redis_answers() { [ "$(ask_redis "$1" "${@:3}")" = "$2" ]; }

# redis NODE REPLY COMMAND…: shows the command, and checks its reply.
redis() {
  local node=$1 expected=$2 reply
  shift 2
  act "redis-cli -p ${REDIS_PORT[$node]} $*"
  reply=$(ask_redis "$node" "$@") || die "node $node did not answer $*"
  [ "$reply" = "$expected" ] || die "node $node answered $* with $reply instead of $expected"
  see "node $node: $reply"
}

start_redis_nodes() {
  local node
  PORT[X]=$(free_port_from $((PORT[D] + 1)))
  PORT[Y]=$(free_port_from $((PORT[X] + 1)))
  # Not 6379, so that no application on this machine mistakes a node for its Redis.
  REDIS_PORT[X]=$(free_port_from 6380)
  REDIS_PORT[Y]=$(free_port_from $((REDIS_PORT[X] + 1)))
  for node in "${NODES[@]}"; do
    act "lamppost-kv --id $node --port ${PORT[$node]} --peers $(peers_of "$node") --redis-port ${REDIS_PORT[$node]} --enable-faults"
    start "$node" --redis-port "${REDIS_PORT[$node]}"
  done
  for node in "${NODES[@]}"; do wait_until 15 "node $node to start" redis_answers "$node" '(nil)' GET visits; done
}

scenario_redis() {
  local node NODES=(X Y)
  scene 'H. Redis clients at two nodes: a cut, increments on both sides, a logout against a renewal'
  if ! command -v redis-cli >/dev/null; then
    echo 'SKIPPED the scenario with Redis: redis-cli is not installed'
    return 0
  fi
  start_redis_nodes
  redis X OK SET visits 10
  redis X OK SET session:4f1c alice EX 1800
  wait_until 10 'the session at node Y' redis_answers Y '"alice"' GET session:4f1c
  redis Y '"alice"' GET session:4f1c

  act "lamppost --node $(url X) fault cut X Y"
  ask X fault cut X Y >/dev/null
  tell 'Both nodes count visits. Alice logs out at X; then Y, which does not know that, renews her session.'
  redis X '(integer) 11' INCR visits
  redis Y '(integer) 15' INCRBY visits 5
  redis X '(integer) 1' DEL session:4f1c
  redis Y '(integer) 1' EXPIRE session:4f1c 3600

  act "lamppost --node $(url X) fault clear"
  ask X fault clear >/dev/null
  for node in "${NODES[@]}"; do wait_until 30 "the sum at node $node" redis_answers "$node" '"16"' GET visits; done
  show_equal_hashes
  for node in "${NODES[@]}"; do
    redis "$node" '"16"' GET visits
    redis "$node" '(nil)' GET session:4f1c
  done
  tell 'Every increment counts, and the renewal has not undone the logout. A renewal with SET would have: docs/redis.md'
  for node in "${NODES[@]}"; do end "$node" TERM; done
}
