#!/usr/bin/env bash
# Draws a replay into each type of file. Checks that drawing does not change the run, that the drawings have
# content, and that invalid options are rejected.
#
# usage: draw_test.sh SIM
set -euo pipefail
sim=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
  echo "FAILED: $*"
  exit 1
}
hash_of() {
  grep '^trace hash' <<<"$1"
}

plain=$(hash_of "$("$sim" --replay 6 --brief)")
[[ -n $plain ]] || fail "the simulator printed no trace hash"
for end in jsonl svg html shiviz playground; do
  drawn=$(hash_of "$("$sim" --replay 6 --brief --draw "$work/6.$end")")
  [[ $plain == "$drawn" ]] || fail "drawing into a .$end file changed the run: $plain became $drawn"
done
"$sim" --replay 6 --brief --draw "$work/again.jsonl" >/dev/null
cmp "$work/6.jsonl" "$work/again.jsonl" || fail "two drawings of the same run differ"

for kind in send receive write start; do
  grep -q "\"kind\":\"$kind\"" "$work/6.jsonl" || fail "the drawing has no event of kind $kind"
done
[[ $(grep -c 'data-arrow=' "$work/6.svg") -gt 100 ]] || fail "the picture has at most 100 arrows"
grep -q 'data-arrow=' "$work/6.html" || fail "the web page has no arrows"
[[ $(wc -l <"$work/6.shiviz") -gt 100 ]] || fail "the log for ShiViz has at most 100 lines"

"$sim" --replay 8 --brief --draw "$work/pair.svg" >/dev/null
[[ $(grep -c 'data-arrow=' "$work/pair.svg") -gt 20 ]] || fail "the picture of a pair has at most 20 arrows"

"$sim" --replay 6 --brief --draw "$work/part.jsonl" --from-ms 1000 --until-ms 1200 >/dev/null
[[ -s $work/part.jsonl ]] || fail "the drawing of a part of the run is empty"
[[ $(wc -l <"$work/part.jsonl") -lt $(wc -l <"$work/6.jsonl") ]] || fail "the time range omits no events"

expect_rejected() {
  local message status=0
  message=$("$sim" "$@" 2>&1 >/dev/null) || status=$?
  [[ $status == 2 && -n $message ]] || fail "$*: expected status 2 and a message, got $status: $message"
}
expect_rejected --replay 6 --draw "$work/6.png"
expect_rejected --replay 6 --draw "$work/no/such/folder/6.svg"
expect_rejected --replay 6 --draw "$work/late.svg" --from-ms 100000000
expect_rejected --replay 6 --from-ms 5
expect_rejected --draw "$work/6.svg"
