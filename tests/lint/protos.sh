# The protos follow buf's STANDARD and COMMENTS rules, buf has formatted them, and they are compatible with the baseline
# that ./run fixtures has recorded. proto_rules.py checks their options and comments.
# shellcheck shell=bash
need_tool buf
[ "$LINT_MODE" = check ] || "$BUF" format -w
"$BUF" lint
"$BUF" format -d --exit-code
"$BUF" build --exclude-imports --output -#format=json | python3 tests/lint/proto_rules.py
"$BUF" breaking --against tests/compatibility/protos.binpb
