"""Finds the alerts that the shipped rules raise if running nodes stay as they are.

A few real scrapes are repeated for over an hour of `promtool test rules`, so the rules keep their waiting times.
"""

import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from machines import REPOSITORY, http_get

RULES = REPOSITORY / "tools/deploy/prometheus/alerts.yml"
METRICS_OF_RULES = set(re.findall(r"skein_\w+", RULES.read_text()))
CLOCK = "skein_clock_timestamp_seconds"
# These go on rising at the rate that was observed. Other gauges repeat their values.
RISING = re.compile(r"\w+(_total|_bucket|_applied_index|_uptime_seconds)\{")
MINUTES = 65

Scrape = dict[str, float]


def scrape(instance: str, address: str) -> Scrape:
    page = http_get(f"http://{address}:7405/metrics", timeout=2)
    target = f'job="skein",cluster="main",instance="{instance}"'
    samples = {f"up{{{target}}}": float(page is not None)}
    for name, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", page or "", re.MULTILINE):
        if name in METRICS_OF_RULES:
            # The time of promtool starts at zero.
            samples[f"{name}{{{target},{labels}}}"] = float(value) - (time.time() if "_timestamp_" in name else 0)
    return samples


def scrape_all(targets: dict[str, str]) -> Scrape:
    with ThreadPoolExecutor() as pool:
        return {name: value for one in pool.map(scrape, targets, targets.values()) for name, value in one.items()}


def extend(series: str, first: float | None, second: float | None) -> str:
    """Returns a value for each minute, in the notation of promtool."""
    if first is not None and second is not None and (series.startswith(CLOCK) or RISING.match(series)):
        return f"{first:f}+{60 if series.startswith(CLOCK) else max(second - first, 0):f}x{MINUTES}"
    return " ".join(["stale" if value is None else f"{value:f}" for value in (first, second)] * (MINUTES // 2 + 1))


def firing_alerts(targets: dict[str, str], healthy: Scrape, work: Path, seconds: float) -> dict[str, str]:
    """Returns the severity of each alert, by its name and any instance. Observes the nodes for `seconds`."""
    first = scrape_all(targets)
    time.sleep(seconds)
    second = scrape_all(targets)
    series = [{"series": name, "values": extend(name, first.get(name), second.get(name))} for name in first | second]
    series += [{"series": name, "values": f"{healthy[name]:f} stale"} for name in healthy.keys() - (first | second)]
    # promtool prints what it finds when that differs from what is expected, which is nothing.
    query = {"expr": 'ALERTS{alertstate="firing"}', "eval_time": f"{MINUTES}m"}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    (file := work / "alerts.json").write_text(
        json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "5m", "tests": [test]})
    )
    result = subprocess.run(
        ["promtool", "test", "rules", file], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    alerts = [dict(re.findall(r'(\w+)="(.*?)"', one)) for one in re.findall(r"\{[^{}]*alertname=.*?\}", result.stdout)]
    assert alerts or result.returncode == 0, result.stdout
    return {f"{one['alertname']} {one.get('instance', '')}".strip(): one["severity"] for one in alerts}
