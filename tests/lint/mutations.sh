# The patches with deliberate bugs still apply. CI compiles them, but does not run them.
# shellcheck shell=bash
need_command patch
status=0
for file in tests/mutations/*.patch; do
  found=$(patch --dry-run --force --fuzz=0 -p1 <"$file" 2>&1) && continue
  grep -v succeeded <<<"$found"
  echo "$file no longer applies; tests/mutations/mutated.bzl explains how to refresh it"
  status=1
done
exit "$status"
