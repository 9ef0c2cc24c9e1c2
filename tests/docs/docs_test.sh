#!/usr/bin/env bash
# Runs the commands in the documentation in order, without pauses and retries: the lines that begin with "$ " in
# console blocks, the curl and grpcurl calls in tables, and the lamppost commands in the last column of tables. A code
# block with a path after its language is a file, which is written first.
#
# The test adapts the commands to its machine. Programs in dist/ are replaced by the built ones. The ports 8000 to 8004,
# 8080, 8100, 8101, 5000 to 5003, 6379, 6380, 6382, 6383, 26379 and 26380 are replaced by free ones, also where they are
# the default. A trace does not wait for a reader to type. Commands of ./run are not executed; the test only checks that
# their verbs exist. As in the reader's shell, variables last from one command to the next, $! is the latest server, and
# `kill $(jobs -p)` stops all servers. PAGE#SECTION stands for the beginning of a page and one of its sections.
#
# usage: docs_test.sh [--check-output] LAMPPOST_KV LAMPPOST_RPC LAMPPOST RUN_D PAGE…
# With --check-output, each command must print the lines that follow it in its console block; … stands for any text.
# Random request ids and incarnations may differ, and so may Lamport counters, which depend on the order of messages.
# Without that option, later pages use the servers of earlier ones, so no page stops the servers.
# $GRPCURL is the path of grpcurl. If it is empty, the grpcurl calls are skipped. If redis-cli or redis-server
# is not installed, its first command and the rest of that page are skipped. $REDIS_SERVER, if it is set,
# is the path of redis-server.
set -euo pipefail
declare -A path_of=([redis-cli]=redis-cli [redis-server]=${REDIS_SERVER-redis-server})

checks_output=no
if [ "$1" = --check-output ]; then
  checks_output=yes
  shift
fi
kv=$(realpath -s "$1") rpc=$(realpath -s "$2") cli=$(realpath -s "$3") run_d=$(realpath -s "$4")
shift 4
GRPCURL=${GRPCURL:+$(realpath -s "$GRPCURL")}
PATH=$PATH:$(dirname "$kv") # For import --dry-run.
work=$(mktemp -d "${TEST_TMPDIR:-/tmp}/docs.XXXXXX")
pids=()
stop_servers() {
  local pid
  for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
  for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
  pids=()
}

finish() {
  local status=$?
  if [ "$status" != 0 ]; then
    tail -n 20 "$work"/*.log || true
    # The summary of ./run test shows only the last line.
    echo "the latest command was '${command:-}', and the latest output ends with '$(tail -n 1 "$work/output" 2>/dev/null)'"
  fi
  stop_servers
  rm -rf "$work"
}
trap finish EXIT

free_ports() {
  # All sockets are open at the same time, so that the ports differ.
  python3 -c 'import socket
s = [socket.socket() for _ in range(16)]
for one in s: one.bind(("127.0.0.1", 0))
print(*[one.getsockname()[1] for one in s])'
}
read -r port_a port_b port_c port_tls port_rpc port_functions port_faults port_tls_rpc port_console \
  redis_a redis_b redis_token redis_source sentinel_a sentinel_b port_own < <(free_ports)
export LAMPPOST_NODE=127.0.0.1:$port_a # Replaces the default node of commands without --node.

# Writes the files that a page contains.
write_files_of() {
  to_local <"$1" | awk -v work="$work" '
    /^```[a-z]+ [A-Za-z0-9_.\/]+$/ {
      file = work "/" $2
      folder = file
      sub(/\/[^\/]*$/, "", folder)
      system("mkdir -p " folder)
      printf "" > file
      next
    }
    /^```/ { file = "" }
    file != "" { print > file }'
}

# Prints the commands of a page, one per line, and joins lines that end with a backslash. A table row in which grpcurl or
# curl has an argument must contain exactly one call.
commands_of() {
  awk '
    /^```/ { block = block == "" ? $0 : ""; next }
    block == "```console" && /^\$ / {
      command = substr($0, 3)
      while (sub(/\\$/, "", command) && (getline) > 0) command = command $0
      print command
    }
    block == "" && match($0, /`lamppost [^`]+` \|$/) { print substr($0, RSTART + 1, RLENGTH - 4) }
    block == "" && /^\|.*curl [^|]/ {
      if (gsub(/curl/, "&") != 1 || !match($0, /`(grp)?curl [^`]+`/)) {
        print FILENAME ": this table row must contain exactly one call of curl or grpcurl: " $0 > "/dev/stderr"
        exit 1
      }
      print substr($0, RSTART + 1, RLENGTH - 2)
    }' "$1"
}

# A free port can begin with the digits of an example port, so each pattern ends at a word boundary.
to_local() {
  sed -e "s|127.0.0.1:8000\b|127.0.0.1:$port_a|g; s|127.0.0.1:8001\b|127.0.0.1:$port_b|g; s|127.0.0.1:8002\b|127.0.0.1:$port_c|g" \
    -e "s|127.0.0.2:8001\b|127.0.0.2:$port_b|; s|127.0.0.3:8002\b|127.0.0.3:$port_c|; s|\", 5000)|\", $port_rpc)|" \
    -e "s|127.0.0.1:8003\b|127.0.0.1:$port_tls|g; s|--port 8003\b|--port $port_tls|; s|127.0.0.1:8080\b|127.0.0.1:$port_console|" \
    -e "s|127.0.0.1:8004\b|127.0.0.1:$port_own|g; s|--port 8004\b|--port $port_own|" \
    -e "s|127.0.0.1:5003\b|127.0.0.1:$port_tls_rpc|g; s|--port 5003\b|--port $port_tls_rpc|" \
    -e "s|127.0.0.1:5000\b|127.0.0.1:$port_rpc|g; s|--port 5000\b|--port $port_rpc|" \
    -e "s|127.0.0.1:5001\b|127.0.0.1:$port_functions|g; s|--port 5001\b|--port $port_functions|" \
    -e "s|127.0.0.1:5002\b|127.0.0.1:$port_faults|g; s|--port 5002\b|--port $port_faults|" \
    -e "s|port 8000\b|port $port_a|; s|port 8001\b|port $port_b|; s|--port 8002\b|--port $port_c|" \
    -e "s|trace --for 30s|trace --for 500ms|" \
    -e "s|^dist/lamppost-kv &$|dist/lamppost-kv --port $port_a \&|" \
    -e "s|\b8100\b|$port_a|; s|\b8101\b|$port_b|" \
    -e "s|\b6379\b|$redis_a|; s|\b6380\b|$redis_b|; s|\b6382\b|$redis_token|" \
    -e "s|\b26379\b|$sentinel_a|; s|\b26380\b|$sentinel_b|" \
    -e "s|\b6383\b|$redis_source|; s|redis-cli |&--no-raw |; s|^redis-server|${path_of[redis-server]}|" \
    -e "s|^dist/lamppost-kv|$kv|; s|^dist/lamppost-rpc|$rpc|; s|^dist/lamppost|$cli|; s|^! dist/lamppost|! $cli|; s|^lamppost watch .*|& --timeout 1s|; s|^lamppost |$cli --node 127.0.0.1:$port_a |; s|^grpcurl|${GRPCURL:-}|"
}

run_command() {
  if ! (cd "$work" && eval "$1") >"$work/output" 2>&1; then
    echo "this command fails: $1" >&2
    cat "$work/output" >&2
    exit 1
  fi
}

# Fails if a server has exited, unless a page has killed it with SIGKILL.
check_servers() {
  local pid status running=()
  for pid in "${pids[@]}"; do
    if kill -0 "$pid" 2>/dev/null; then
      running+=("$pid")
    else
      wait "$pid" && status=0 || status=$?
      [ "$status" = 137 ] || { echo "a command in the background has exited with $status" >&2; exit 1; }
    fi
  done
  pids=("${running[@]}")
}

# Replaces UUIDs, the counters in timestamps such as 7@A.1, and the numbers of the clocks in JSON. Other numbers stay.
mask_changing_parts() {
  sed -E 's/\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b/UUID/g; s/\b[0-9]+@/N@/g
    s/("clock":|"(counter|incarnation)": ")[0-9]+/\1N/g'
}

# check_output PAGE N: compares the output of the last command with the lines after the Nth command of the page.
check_output() {
  local shown pattern
  shown=$(awk -v wanted="$2" '/^```/ { is_output = 0 } /^\$ / { while (/\\$/) getline; is_output = ++n == wanted; next }
    is_output' "$1")
  pattern=$(to_local <<<"$shown" | mask_changing_parts | sed 's/[][*?(\\]/\\&/g; s/…/*/g')
  # shellcheck disable=SC2053 # The right side is a pattern.
  [[ $(mask_changing_parts <"$work/output") == $pattern ]] && return
  printf '%s: command %s should print\n%s\nbut prints\n%s\n' "$1" "$2" "$shown" "$(<"$work/output")" >&2
  exit 1
}

ran=0
ln -s "$PWD/proto" "$work/proto"
mkdir "$work/dist" && ln -s "$cli" "$work/dist/lamppost" # For a command that runs another one.
# A copy, because pip builds in the folder of the sources.
if [ -d clients/python ]; then cp -rL --parents clients/python "$work"; fi
for page in "$@"; do
  name=$page
  if [[ $page == *#* ]]; then
    awk -v heading="## ${page#*#}" '/^## / { is_other = $0 != heading } !is_other' "${page%#*}" >"$work/section.md"
    page=$work/section.md
  fi
  write_files_of "$page"
  commands=$(commands_of "$page")
  number=0
  while IFS= read -r command; do
    number=$((number + 1))
    if [[ $command =~ ^(until )?(redis-cli|redis-server) ]] &&
      ! command -v "${path_of[${BASH_REMATCH[2]}]}" >/dev/null; then
      echo "SKIPPED $name from command $number on: ${BASH_REMATCH[2]} was not found"
      break
    fi
    local_command=$(to_local <<<"$command")
    case $command in
      '') continue ;;
      *'kill -9 $!'*)
        run_command "${local_command/'$!'/${pids[-1]}}"
        [ "$checks_output" = no ] || check_output "$page" "$number"
        unset 'pids[-1]'
        ;;
      'kill $(jobs -p)')
        check_servers
        [ "$checks_output" = no ] || stop_servers
        ;;
      'export '* | [a-z]*'=$!') eval "$local_command" ;;
      './run '*)
        verb=$(cut -d' ' -f2 <<<"$command")
        [ -f "$run_d/$verb.sh" ] || { echo "$page: ./run has no verb '$verb'" >&2; exit 1; }
        ;;
      'dist/lamppost'*' &' | 'redis-server '*' &')
        (cd "$work" && eval "exec ${local_command% &}") >"$work/server-$ran.log" 2>&1 &
        pids+=($!)
        ;;
      grpcurl*)
        if [ -z "${GRPCURL:-}" ]; then
          echo "SKIPPED the grpcurl calls of $name: \$GRPCURL is not set; ./run test installs grpcurl"
          continue
        fi
        ;&
      *)
        run_command "$local_command"
        [ "$checks_output" = no ] || check_output "$page" "$number"
        ;;
    esac
    ran=$((ran + 1))
  done <<<"$commands"
done
check_servers
echo "$ran commands ran"
[ "$ran" -ge 2 ]
