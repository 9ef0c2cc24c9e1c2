#!/usr/bin/env bash
# Nodes of two builds replicate with each other, and each opens the data directory of the other.
#
# usage: two_builds_test.sh DIRECTORY ARCHIVE     the results of ./run build and ./run package
LAMPPOST_TOP=$PWD
source tools/run.d/lib/common.sh
source tools/run.d/lib/demo_cluster.sh

CLI=$1/lamppost
OUT=$(mktemp -d)
NODES=(A B)
at_exit rm -rf "$OUT"
at_exit stop_all
choose_ports
mkdir "$OUT/archive"
tar -xzf "$2" -C "$OUT/archive" --strip-components=1
builds=("$1" "$OUT/archive/bin")

# start_with NODE BUILD
start_with() {
  KV=${builds[$2]}/lamppost-kv
  start "$1"
  wait_until 30 "node $1 to start" is_serving "$1"
}

hash_is() { [ "$(status_field "$1" content_hash)" = "$2" ]; }

round=0
# Each start turns the log of the previous process into a table, so both builds read logs and tables of the other.
for signal in KILL TERM KILL TERM; do
  # Each node starts without its peer, so its data can only come from its own disk.
  for index in 0 1; do
    node=${NODES[index]}
    start_with "$node" $(((round + index) % 2))
    [ "$round" = 0 ] || hash_is "$node" "$hash" || die "node $node has lost data in round $round"
    [ "$node" = B ] || end A "$signal"
  done
  start_with A $((round % 2))
  for node in "${NODES[@]}"; do
    seq 5000 | sed "s/.*/{\"key\":\"$node$round-&\",\"value\":\"&\"}/" >"$OUT/keys"
    ask_within 60s "$node" load "$OUT/keys" >/dev/null
    ask_within 60s "$node" del "$node$round-1" >/dev/null
    ask_within 60s "$node" incr visits >/dev/null
  done
  round=$((round + 1))
  for node in "${NODES[@]}"; do wait_until 30 "node $node to count all visits" has "$node" visits $((2 * round)); done
  for node in "${NODES[@]}"; do wait_until 30 "node $node to converge" is_converged "$node"; done
  for node in "${NODES[@]}"; do wait_until 30 "node $node to collect tombstones" has_tombstones "$node" 0; done
  hash=$(status_field A content_hash)
  wait_until 30 "equal hashes" hash_is B "$hash"
  for node in "${NODES[@]}"; do end "$node" "$signal"; done
done
echo "both builds replicate, and read the data of the other"
