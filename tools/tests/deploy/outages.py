"""Injects faults into the nodes of the Compose file, and checks which alerts their real metrics raise.

While a majority is well, a fault must raise a warning and nothing critical. Otherwise it must raise a critical alert.
"""

import contextlib
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator

from alerts import firing_alerts, scrape_all
from compose import Project, Service
from machines import Network, run

ADMIN = "--server localhost:7400 --ca /etc/skein/ca.pem --admin-key /etc/skein/admin.pem"
# Rules of nftables for the packets that a node receives.
CALLS_FROM_PEERS, REPLIES_FROM_PEERS = "tcp dport 7402 drop;", "tcp sport 7402 drop;"
ALL_FROM_PEERS = CALLS_FROM_PEERS + REPLIES_FROM_PEERS


class Monitor:
    def __init__(self, network: Network, nodes: list[Service]) -> None:
        self.network, self.targets = network, {node.name: node.address for node in nodes}
        self.healthy: dict[str, float] = {}
        network.wait_until("all nodes are scraped", self.record_healthy_state)

    def record_healthy_state(self) -> bool:
        self.healthy |= scrape_all(self.targets)
        return sum(name.startswith("skein_ready{") for name in self.healthy) == len(self.targets)

    def expect(self, situation: str, severity: str | None, *alerts: str, seconds: float = 1) -> None:
        """Waits until these alerts would fire, and `severity` is the highest of all that would."""

        def holds() -> bool:
            firing = firing_alerts(self.targets, self.healthy, self.network.work, seconds)
            print(f"  {', '.join(firing) or 'no alerts'}")
            highest = next((level for level in ("critical", "warning") if level in firing.values()), None)
            return highest == severity and firing.keys() >= set(alerts)

        self.network.wait_until(f"{situation}: {severity}", holds)

    def check(
        self, situation: str, fault: contextlib.AbstractContextManager[None], severity: str, *alerts: str
    ) -> None:
        with fault:
            self.expect(situation, severity, *alerts)
        self.expect("recovered", None)


def check_outages(network: Network) -> None:
    nodes = first, second, third = Project(network).nodes
    monitor, unready = Monitor(network, nodes), "SkeinNotReady node-1"
    monitor.expect("a healthy cluster", None)
    monitor.check("a node is cut off", dropping(ALL_FROM_PEERS, first), "warning", unready)
    monitor.check("no peer can call a node", dropping(CALLS_FROM_PEERS, first), "warning", unready)
    monitor.check("a node can call no peer", dropping(REPLIES_FROM_PEERS, first), "warning", "SkeinNodeUnreachable")
    with flapping(first):
        monitor.expect("a link flaps", "warning", "SkeinProcessFlapping node-1", seconds=4)
    monitor.expect("recovered", None)
    monitor.check("a disk hangs", hung_disks(second, first), "warning", "SkeinNodeUnhealthy node-1")
    monitor.check("all disks hang", hung_disks(second, *nodes), "critical", "SkeinClusterDown")
    monitor.check("clients take all descriptors", crowded(first), "warning", "SkeinDescriptorsExhausted node-1")
    monitor.check("no descriptor is left", open_files_limit(first, 3), "warning", "SkeinProcessDown node-1")
    monitor.check("a node is frozen", frozen(first), "warning", "SkeinProcessDown node-1")
    monitor.check("a replacement never joins", awaiting_replacement(first), "warning", "SkeinMoveStuck")
    with dropping(ALL_FROM_PEERS, *nodes):
        monitor.expect("all nodes are cut off", "critical", "SkeinClusterDown", "SkeinShardsWithoutLeader")
    restart_with_wrong_clock(third)
    monitor.expect("a clock is 40 days ahead", "warning", "SkeinClockOff node-3", "SkeinClockWrong node-3")
    network.kill(third.process)
    monitor.expect("a node is down", "warning", "SkeinProcessDown node-3")
    run(*third.container.command("rm", "-r", "data"))
    third.start()
    # It gives up after a minute, unless it is replaced.
    network.expected_failures.add(third.process)
    monitor.expect("a node has lost its disk", "warning", "SkeinNotReady node-3")
    network.kill(third.process)
    network.kill(second.process)
    monitor.expect("a majority is down", "critical", "SkeinClusterDown", "SkeinShardsWithoutLeader")
    network.kill(first.process)
    monitor.expect("all nodes are down", "critical", "SkeinClusterDown")


def administer(node: Service, arguments: str) -> None:
    command = node.container.command("skein", *arguments.split(), *ADMIN.split())
    node.network.wait_until(
        f"skein {arguments} succeeds", lambda: subprocess.run(command, stdout=subprocess.DEVNULL).returncode == 0
    )


@contextlib.contextmanager
def dropping(rules: str, *nodes: Service) -> Iterator[None]:
    table = f"table inet fault {{ chain input {{ type filter hook input priority 0; {rules} }}; }}"
    for node in nodes:
        run(*node.container.machine.in_network("nft", table))
    yield
    for node in nodes:
        run(*node.container.machine.in_network("nft", "delete table inet fault"))


@contextlib.contextmanager
def flapping(node: Service) -> Iterator[None]:
    stop = threading.Event()

    def flap() -> None:
        while not stop.wait(1):
            with dropping(ALL_FROM_PEERS, node):
                stop.wait(2)

    thread = node.network.in_background(flap)
    yield
    stop.set()
    thread.join()


@contextlib.contextmanager
def hung_disks(writer: Service, *nodes: Service) -> Iterator[None]:
    network, options = writer.network, "-f -e trace=fdatasync,fsync -e inject=fdatasync,fsync:delay_enter=600000000"
    tracer = network.start("strace", ["strace", *options.split(), *(f"-p{node.process.pid}" for node in nodes)])
    network.wait_until(
        "syncs hang", lambda: all(f"{node.process.pid} attached" in network.output_of("strace") for node in nodes)
    )
    # A disk shows that it hangs only when something is written.
    network.start("writer", writer.container.command("skein", "health", "--write", *ADMIN.split()), may_fail=True)
    yield
    network.kill(tracer)


@contextlib.contextmanager
def open_files_limit(node: Service, limit: int) -> Iterator[None]:
    prlimit = node.container.command("prlimit", f"--pid={node.process.pid}")
    before = run(*prlimit, "--nofile", "--noheadings", "--output=SOFT").strip()
    run(*prlimit, f"--nofile={limit}:")
    yield
    run(*prlimit, f"--nofile={before}:")


@contextlib.contextmanager
def crowded(node: Service) -> Iterator[None]:
    stop = threading.Event()

    def connect() -> None:
        # The node closes connections that stay silent, so new ones take their place.
        while not stop.is_set():
            with contextlib.ExitStack() as clients:
                for _ in range(128):
                    clients.enter_context(socket.create_connection((node.address, 7400)))
                stop.wait(5)

    with open_files_limit(node, 256):
        thread = node.network.in_background(connect)
        yield
        stop.set()
        thread.join()


@contextlib.contextmanager
def frozen(node: Service) -> Iterator[None]:
    node.process.send_signal(signal.SIGSTOP)
    yield
    node.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def awaiting_replacement(node: Service) -> Iterator[None]:
    administer(node, "cluster replace 3")
    yield
    administer(node, "cluster cancel 3")


def restart_with_wrong_clock(node: Service) -> None:
    node.network.kill(node.process)
    library = run("faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD").strip()
    right = node.container.environment
    node.container.environment = right | {
        "LD_PRELOAD": library,
        "FAKETIME": "+40d",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }
    node.start()
    node.container.environment = right
