#!/usr/bin/env bash
# demo: start three nodes here and show delays, conflicts, a crash and a retry
#
# usage: ./run demo [--keep]
# Installs missing packages, builds, starts nodes A, B and C on loopback (ports 8000 to 8002, or the next free
# ones), runs ten scenarios, one with a function server, one with a pair and its witness, and two with redis-cli,
# checks every result, and stops all processes. With --keep it leaves three empty nodes running, and shows how to use
# them, first in a browser. Logs, data and drawings are in demo-out/. Exit status 0: every result was as expected.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/libraries.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/demo_cluster.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/demo_functions.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/demo_failover.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/demo_redis.sh"

keep=no
case "${1:-}" in
  --keep)
    keep=yes
    shift
    ;;
esac
no_options "$0" "$@"

if [ -t 1 ] && [ -z "${NO_COLOR:-}" ]; then
  title=$'\e[1;34m' does=$'\e[36m' sees=$'\e[32m' off=$'\e[0m'
else
  title='' does='' sees='' off=''
fi
scene() {
  printf '\n%s%s%s\n' "$title" "$*" "$off"
  note_step "$*"
}
tell() { printf '  %s\n' "$*"; }
act() { printf '  %s→ %s%s\n' "$does" "$*" "$off"; }
see() { printf '  %s✓ %s%s\n' "$sees" "$*" "$off"; }

# put NODE KEY VALUE: writes the value, and shows the command and the Lamport time of the write.
put() {
  local answer
  act "lamppost --node $(url "$1") put $2 $3"
  answer=$(ask "$1" put "$2" "$3") || die "node $1 did not accept the write"
  tell "$1 responds: $answer"
}

# expect NODE KEY VALUE: waits up to five seconds for the value, and shows it with its version.
expect() {
  local version
  wait_until 5 "$2 = $3 on node $1" has "$1" "$2" "$3"
  version=$(version_of "$1" "$2") || die "node $1 no longer has $2"
  see "node $1: $2 = $3   version $version"
}

# show_equal_hashes: waits until all nodes have converged, and shows their clocks and equal content hashes.
show_equal_hashes() {
  local node clock hash first=''
  for node in "${NODES[@]}"; do wait_until 30 "node $node to converge" is_converged "$node"; done
  for node in "${NODES[@]}"; do
    clock=$(status_field "$node" counter)
    hash=$(status_field "$node" content_hash)
    see "node $node: clock $clock, content hash $hash"
    [ "$hash" = "${first:=$hash}" ] || die "the content hashes differ"
  done
}

scenario_start() {
  scene 'Leaderless, asynchronous replication: three nodes, and each of them accepts writes'
  local node
  for node in "${NODES[@]}"; do
    act "lamppost-kv --id $node --port ${PORT[$node]} --peers $(peers_of "$node") --enable-faults --tombstone-retention 0"
    start "$node"
  done
  for node in "${NODES[@]}"; do wait_until 15 "node $node to start" is_serving "$node"; done
  put A x 10
  expect B x 10
  expect C x 10
  tell 'A version is COUNTER@NODE, the Lamport time of the write. Every message carries the clock,'
  tell 'so each write has a higher counter than all writes that its node has received.'
}

# Plays the scenarios of the lamppost command and draws each. They fail if the cluster does not behave as they
# predict.
scenarios_drawn() {
  local nodes
  nodes=$(url A),$(url B),$(url C)
  scene 'A to C: delayed replication, concurrent writes and an outage, each with a drawing'
  act "lamppost --nodes $nodes scenario all --draw demo-out"
  "$CLI" --nodes "$nodes" scenario all --draw "$OUT" || die 'a scenario had an unexpected result'
  see 'drawings: demo-out/scenario-A.svg, -B and -C; the .html files are interactive'
  local node
  for node in "${NODES[@]}"; do wait_until 20 "node $node to collect the tombstones" has_tombstones "$node" 0; done
}

scenario_crash() {
  local node keys count=2000
  scene "D. A crash: C is killed (kill -9), $count keys are written, one is deleted, and C returns"
  act 'kill -9 C'
  end C KILL
  seq 1 "$count" | sed 's/.*/{"key":"item-&","value":"value &"}/' >"$OUT/items.jsonl"
  act "lamppost --node $(url A) load items.jsonl; lamppost --node $(url B) del x"
  ask_within 60s A load "$OUT/items.jsonl" >/dev/null
  ask B del x >/dev/null
  keys=$(status_field A keys)
  tell "A has $keys keys. C is down, so A and B keep the tombstone of x until C returns:"
  wait_until 10 'B to receive the deletion' has_tombstones B 1
  see 'node B: 1 tombstone; garbage collection is blocked by C'
  act 'C restarts with its old data'
  start C
  wait_until 30 "item-$count on C" has C "item-$count" "value $count"
  show_equal_hashes
  is_absent C x || die 'node C does not report that x is deleted'
  see 'node C: x is deleted there too'
  for node in "${NODES[@]}"; do
    wait_until 20 "node $node to collect the tombstone" has_tombstones "$node" 0
    keys=$(status_field "$node" keys)
    see "node $node: $keys keys, 0 tombstones: all nodes have the deletion, so the tombstone is garbage collected"
  done
}

scenario_session() {
  local answer
  scene 'E. Read-your-writes with a session on another node, and a value that expires'
  act "lamppost --node $(url A) put cart apples --session session.json --replicas 2"
  answer=$(ask A put cart apples --session "$OUT/session.json" --replicas 2) || die 'A did not accept the write'
  tell "A responds: $answer"
  act "lamppost --node $(url C) get cart --session session.json"
  [ "$(ask C get cart --session "$OUT/session.json")" = apples ] || die 'C returned older data than the session'
  see 'node C: cart = apples; it waited for the write if necessary'
  act "lamppost --node $(url B) put offer today --ttl 3s"
  ask B put offer today --ttl 3s >/dev/null
  expect C offer today
  wait_until 10 'the offer to expire' is_absent C offer
  see 'node C: offer has expired'
}

scenario_member() {
  local keys
  scene 'F. A fourth node joins the running cluster, and is removed again'
  act "lamppost-kv --id D --port ${PORT[D]} --peers $(peers_of D)"
  start D
  wait_until 15 'node D to start' is_serving D
  act "lamppost --node $(url B) member add $(url D)"
  ask_within 10s B member add "$(url D)" >/dev/null
  NODES=(A B C D)
  show_equal_hashes
  keys=$(status_field D keys)
  see "node D: $keys keys"
  act "lamppost --node $(url B) member remove D --yes"
  end D TERM
  ask B member remove D --yes >/dev/null
  NODES=(A B C)
  show_equal_hashes
}

# Starts the console, and shows the address of its page.
start_console() {
  local port
  port=$(free_port_from 8080)
  "$CLI" --nodes "$(url A),$(url B),$(url C)" --server "$(rpc_url)" console --listen "127.0.0.1:$port" \
    --metrics "$(metrics_of A),$(metrics_of B),$(metrics_of C)" >"$OUT/console.log" 2>&1 &
  CONSOLE_PID=$!
  disown
  wait_until 10 'the console to start' grep -q http "$OUT/console.log"
  see "$(cat "$OUT/console.log")"
}

show_usage_of_nodes() {
  # A new cluster has no keys and small counters, which are easier to read.
  local node
  stop_all
  rm -rf "$OUT"/data/[A-D]
  for node in "${NODES[@]}"; do start "$node"; done
  await_health A
  scene 'Three empty nodes and the function server continue to run'
  start_console
  tell "dist/lamppost --node $(url A),$(url B),$(url C) put greeting hello"
  tell "dist/lamppost --node $(url C) get greeting"
  tell "dist/lamppost --node $(url B) status"
  tell "dist/lamppost --server $(rpc_url) functions"
  tell "dist/lamppost --server $(rpc_url) call reverse text=hello"
  tell "To stop them: kill ${PID[A]} ${PID[B]} ${PID[C]} $RPC_PID $CONSOLE_PID      Logs: demo-out/*.log"
}

[ -x dist/lamppost ] || say "the first run installs packages and compiles: 5 to 10 minutes on 2 cores"
bash "$LAMPPOST_TOP/tools/run.d/build.sh" >/dev/null
need_programs demo
rm -rf "$OUT"
mkdir -p "$OUT/data"
choose_ports
at_exit stop_all
at_exit stop_rpc
scenario_start
scenarios_drawn
scenario_crash
scenario_session
scenario_member
scenario_functions
scenario_pair
scenario_redis
if [ "$keep" = yes ]; then
  show_usage_of_nodes
  PID=() RPC_PID=''
else
  scene 'Done: every result was as expected. All processes are stopped.'
fi
