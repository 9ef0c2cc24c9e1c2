"""Checks that docs/reference/metrics.md, docs/pair/troubleshooting.md, the dashboard and the alert rules agree.

- docs/reference/metrics.md lists every metric that a panel, an alert rule or a test of a rule uses;
- every alert has a test, and a link to the section of docs/pair/troubleshooting.md that names it;
- every panel has a query, and all queries use the data source that is selected at the top of the dashboard.

tests/integration/metrics_test.cc checks that real servers export the metrics of docs/reference/metrics.md.

usage: check.py TOP     prints each offence; exit status 1 if there is any
"""

import json
import os
import re
import sys

DASHBOARD = "deploy/grafana/lamppost.json"
RULES = "deploy/prometheus/alerts.yaml"
RULE_TESTS = "deploy/prometheus/alerts_test.yaml"
METRICS = "docs/reference/metrics.md"
RUNBOOK = "docs/pair/troubleshooting.md"

# Metrics that Prometheus itself adds.
OF_PROMETHEUS = {"up"}
METRIC = re.compile(r"\b(?:lamppost|process)_[a-z0-9_]+\b|\bup\b(?=\{)")
HISTOGRAM_SUFFIXES = ["_bucket", "_sum", "_count"]


def documented(page):
    """Returns the names of all series that the lists of docs/reference/metrics.md describe."""
    items = re.findall(r"^- `([a-z0-9_]+)[^`]*`( \(histogram\))?", page, re.MULTILINE)
    return {name + suffix for name, is_histogram in items for suffix in (HISTOGRAM_SUFFIXES if is_histogram else [""])}


def unknown_metrics(text, where, known):
    names = set(METRIC.findall(text))
    return [f"{where}: there is no metric {name} in {METRICS}" for name in sorted(names - known - OF_PROMETHEUS)]


def sections_of_alerts(page):
    """Returns "ALERT: PAGE#ANCHOR" for each alert that a section names."""
    parts = re.split(r"(?m)^## (.+)\n", page)
    return [f"{alert}: {RUNBOOK}#{heading.lower().replace(' ', '-')}"
            for heading, text in zip(parts[1::2], parts[2::2]) for alert in re.findall(r"`(Lamppost\w+)`", text)]


def differences(have, want, have_name, want_name):
    return [f"{have_name} has {name}, which {want_name} has not" for name in sorted(set(have) - set(want))] + [
        f"{want_name} has {name}, which {have_name} has not" for name in sorted(set(want) - set(have))
    ]


def check_alerts(texts, known):
    alerts = re.findall(r"^ +- alert: (\w+)$", texts[RULES], re.MULTILINE)
    tested = re.findall(r"alertname: (\w+)", texts[RULE_TESTS])
    linked = [": ".join(each) for each in re.findall(r"(?s)- alert: (\w+).*?runbook: (\S+)", texts[RULES])]
    offences = [] if alerts else [f"{RULES}: there are no alerts"]
    if len(alerts) != len(set(alerts)):
        offences.append(f"{RULES}: two alerts have one name")
    offences += differences(alerts, tested, RULES, RULE_TESTS)
    offences += differences(linked, sections_of_alerts(texts[RUNBOOK]), RULES, RUNBOOK)
    for path in [RULES, RULE_TESTS]:
        offences += unknown_metrics(texts[path], path, known)
    return offences


def check_panel(panel, known):
    where = f"{DASHBOARD}: {panel['title']}"
    offences = [] if panel.get("targets") else [f"{where}: there is no query"]
    for target in panel.get("targets", []):
        offences += unknown_metrics(target["expr"], where, known)
        if not METRIC.search(target["expr"]):
            offences.append(f"{where}: a query names no metric")
        if target["datasource"]["uid"] != "${datasource}":
            offences.append(f"{where}: a query has a data source of its own")
    return offences


def check_dashboard(texts, known):
    dashboard = json.loads(texts[DASHBOARD])
    offences, ids = [], set()
    for panel in dashboard["panels"]:
        if panel["id"] in ids:
            offences.append(f"{DASHBOARD}: two panels have the id {panel['id']}")
        ids.add(panel["id"])
        if panel["type"] != "row":
            offences += check_panel(panel, known)
    variables = {variable["name"]: variable["type"] for variable in dashboard["templating"]["list"]}
    if variables.get("datasource") != "datasource":
        offences.append(f"{DASHBOARD}: the data source cannot be chosen")
    return offences


def check(top):
    texts = {}
    for path in [DASHBOARD, RULES, RULE_TESTS, METRICS, RUNBOOK]:
        with open(os.path.join(top, path), encoding="utf-8") as file:
            texts[path] = file.read()
    known = documented(texts[METRICS])
    offences = [] if known else [f"{METRICS}: there are no metrics"]
    return offences + check_alerts(texts, known) + check_dashboard(texts, known)


if __name__ == "__main__":
    found = check(sys.argv[1])
    for offence in found:
        print(offence)
    sys.exit(1 if found else 0)
