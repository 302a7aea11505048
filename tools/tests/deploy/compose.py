"""Runs the services of the Compose file, and restarts each node while users chat behind HAProxy and nginx."""

import json
import shlex
import urllib.parse
from functools import partial
from pathlib import Path

from browser import Browser, invite_code
from containers import DOCKER_FILES, Container, Definition
from forwarder import Forwarder
from machines import TIMEOUT_SECONDS, Machine, Network, commands_of, http_get, run

URLS = ["https://localhost:7401", "https://localhost:8443"]
# The users whose call gets a relay.
NAMES = ("caller", "callee")
# Outside the private ranges. Here it is another address of the simulated host.
PUBLIC_ADDRESS = "203.0.113.1"


class Service:
    def __init__(self, host: Machine, name: str, definition: Definition) -> None:
        self.name, self.definition, self.network = name, definition, host.network
        assigned = f"172.28.74.{128 + len(self.network.addresses)}"
        self.address = (definition["networks"]["default"] or {}).get("ipv4_address", assigned)
        self.container = Container(self.network, name, self.address, definition["image"])
        self.container.image["USER"] = definition.get("user", self.container.image["USER"])
        for volume in definition["volumes"]:
            self.mount(volume)
        for path in definition.get("tmpfs", []):
            run("mount", "-t", "tmpfs", "tmpfs", self.container.machine.path(path))
        if definition.get("read_only"):
            self.container.make_read_only()
        for port in (port for port in definition.get("ports", []) if port["protocol"] == "tcp"):
            Forwarder(host, port["host_ip"], int(port["published"])).send_to([(self.address, port["target"])])
        self.start()

    def mount(self, volume: Definition) -> None:
        source, in_image = Path(volume["source"]), self.container.machine.path(volume["target"])
        if volume["type"] == "volume":
            source = self.network.work / f"volume-{source}"
            # A new volume starts as a copy of the image's directory.
            if not source.exists() and self.definition["image"].startswith("skein:"):
                run("cp", "-a", in_image, source)
            source.mkdir(exist_ok=True)
            source /= volume["volume"].get("subpath", "")
        self.container.machine.mount(source, volume["target"], volume.get("read_only", False))

    def start(self) -> None:
        entrypoint, command = self.definition["entrypoint"], self.definition["command"] or []
        command = [argument.replace("$$", "$") for argument in command]
        variables = {name: value for name, value in self.definition.get("environment", {}).items() if value is not None}
        self.process = self.container.start(entrypoint, command, variables)

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(TIMEOUT_SECONDS) == 0

    def wait_until_ready(self) -> None:
        self.network.wait_for_http(f"http://{self.address}:7405/readyz", '"state":"ready"')


class Project:
    """The Compose file with its nodes running."""

    def __init__(self, network: Network) -> None:
        file = DOCKER_FILES / "compose.yaml"
        options = ("--env-file", DOCKER_FILES / "calls.env", "--profile", "nginx", "--profile", "calls")
        text = run("docker-compose", "-f", file, *options, "config", "--format", "json")
        self.definitions: dict[str, Definition] = json.loads(text)["services"]
        self.host = Machine(network, "host", "172.28.74.1")
        self.files = network.work / "volume-configuration/files"
        prepare = self.start("prepare")
        network.wait_until("the files are prepared", lambda: prepare.process.poll() == 0)
        store = self.start("s3")
        network.wait_until("the bucket exists", lambda: "created bucket" in network.output_of(store.name))
        network.wait_for_http(f"http://{store.address}:9000/healthz")
        self.nodes = [self.start(name) for name in self.definitions if name.startswith("node-")]
        for node in self.nodes:
            node.wait_until_ready()

    def start(self, name: str) -> Service:
        return Service(self.host, name, self.definitions[name])


def check_compose(network: Network) -> None:
    project = Project(network)
    for name, service in project.definitions.items():
        assert name == "prepare" or service["restart"] == "unless-stopped", f"{name} stays down after a reboot"
        assert all(volume["type"] == "volume" or Path(volume["source"]).exists() for volume in service["volumes"])
    *_, prometheus = (project.start(name) for name in ("haproxy", "nginx", "prometheus"))
    with Browser(project.host, project.files / "ca/ca.pem", URLS) as browser:
        browser.exchange("with all nodes up")
        check_operator_access(project)
        check_relay(project)
        for node in project.nodes:
            if node is project.nodes[-1]:
                network.kill(node.process)
            else:
                node.stop()
            browser.exchange(f"without {node.name}")
            node.start()
            if node is project.nodes[-1]:
                browser.exchange(f"while {node.name} starts")
            node.wait_until_ready()
    assert not any(network.work.glob("volume-data-*/data/media/kept/*/*")), "the pictures must be in the bucket"
    assert any(network.work.glob("volume-files/skein_*.dat"))
    query = urllib.parse.quote('count(max_over_time(skein_ready{job="skein", cluster="compose"}[1h]) == 1)')
    network.wait_for_http(f"http://{prometheus.address}:9090/api/v1/query?query={query}", '"3"')


def check_operator_access(project: Project) -> None:
    node, host = project.nodes[0], project.host
    status = commands_of("containers.md")["Compose"].split("docker compose exec node-1 ")[1]
    report = partial(run, *node.container.command(*shlex.split(status), "-o", "json"))
    host.network.wait_until("three nodes answer", lambda: report().count('"reachable":true') == 3)
    run(*node.container.command("mktemp"))

    host.mount(node.container.machine.path("/usr/local/bin/skein"), "/usr/local/bin/skein", read_only=True)
    host.mount(project.files / "node-1", "/etc/skein", read_only=True)
    health = "skein health --server localhost:7400 --ca /etc/skein/ca.pem --admin-key /etc/skein/admin.pem"
    host.network.wait_until("the client port is published", partial(host.succeeds, health))

    for port in (7404, 7405):
        assert http_get(f"http://{node.address}:{port}/status") is None, "the admin API is open to other machines"
    for url in URLS:
        code = host.shell(f"curl -s -o /dev/null -w '%{{http_code}}' --cacert /etc/skein/ca.pem {url}/metrics")
        assert code in ("403", "404"), f"{url} publishes the metrics"


def check_relay(project: Project) -> None:
    """A credential from the nodes gets a relay, which reaches another relay and a public address, but no node."""
    host, coturn = project.host, project.start("coturn")

    def call(operation: str, request: object, token: str = "") -> Definition:
        header = f"-H 'Authorization: Bearer {token}'" if token else ""
        curl = f"curl -sS --fail-with-body --cacert /etc/skein/ca.pem {header} -d {shlex.quote(json.dumps(request))}"
        return dict(json.loads(host.shell(f"{curl} {URLS[0]}/v1/{operation}")))

    account = {"password": "turn-demo", "invite": invite_code(project.files)}
    token, _ = (call("account.register", {"name": name, **account})["access_token"] for name in NAMES)
    conversation = call("conversation.open", {"name": NAMES[1]}, token)["conversation"]
    [server] = call("call.access", {"conversation": conversation}, token)["ice_servers"]
    assert "turn:localhost:3478?transport=tcp" in server["urls"]
    host.network.wait_until("coturn listens", partial(host.succeeds, f": </dev/tcp/{coturn.address}/3478"))

    host.install("turnutils_uclient")
    client = f"turnutils_uclient -t -c -n 2 -u {server['username']} -w {server['credential']}"
    assert "Total lost packets 0 " in host.shell(f"{client} -y 127.0.0.1")
    host.shell(f"ip address add {PUBLIC_ADDRESS}/32 dev eth0")
    host.network.start("turn-peer", host.in_network("turnutils_peer", "-L", PUBLIC_ADDRESS))
    assert "Total lost packets" in host.shell(f"{client} -e {PUBLIC_ADDRESS} 127.0.0.1")
    assert "error 403" in host.shell(f"{client} -e {project.nodes[0].address} 127.0.0.1 || true")
