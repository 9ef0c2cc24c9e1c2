# The protos follow buf's STANDARD and COMMENTS rules, buf has formatted them, and they are compatible with those of
# earlier releases.
# shellcheck shell=bash
find_buf || {
  status=$?
  echo "$WHY_NO_BUF"
  exit "$status"
}
[ "$LINT_MODE" = check ] || "$BUF" format -w
"$BUF" lint
"$BUF" format -d --exit-code
for release in tests/compatibility/*/protos.binpb; do
  "$BUF" breaking --against "$release"
done
