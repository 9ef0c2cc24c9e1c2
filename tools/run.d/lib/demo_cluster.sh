# Starts, queries and kills the nodes of the demo. Sourced after common.sh. Sets OUT, CLI, NODES, PORT and PID.
# shellcheck shell=bash

OUT=$LAMPPOST_TOP/demo-out
KV=$LAMPPOST_TOP/dist/lamppost-kv
CLI=$LAMPPOST_TOP/dist/lamppost
NODES=(A B C)
declare -A PORT PID

port_is_free() { ! (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# free_port_from PORT: prints the first free port.
free_port_from() {
  local port=$1
  until port_is_free "$port"; do ((++port)); done
  echo "$port"
}

# Chooses the ports 8000 to 8003, or the next four free ones. Node D, which joins later, has the last one.
choose_ports() {
  local base
  for base in $(seq 8000 10 8500); do
    if port_is_free "$base" && port_is_free $((base + 1)) && port_is_free $((base + 2)) &&
      port_is_free $((base + 3)); then
      PORT=([A]=$base [B]=$((base + 1)) [C]=$((base + 2)) [D]=$((base + 3)))
      return
    fi
  done
  die "no four free ports in a row between 8000 and 8503"
}

url() { echo "http://127.0.0.1:${PORT[$1]}"; }

peers_of() {
  local node list=''
  for node in "${NODES[@]}"; do [ "$node" = "$1" ] || list+=${list:+,}$(url "$node"); done
  echo "$list"
}

# start NODE [OPTION…]: starts the process without waiting until it serves.
start() {
  "$KV" --id "$1" --port "${PORT[$1]}" --peers "$(peers_of "$1")" --data-dir "$OUT/data/$1" --enable-faults \
    --tombstone-retention 0 --metrics-port 0 "${@:2}" >>"$OUT/$1.log" 2>&1 &
  PID[$1]=$!
  disown
}

# metrics_of NODE: prints NODE=ADDRESS for the console. The node has logged the port that it has chosen.
metrics_of() { echo "$1=127.0.0.1:$(sed -n 's/.*metrics_port[^0-9]*\([0-9]*\).*/\1/p' "$OUT/$1.log" | tail -n 1)"; }

# wait_until SECONDS DESCRIPTION COMMAND…: repeats the command until it succeeds.
wait_until() {
  local deadline=$((SECONDS + $1)) description=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || die "timed out waiting for $description (logs: $OUT/*.log)"
    sleep 0.05
  done
}

# ask NODE COMMAND…: runs a lamppost command at the node, with a timeout of 3 seconds. Prints its output and
# returns its exit status.
ask() { ask_within 3s "$@"; }
ask_within() {
  local timeout=$1 node=$2
  shift 2
  "$CLI" --node "$(url "$node")" --timeout "$timeout" "$@"
}

# field NAME: prints the first field with that name in the JSON text on standard input, without quotes.
field() {
  local json
  json=$(cat)
  [[ $json =~ \"$1\":\"?([^\",}]*) ]] && echo "${BASH_REMATCH[1]}"
}

# status_of NODE: prints the status as JSON. Ignores the exit code, which is the verdict on the whole cluster.
status_of() { ask "$1" status -o json || true; }
status_field() { status_of "$1" | field "$2"; }
# await_health NODE: waits until the cluster of the node serves and is safe.
await_health() {
  local verdict
  verdict=$(ask "$1" health --wait 60s) || die "timed out waiting for the cluster: $verdict (logs: $OUT/*.log)"
}
# version_of NODE KEY: prints the version of the key as COUNTER@NODE.
version_of() {
  ask "$1" get "$2" -o json | sed -n 's/.*"version":{"counter":\([0-9]*\),"node_id":"\([^"]*\)".*/\1@\2/p'
}
is_serving() { [[ $(status_field "$1" incarnation) == [1-9]* ]]; }
has() { [ "$(ask "$1" get "$2" 2>/dev/null)" = "$3" ]; }
is_absent() {
  local status=0
  ask "$1" get "$2" >/dev/null 2>&1 || status=$?
  [ "$status" = 1 ]
}
has_tombstones() { [ "$(status_field "$1" tombstones)" = "$2" ]; }
is_converged() { status_of "$1" | grep -q '"converged":true'; }

end() {
  kill "-$2" "${PID[$1]}" 2>/dev/null || true
  while kill -0 "${PID[$1]}" 2>/dev/null; do sleep 0.02; done
  unset "PID[$1]"
}

stop_all() {
  local node
  for node in "${!PID[@]}"; do kill -TERM "${PID[$node]}" 2>/dev/null || true; done
  for node in "${!PID[@]}"; do
    while kill -0 "${PID[$node]}" 2>/dev/null; do sleep 0.02; done
  done
}
