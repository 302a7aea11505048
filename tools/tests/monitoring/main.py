"""Checks the files in tools/deploy/{prometheus,grafana,rsyslog} against running nodes. See .ci/checks/monitoring."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from programs import free_address, get, running, wait_for
from prometheus import Prometheus, check_dashboards, check_metrics_page, check_rules, check_tiles_after_outage, scraping
from shipper import check_shipper

SKEIN = os.environ["SKEIN"]
# The alerts whose faults this check causes. None may fire before that.
CLUSTER_ALERTS = "Skein.*Down|SkeinNotReady|SkeinShardsWithoutLeader|SkeinMemoryExhausted"


def main(work: Path) -> None:
    check_rules()
    clients, http = free_address(), free_address()
    with cluster(work) as processes, small_node(work, clients, http):
        addresses = [process["http"] for process in processes]
        with scraping(work, {"main": addresses, "small": [http]}) as prometheus:
            with load(work / "cluster", processes[3]["clients"], "--rate 200 --batch 1"):
                check_healthy_cluster(prometheus, addresses)
                check_node_failures(prometheus, work / "cluster", addresses)
            with load(work / "small", clients, "--rate max --batch 64 --window 64"):
                prometheus.wait_for_alert("SkeinMemoryExhausted", 'cluster="small"')
                prometheus.wait_for_result('skein_message_errors_total{cluster="small", reason="busy"} > 0')
            for address in [addresses[0], addresses[3], http]:
                check_metrics_page(address)
            check_total_outage(prometheus, work / "cluster")
    check_shipper(work, (work / "small.log").read_text().splitlines())
    print("rsyslog ships every line")


def check_healthy_cluster(prometheus: Prometheus, addresses: list[str]) -> None:
    prometheus.wait_for_result('sum(rate(skein_deliveries_total{cluster="main"}[5s])) > 0')
    prometheus.wait_for_result("sum(skein_ready) == 5")
    for histogram in ["send_to_durable", "commit_to_delivery", "request_duration"]:
        prometheus.wait_for_result(f"sum(rate(skein_{histogram}_seconds_count[5s])) > 0")
    for address in addresses:
        check_metrics_page(address)
    check_dashboards(prometheus)
    prometheus.wait_for_result(f'absent(ALERTS{{alertname=~"{CLUSTER_ALERTS}|SkeinSendsFailing"}})')


def check_node_failures(prometheus: Prometheus, data: Path, addresses: list[str]) -> None:
    subprocess.run([SKEIN, "dev", "kill", "node-3", "--data-dir", data], check=True, capture_output=True)
    prometheus.wait_for_alert("SkeinProcessDown", f'instance="{addresses[2]}"')
    # Two nodes are a majority, so they must take over the shards of the third.
    prometheus.wait_for_result('absent(ALERTS{alertname=~"SkeinShardsWithoutLeader|SkeinSendsFailing"})')
    subprocess.run([SKEIN, "dev", "kill", "node-2", "--data-dir", data], check=True, capture_output=True)
    prometheus.wait_for_alert("SkeinNotReady", f'instance="{addresses[0]}"')
    prometheus.wait_for_alert("SkeinShardsWithoutLeader", 'cluster="main"')
    prometheus.wait_for_alert("SkeinSendsFailing", 'cluster="main"')


def check_total_outage(prometheus: Prometheus, data: Path) -> None:
    for name in ("gateway-1", "node-1"):
        subprocess.run([SKEIN, "dev", "kill", name, "--data-dir", data], check=True, capture_output=True)
    prometheus.wait_for_result('sum(up{cluster="main"}) == 0')
    prometheus.wait_for_alert("SkeinClusterDown", 'cluster="main"')
    check_tiles_after_outage(prometheus, shards=3)


@contextlib.contextmanager
def cluster(work: Path) -> Iterator[list[Any]]:
    """Runs three nodes and a gateway, and yields their addresses in that order."""
    output = work / "cluster.log"
    # The ports lie below the range from which the system picks those of outgoing connections.
    options = f"-n 3 --gateways 1 --shards 3 --base-port {random.randrange(20_000, 30_000)} -o json".split()
    with running([SKEIN, "dev", "cluster", *options, "--data-dir", work / "cluster"], output):
        table = wait_for("the cluster", lambda: re.search(r"^\[.*\]$", output.read_text(), re.MULTILINE))
        yield json.loads(table[0])


@contextlib.contextmanager
def small_node(work: Path, clients: str, http: str) -> Iterator[None]:
    """Runs a node with the smallest possible memory budget."""
    options = f"--listen {clients} --http {http} --set process.memory=100MiB --set log.format=json".split()
    with running([SKEIN, "server", "--dev", *options, "--data-dir", work / "small"], work / "small.log"):
        wait_for("the small node", lambda: get(http, "/healthz") and " is ready" in (work / "small.log").read_text())
        yield


def load(data: Path, clients: str, pace: str) -> contextlib.AbstractContextManager[None]:
    options = f"--server {clients} --connections 8 --conversations 32 --seconds 600 {pace}".split()
    return running([SKEIN, "bench", "send", *options, "--data-dir", data], data.with_suffix(".load.log"))


main(Path(sys.argv[1]))
