"""Runs the entry commands of the Compose file and the Kubernetes manifests, each container on a simulated machine."""

import json
import re
import shlex
import shutil
import subprocess
import urllib.request
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import yaml
from machines import REPOSITORY, SKEIN, Machine, Network, commands_of, run

DOCKER_FILES = REPOSITORY / "tools/deploy/docker"
# A parsed part of a Compose file or a manifest.
Definition = dict[str, Any]


class Container:
    """A machine that is set up by the Dockerfile's last stage, except for the packages that it downloads."""

    def __init__(self, network: Network, name: str, address: str) -> None:
        self.machine = Machine(network, name, address)
        self.environment: dict[str, str] = {}
        self.image: dict[str, str] = {}
        stage = (DOCKER_FILES / "Dockerfile").read_text().replace("\\\n", "").split("\nFROM ")[-1]
        for instruction, arguments in re.findall(r"^([A-Z]+) (.*)$", stage, re.MULTILINE):
            self.apply(instruction, arguments)

    def apply(self, instruction: str, arguments: str) -> None:
        if instruction == "RUN" and not arguments.startswith("apt-get"):
            self.machine.shell(arguments)
        elif instruction == "COPY":
            *_, source, target = arguments.split()
            is_binary = source.endswith("/target/dist/skein")
            self.machine.mount(SKEIN if is_binary else REPOSITORY / source, target, read_only=True)
        elif instruction == "ENV":
            name, value = arguments.split("=", 1)
            self.environment[name] = value
        else:
            self.image[instruction] = arguments

    def start(
        self, entrypoint: Sequence[str] | None, arguments: Sequence[str], environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        """Starts the container's process on a read-only root file system."""
        self.environment.update(environment)
        run("mount", "-o", "remount,bind,ro", self.machine.root)
        command = self.command(*(entrypoint or json.loads(self.image["ENTRYPOINT"])), *arguments)
        return self.machine.network.start(self.machine.name, command)

    def command(self, *arguments: str) -> list[str]:
        user, directory = self.image["USER"], self.image["WORKDIR"]
        return self.machine.command(*arguments, user=user, directory=directory, environment=self.environment)

    def succeeds(self, command: str) -> bool:
        return subprocess.run(self.command(*shlex.split(command)), capture_output=True).returncode == 0


def http_get(url: str) -> str | None:
    """Returns the body of a successful response."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5) as response:
            return str(response.read().decode())
    except OSError:
        return None


def wait_for_http(network: Network, url: str, text: str = "") -> None:
    network.wait_until(f"{url} answers", lambda: (body := http_get(url)) is not None and text in body)


def check_compose(network: Network) -> None:
    services = json.loads(run("docker-compose", "-f", DOCKER_FILES / "compose.yaml", "config", "--format", "json"))
    services = services["services"]
    for volume in (volume for service in services.values() for volume in service["volumes"]):
        assert volume["type"] == "volume" or Path(volume["source"]).exists(), volume
    _, prepare = start_service(network, "prepare", "172.28.74.128", services["prepare"])
    network.wait_until("the files are prepared", lambda: prepare.poll() == 0)
    nodes = [start_service(network, f"node-{n}", f"172.28.74.{128 + n}", services[f"node-{n}"]) for n in (1, 2, 3)]
    address = services["haproxy"]["networks"]["default"]["ipv4_address"]
    balancer, _ = start_service(network, "haproxy", address, services["haproxy"])

    [scrape] = yaml.safe_load((DOCKER_FILES / "prometheus.yml").read_text())["scrape_configs"]
    for host, port in (target.split(":") for target in scrape["static_configs"][0]["targets"]):
        wait_for_http(network, f"http://{network.addresses[host]}:{port}/metrics", "\nskein_ready 1")
    status = commands_of("containers.md")["Compose"].split("docker compose exec node-1 ")[1]
    report = partial(run, *nodes[0][0].command(*shlex.split(status), "-o", "json"))
    network.wait_until(
        "three nodes answer", lambda: sum(one["reachable"] for one in json.loads(report())["nodes"]) == 3
    )

    # Clients reach the published ports of HAProxy as localhost, also while a node is down.
    files = network.work / "volume-configuration/files/node-1"
    for name in ("ca.pem", "admin.pem"):
        balancer.machine.write(f"/run/{name}", (files / name).read_text(), 0o600)
    nodes[0][1].terminate()
    assert nodes[0][1].wait() == 0
    for client in (
        "skein health --server localhost:7400 --ca /run/ca.pem --admin-key /run/admin.pem",
        "curl --fail --cacert /run/ca.pem https://localhost:7401/readyz",
    ):
        network.wait_until(f"{client} succeeds", partial(balancer.machine.succeeds, client))
    # A restart must not create a cluster again.
    nodes[0][0].start(None, services["node-1"]["command"], {})
    wait_for_http(network, f"http://{network.addresses['node-1']}:7404/readyz")


def start_service(
    network: Network, name: str, address: str, service: Definition
) -> tuple[Container, subprocess.Popen[bytes]]:
    container = Container(network, name, address)
    for volume in service["volumes"]:
        source = Path(volume["source"])
        if volume["type"] == "volume":
            source = network.work / f"volume-{source}"
            if not source.exists():
                # A new volume starts as a copy of the image's directory.
                run("cp", "-a", container.machine.path(volume["target"]), source)
            source /= volume["volume"].get("subpath", "")
        container.machine.mount(source, volume["target"], volume.get("read_only", False))
    # Another image's program is this machine's.
    entrypoint = service["entrypoint"] if service["image"].startswith("skein:") else ["env"]
    return container, container.start(entrypoint, service["command"], service.get("environment", {}))


def check_kubernetes(network: Network) -> None:
    work = network.work / "kubernetes"
    objects = {item["kind"]: item for item in follow_kubernetes_page(work)}
    nodes, gateways, settings = objects["StatefulSet"], objects["Deployment"], objects["ConfigMap"]["data"]
    first, pods = nodes["spec"]["ordinals"]["start"], []
    for index in range(first, first + nodes["spec"]["replicas"]):
        name = f"{nodes['metadata']['name']}-{index}.{nodes['spec']['serviceName']}"
        pods.append(Pod(Container(network, name, f"10.0.0.{100 + index}"), nodes, work))
        pods[-1].start(settings, index)
    # The gateway has the host name that the page gives to clients.
    pods.append(Pod(Container(network, "chat.example.org", "10.0.0.200"), gateways, work))
    pods[-1].start(settings, 0)
    for pod in pods:
        pod.wait_for_probes()
    health = "skein health --server chat.example.org:7400 --admin-key /etc/skein/node-1/admin.pem"
    network.wait_until("the gateway reaches the nodes", partial(pods[0].container.succeeds, health))


def follow_kubernetes_page(work: Path) -> list[Definition]:
    """Runs the page's commands with a stand-in for kubectl. Returns the applied objects, and leaves the Secrets."""
    work.mkdir()
    stand_ins = f"""
        cd {shlex.quote(str(work))}
        ln -s {shlex.quote(str(REPOSITORY))}/tools tools
        skein() {{ {shlex.quote(str(SKEIN))} "$@"; }}
        kubectl() {{
            case "$*" in
                "create secret generic $4 --from-file $6") cp -r "$6" "secret-$4";;
                *) return 1;;
            esac
        }}
    """
    prepare, manifests = commands_of("containers.md")["Kubernetes"].split("kubectl apply -k ")
    run("bash", "-euo", "pipefail", "-c", stand_ins + prepare)
    return list(yaml.safe_load_all(run("kustomize", "build", REPOSITORY / manifests.strip())))


class Pod:
    def __init__(self, container: Container, workload: Definition, secrets: Path) -> None:
        self.container, self.spec = container, workload["spec"]["template"]["spec"]
        [self.definition] = self.spec["containers"]
        security = self.spec["securityContext"]
        assert container.image["USER"] == f"{security['runAsUser']}:{security['runAsGroup']}"
        claims = [claim["metadata"]["name"] for claim in workload["spec"].get("volumeClaimTemplates", [])]
        volumes = {volume["name"]: volume["secret"] for volume in self.spec["volumes"]}
        for mount in self.definition["volumeMounts"]:
            source = secrets / f"{container.machine.name}-{mount['name']}"
            if mount["name"] in claims:
                source.mkdir()
            else:
                shutil.copytree(secrets / f"secret-{volumes[mount['name']]['secretName']}", source)
                for file in source.iterdir():
                    file.chmod(volumes[mount["name"]]["defaultMode"])
            run("chown", "-R", f"root:{security['fsGroup']}", source)
            source.chmod(0o2775)
            container.machine.mount(source, mount["mountPath"], mount.get("readOnly", False))

    def start(self, settings: Mapping[str, str], index: int) -> None:
        environment = dict(settings)
        for variable in self.definition.get("env", []):
            if "valueFrom" in variable:
                assert "apps.kubernetes.io/pod-index" in variable["valueFrom"]["fieldRef"]["fieldPath"]
            value = variable.get("value", str(index))
            environment[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], value)
        self.container.start(None, self.definition["args"], environment)

    def wait_for_probes(self) -> None:
        machine = self.container.machine
        ports = {port["name"]: port["containerPort"] for port in self.definition["ports"]}
        for probe in (self.definition[kind]["httpGet"] for kind in ("livenessProbe", "readinessProbe")):
            wait_for_http(machine.network, f"http://{machine.address}:{ports[probe['port']]}{probe['path']}")
