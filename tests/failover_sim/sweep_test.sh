#!/usr/bin/env bash
# Runs the first 300 seeds without a witness and with one, which must include the rare events. Also checks that the
# same seeds give the same events in two processes.
#
# usage: sweep_test.sh SIM
set -euo pipefail
counts=$("$1" --seeds 300 --jobs 2 | tee /dev/stderr)
grep -q 'undo of a large DEL' <<<"$counts"
grep -q 'undo of a large RENAME' <<<"$counts"
grep -q 'a crash interrupts an undo' <<<"$counts"
grep -q 'an undo outlasts the wait' <<<"$counts"
grep -q 'a write shares a header' <<<"$counts"
grep -q 'a write waits for the backlog' <<<"$counts"
grep -q 'an event has several frames' <<<"$counts"
grep -q 'an in-sync replica refuses a catch-up' <<<"$counts"
grep -q 'a power failure removes a write that a replica has' <<<"$counts"
grep -q 'a crash loses a batch whose Sync has left' <<<"$counts"
grep -q 'writes in ledger' <<<"$counts"
grep -q 'a client restores losers' <<<"$counts"
grep -q 'a node rejects a write at the limit' <<<"$counts"
grep -q 'both nodes give each other up' <<<"$counts"
grep -q 'a retry may have run elsewhere' <<<"$counts"
"$1" --first 9328 --seeds 1 # The catch-up of a new primary overtakes its first heartbeat.
"$1" --first 9636 --seeds 1 # A narrow link lags for good unless the primary slows down.
"$1" --first 1825 --seeds 1 # A replica with a full disk takes frames, but confirms nothing.
"$1" --first 4227 --seeds 1 # A member that is given up has sent the header of a set, but not its elements.
"$1" --first 402 --seeds 1 # A retry meets a primary that has its write only from an unfinished full Sync.
counts=$("$1" --witness --seeds 300 --jobs 2 | tee /dev/stderr)
grep -q 'check undo' <<<"$counts"
grep -q 'a retry gets the first result' <<<"$counts"
grep -q 'undo of an eviction' <<<"$counts"
grep -q 'a node is forced' <<<"$counts"
grep -q 'the only named disk is lost with writes' <<<"$counts"
grep -q 'a node gives up its peer' <<<"$counts"
grep -q 'a value expires without the peer' <<<"$counts"
grep -q 'a node refuses a call' <<<"$counts"
grep -q 'a write of the record fails its condition' <<<"$counts"
"$1" --witness --first 6145 --seeds 1 # A stuck disk and a long timeout leave little time for a claim.
"$1" --witness --first 1955 --seeds 1 # A replica stays in sync, although each flush takes the whole timeout.
"$1" --witness --first 1222 --seeds 1 # A catch-up follows a full Sync whose values the receiver has skipped.
"$1" --witness --first 4937 --seeds 1 # A resumed full Sync does not cover the request ids that have come since.
"$1" --witness --first 9473 --seeds 1 # A full replica sends the primary a request id whose result it has in part.
diff <("$1" --seeds 20 | tail -n 1) <("$1" --seeds 20 | tail -n 1)
