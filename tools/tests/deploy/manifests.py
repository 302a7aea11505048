"""Follows the Kubernetes sections of docs/operations/containers.md against a real control plane, while users chat."""

import contextlib
import http.client
import json
import shutil
import ssl
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

from browser import Browser, invite_code
from control_plane import ControlPlane
from kubelet import Kubelet, Pod
from machines import REPOSITORY, SKEIN, TIMEOUT_SECONDS, Machine, Network, commands_of
from s3 import BACKUP_VARIABLES, start_store, with_store

PAGE = commands_of("containers.md")
MANIFESTS = "tools/deploy/kubernetes"
PUBLIC_HOST = "chat.example.org"


class Cluster:
    def __init__(self, network: Network) -> None:
        self.network, self.api = network, ControlPlane(network)
        self.kubelet = Kubelet(network, self.api)
        self.checkout = network.work / "checkout"
        self.authority = self.checkout / "skein-files/ca/ca.pem"
        shutil.copytree(REPOSITORY / MANIFESTS, self.checkout / MANIFESTS)

    def start(self, commands: str) -> subprocess.Popen[bytes]:
        """Starts an operator's commands. Only `kubectl exec POD --` has a stand-in, because it needs a real kubelet."""
        prelude = f"""
            cd '{self.checkout}'
            export KUBECONFIG='{self.api.config}' KUBECACHEDIR="$PWD/cache"
            skein() {{ '{SKEIN}' "$@"; }}
            kubectl() {{ if [[ $1 == exec ]]; then sh "../exec-$2" "${{@:4}}"; else command kubectl "$@"; fi; }}
            export -f skein kubectl
        """
        return self.network.start("operator", ["bash", "-euo", "pipefail", "-c", prelude + commands])

    def run(self, commands: str) -> str:
        shell = self.start(commands)
        self.network.wait_until(f"`{commands.splitlines()[-1]}` ends", lambda: shell.poll() == 0)
        return self.network.output_of("operator")

    def pods(self, component: str) -> set[Pod]:
        return {pod for pod in self.kubelet.pods.values() if pod.labels["app.kubernetes.io/component"] == component}

    def wait_for_new_pods(self, component: str, count: int, old: set[Pod]) -> None:
        self.network.wait_until(
            f"{count} new {component}s are ready",
            lambda: [pod.is_ready and pod not in old for pod in self.pods(component)] == [True] * count,
        )

    def members(self) -> list[int]:
        status = "skein cluster status -o json --server localhost:7400 --admin-key /etc/skein/node-1/admin.pem"
        return [node["node"] for node in json.loads(self.run(f"kubectl exec skein-1 -- {status}"))["nodes"]]


@contextlib.contextmanager
def installed(network: Network) -> Iterator[tuple[Cluster, Browser]]:
    start_store(network)
    cluster = Cluster(network)
    cluster.run(with_store(PAGE["Kubernetes"]))
    network.in_background(partial(cluster.kubelet.route, "skein-gateways", Machine(network, PUBLIC_HOST, "10.0.0.10")))
    with Browser(
        Machine(network, "laptop", "10.0.0.11"), cluster.authority, [f"https://{PUBLIC_HOST}:7401"]
    ) as browser:
        cluster.wait_for_new_pods("node", 3, set())
        cluster.wait_for_new_pods("gateway", 2, set())
        cluster.run("kubectl exec skein-1 -- mktemp")
        browser.exchange("in a new cluster")
        yield cluster, browser


def check_kubernetes(network: Network) -> None:
    with installed(network) as (cluster, browser):
        check_rollout_with_a_node_down(cluster, browser)


def check_resizing(network: Network) -> None:
    with installed(network) as (cluster, browser):
        check_growing_and_shrinking(cluster)
        browser.exchange("after growing twice")
        check_cold_start(cluster)
        browser.exchange("after a cold start")


def check_backups(network: Network) -> None:
    with installed(network) as (cluster, _):
        admin = "--server localhost:7400 --admin-key /etc/skein/node-1/admin.pem"
        whoami = f"kubectl exec skein-1 -- skein token mint {{}} {admin}"
        import_user = f'echo \'{{{{"name": "{{}}"}}}}\' | kubectl exec skein-1 -- skein user import - {admin}'
        (cluster.checkout / "backup.env").write_text(BACKUP_VARIABLES)
        cluster.run(f"sed -i /BOOTSTRAP_NODES/d {MANIFESTS}/kustomization.yaml\n{import_user.format('saved')}")
        cluster.run(PAGE["Back up"])
        cluster.run(import_user.format("lost"))

        gateways = cluster.pods("gateway")
        cluster.run(PAGE["Restore"])
        cluster.wait_for_new_pods("gateway", 2, gateways)
        cluster.run(f"{whoami.format('saved')}\n! {whoami.format('lost')} || exit 1\n{import_user.format('later')}")

        gateways = cluster.pods("gateway")
        cluster.run("kubectl delete pvc data-skein-1 data-skein-3 --wait=false")
        [recover] = [line for line in PAGE["Recover"].splitlines() if " -it " in line]
        confirmed = f"until echo keep only node 2 | {recover.replace(' -it ', ' ')}; do sleep 1; done"
        cluster.run(PAGE["Recover"].replace(recover, confirmed))
        cluster.wait_for_new_pods("gateway", 2, gateways)
        cluster.run(whoami.format("later"))


def check_rollout_with_a_node_down(cluster: Cluster, browser: Browser) -> None:
    network, kubelet, gateways = cluster.network, cluster.kubelet, cluster.pods("gateway")
    old = {pod.name: pod for pod in cluster.pods("node")}
    # Whichever end a rollout starts from, it comes to a healthy node first.
    kubelet.broken.add("skein-2")
    cluster.run("kubectl wait pdb/skein-nodes --for 'jsonpath={.status.currentHealthy}=2' --timeout 2m")
    browser.exchange("without skein-2")
    with steady_requests(cluster):
        shell = cluster.start(f"sed -i /BOOTSTRAP_NODES/d {MANIFESTS}/kustomization.yaml\n{PAGE['Roll out a change']}")
        cluster.wait_for_new_pods("gateway", 2, gateways)
    network.wait_until("the rollout waits", lambda: "skein-3 waits" in network.output_of("operator"))
    network.wait_until("the broken pod is replaced", lambda: old["skein-2"].is_deleted)
    down = old.pop("skein-2").name
    while old:
        assert not any(pod.is_deleted for pod in old.values()), f"a healthy node was stopped while {down} was down"
        kubelet.broken.clear()
        network.wait_until("the next pod is evicted", lambda: any(pod.is_deleted for pod in old.values()))
        [down] = [name for name, pod in old.items() if pod.is_deleted]
        kubelet.broken.add(down)
        del old[down]
        browser.exchange(f"while {down} restarts")
    kubelet.broken.clear()
    network.wait_until("the rollout ends", lambda: shell.poll() == 0)
    assert not any("BOOTSTRAP_NODES" in pod.container.environment for pod in kubelet.pods.values())


def check_growing_and_shrinking(cluster: Cluster) -> None:
    founders = cluster.pods("node")
    assert "the next pod is skein-4" in cluster.run(f"! {MANIFESTS}/nodes add skein-5 skein-files")
    for section, members in [("Add a node", [1, 2, 3, 4]), ("Remove a node", [1, 2, 3]), ("Add a node", [1, 2, 3, 5])]:
        # Repeating the command changes nothing.
        cluster.run(PAGE[section] * 2)
        assert cluster.members() == members
    assert "still a member" in cluster.run(f"! {MANIFESTS}/nodes remove skein-4 --help")
    assert cluster.run(
        f"kubectl apply -k {MANIFESTS}\nkubectl get sts skein -o 'jsonpath={{.spec.replicas}}'"
    ).endswith("\n4")
    assert founders < cluster.pods("node"), "a change of size restarted other nodes"


def check_cold_start(cluster: Cluster) -> None:
    """All nodes stop, and come back at new addresses."""
    old = cluster.pods("node")
    cluster.kubelet.broken.update(pod.name for pod in old)
    cluster.run("kubectl delete pods --selector app.kubernetes.io/component=node")
    cluster.kubelet.broken.clear()
    cluster.wait_for_new_pods("node", len(old), old)


@contextlib.contextmanager
def steady_requests(cluster: Cluster) -> Iterator[None]:
    """Calls the HTTP API on new connections and on one that stays open. Nothing is retried, and no call may fail."""
    tls, stop = ssl.create_default_context(cafile=cluster.authority), threading.Event()
    tls.check_hostname = False
    connect = partial(
        http.client.HTTPSConnection, cluster.network.addresses[PUBLIC_HOST], 7401, context=tls, timeout=TIMEOUT_SECONDS
    )
    kept = connect()
    account = {"name": "backend", "password": "a password", "invite": invite_code(cluster.checkout / "skein-files")}
    token = call(kept, "account.register", account, {})["access_token"]

    def repeat() -> None:
        while not stop.wait(0.1):
            with contextlib.closing(connect()) as new:
                for connection in (new, kept):
                    call(connection, "conversation.list", {}, {"Authorization": f"Bearer {token}"})

    thread = cluster.network.in_background(repeat)
    yield
    stop.set()
    cluster.network.wait_until("all requests have succeeded", lambda: not thread.is_alive())


def call(connection: http.client.HTTPSConnection, operation: str, body: object, headers: dict[str, str]) -> Any:
    connection.request("POST", f"/v1/{operation}", json.dumps(body), headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return json.load(response)
