# promtool accepts the alert rules, and their tests pass. docs/reference/metrics.md lists all metrics that the rules and
# the dashboard use (tests/monitoring/check.py).
# shellcheck shell=bash
need_command promtool
promtool check rules deploy/prometheus/alerts.yaml
promtool test rules deploy/prometheus/alerts_test.yaml
# --syntax-only, because the rule files are only at the configured path once the package is installed.
promtool check config --syntax-only deploy/prometheus/prometheus.yaml
/usr/bin/env python3 tests/monitoring/check.py .
