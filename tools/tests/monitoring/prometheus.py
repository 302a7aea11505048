"""Runs Prometheus with the shipped rules, and checks metrics, alerts and dashboards with it."""

import contextlib
import json
import re
import subprocess
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from programs import DEPLOY, REPOSITORY, free_address, get, running, wait_for

RULES = DEPLOY / "prometheus/alerts.yml"
# Released under this name, so it stays. `skein_stage_cpu_seconds_total` has the same values.
KNOWN_LINT_PROBLEM = 'skein_stage_cpu_nanoseconds_total use base unit "seconds" instead of "nanoseconds"'
# The dashboards' metrics that appear only after an event that the healthy cluster does not have.
ABSENT_WHILE_HEALTHY = re.compile(r"skein_(push|webhook|rate_limited|requests_shed|damaged_reads)_")
# Replaces the minutes over which the rules take rates.
SHORT_RANGE = "10s"


class Prometheus:
    def __init__(self, address: str) -> None:
        self.address = address

    def query(self, expression: str) -> list[Any]:
        response = json.loads(get(self.address, "/api/v1/query?" + urllib.parse.urlencode({"query": expression})))
        return list(response["data"]["result"])

    def wait_for_result(self, expression: str) -> None:
        wait_for(expression, lambda: self.query(expression))

    def wait_for_alert(self, name: str, labels: str) -> None:
        self.wait_for_result(f'ALERTS{{alertname="{name}", alertstate="firing", {labels}}}')
        print(f"{name} fires")


@contextlib.contextmanager
def scraping(work: Path, clusters: dict[str, list[str]]) -> Iterator[Prometheus]:
    """Scrapes every second. The rules are the shipped ones, without their minutes of waiting."""
    rules = re.sub(r"for: \w+", "for: 2s", RULES.read_text()).replace("[5m]", f"[{SHORT_RANGE}]")
    (work / "alerts.yml").write_text(rules)
    targets = [{"targets": addresses, "labels": {"cluster": name}} for name, addresses in clusters.items()]
    configuration = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "skein", "static_configs": targets}],
    }
    (work / "prometheus.yml").write_text(json.dumps(configuration))
    address = free_address()
    paths = [f"--config.file={work}/prometheus.yml", f"--storage.tsdb.path={work}/tsdb"]
    with running(["prometheus", *paths, f"--web.listen-address={address}"], work / "prometheus.log"):
        yield Prometheus(address)


def check_rules() -> None:
    """Every alert must pass its unit test, name real metrics and have a section in the runbook."""
    subprocess.run(["promtool", "check", "config", "prometheus.yml"], cwd=RULES.parent, check=True)
    subprocess.run(["promtool", "test", "rules", "alerts_test.yml"], cwd=RULES.parent, check=True)
    alerts = re.findall(r"- alert: (\w+)", RULES.read_text())
    assert alerts == re.findall(r"- alertname: (\w+)", RULES.with_name("alerts_test.yml").read_text())
    assert alerts == re.findall(r"^## (\w+)", (REPOSITORY / "docs/operations/runbook.md").read_text(), re.MULTILINE)
    assert not (unknown := metric_names(RULES.read_text()) - described_metrics()), unknown


def check_metrics_page(address: str) -> None:
    page = get(address, "/metrics")
    lint = subprocess.run(["promtool", "check", "metrics"], input=page, capture_output=True, text=True)
    problems = set((lint.stdout + lint.stderr).splitlines())
    assert problems <= {KNOWN_LINT_PROBLEM} and (problems or lint.returncode == 0), problems


def check_dashboards(prometheus: Prometheus) -> None:
    """Every query must be valid, and return data unless it needs a metric whose first event has not happened."""
    with_data = 0
    for expression in (expressions := [query_of(target) for panel in panels() for target in panel["targets"]]):
        prometheus.query(expression)
        assert metric_names(expression) <= described_metrics(), expression
        if not ABSENT_WHILE_HEALTHY.search(expression):
            prometheus.wait_for_result(expression.removesuffix(" > 0"))
            with_data += 1
    print(f"{len(expressions)} dashboard queries are valid, and {with_data} return data")


def check_tiles_after_outage(prometheus: Prometheus, shards: int) -> None:
    """With all processes gone, no tile may keep a value from before."""
    expected = {
        "Sends durable within 2 s": [],
        "Ready processes": ["0"],
        "Shards without a leader": [str(shards)],
        "Connections": ["0"],
    }
    tiles = {panel["title"]: panel["targets"][0] for panel in panels() if panel["type"] != "timeseries"}
    assert all(tile["instant"] for tile in tiles.values()), "Grafana shows the last value of a range, however old"
    shown = {title: [one["value"][1] for one in prometheus.query(query_of(tile))] for title, tile in tiles.items()}
    assert shown == expected, shown


def panels() -> Iterator[Any]:
    for path in sorted((DEPLOY / "grafana").glob("*.json")):
        yield from json.loads(path.read_text())["panels"]


def query_of(target: Any) -> str:
    return str(target["expr"]).replace("$cluster", "main").replace("$__rate_interval", "1m")


def described_metrics() -> set[str]:
    descriptions = (REPOSITORY / "gateway/src/edge/http/metrics").rglob("*.rs")
    return metric_names("\n".join(path.read_text() for path in descriptions))


def metric_names(text: str) -> set[str]:
    return {re.sub(r"_(bucket|count|sum)$", "", name) for name in re.findall(r"\bskein_\w+", text)}
