"""Simulated machines: each has a copy-on-write view of this machine's files, and an address on a private network."""

import http.client
import os
import shutil
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
SKEIN = Path(os.environ["SKEIN"])
# This only ends a check that is stuck.
TIMEOUT_SECONDS = 300
NAME_SERVER = "10.0.0.254"
# This process has the last address of each subnet.
OWN_ADDRESSES = [f"{NAME_SERVER}/24", "172.28.74.254/24"]
# The machines share this one's cores, and their disks are in memory. So they get few shards and small journal files.
BASE_ENVIRONMENT = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "SKEIN_JOURNAL__FILE_BYTES": "4MiB",
    "SKEIN_SHARDS": "2",
    # Other checks must not starve the hashing of passwords, and MinIO should reserve little memory.
    "TEST_SKEIN_NORMAL_PRIORITY": "1",
    "MINIO_CI_CD": "1",
}


def run(*command: str | Path) -> str:
    """Runs a command that must succeed, and returns everything that it printed."""
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TIMEOUT_SECONDS)
    assert result.returncode == 0, f"{command} exits with {result.returncode}:\n{result.stdout.decode()}"
    return result.stdout.decode()


def http_get(url: str, timeout: float = 5) -> str | None:
    """Returns the body of a successful response."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=timeout) as response:
            return str(response.read().decode())
    except (OSError, http.client.HTTPException):
        return None


def commands_of(page: str) -> dict[str, str]:
    """Returns the shell commands in each section of a page of the operations manual, by heading."""
    sections = (REPOSITORY / "docs/operations" / page).read_text().replace("\n### ", "\n## ").split("\n## ")[1:]
    return {
        section.split("\n")[0]: "".join(block[3:] for block in section.split("```") if block.startswith("sh\n"))
        for section in sections
    }


class Network:
    """The network between the machines, with its name server and all processes that were started on it."""

    def __init__(self, work: Path) -> None:
        assert os.getpid() == 1, "run this through .ci/checks/install, which isolates it"
        self.work = work
        self.addresses: dict[str, str] = {}
        self.processes: dict[Path, subprocess.Popen[bytes]] = {}
        self.expected_failures: set[subprocess.Popen[bytes]] = set()
        self.thread_errors: list[BaseException] = []
        for path in (work, Path("/run"), Path("/dev/shm")):
            run("mount", "-t", "tmpfs", "tmpfs", path)
        run("ip", "link", "set", "lo", "up")
        # Without an address of its own, a bridge changes it as machines come and go.
        run("ip", "link", "add", "bridge0", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        for address in OWN_ADDRESSES:
            run("ip", "address", "add", address, "dev", "bridge0")
        self.in_background(self.serve_names)

    def in_background(self, work: Callable[[], None]) -> threading.Thread:
        """Runs `work` on a thread. If it fails, so does the next wait."""

        def record_error() -> None:
            try:
                work()
            except Exception as error:
                self.thread_errors.append(error)

        thread = threading.Thread(target=record_error, daemon=True)
        thread.start()
        return thread

    def serve_names(self) -> None:
        """Answers DNS queries for the IPv4 addresses of the machines."""
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((NAME_SERVER, 53))
        while True:
            query, client = server.recvfrom(4096)
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1 : at + 1 + query[at]].decode())
                at += 1 + query[at]
            address = self.addresses.get(".".join(labels))
            answer = b""
            if address and query[at + 1 : at + 3] == b"\0\1":
                answer = bytes.fromhex("c00c 0001 0001 00000005 0004") + socket.inet_aton(address)
            header = bytes([0x81, 0x80 if address else 0x83, 0, 1, 0, 1 if answer else 0, 0, 0, 0, 0])
            server.sendto(query[:2] + header + query[12 : at + 5] + answer, client)

    def start(self, name: str, command: Sequence[str | Path], may_fail: bool = False) -> subprocess.Popen[bytes]:
        """Starts a process whose output is printed if a check fails."""
        log = self.work / f"{name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        if may_fail:
            self.expected_failures.add(process)
        self.processes[log] = process
        return process

    def kill(self, process: subprocess.Popen[bytes]) -> None:
        self.expected_failures.add(process)
        process.kill()
        process.wait()

    def output_of(self, name: str) -> str:
        return (self.work / f"{name}.log").read_text()

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Polls `condition`. Fails at once if a process or thread has failed."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            holds = condition()
            if self.thread_errors:
                raise self.thread_errors[0]
            for log, process in list(self.processes.items()):
                assert process in self.expected_failures or not process.poll(), f"{log.stem} failed before {what}"
            if holds:
                print(f"{time.strftime('%T')} {what}", flush=True)
                return
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            time.sleep(0.2)

    def wait_for_http(self, url: str, text: str = "") -> None:
        self.wait_until(f"{url} answers", lambda: (body := http_get(url)) is not None and text in body)

    def print_logs(self) -> None:
        for log in list(self.processes):
            print(f"--- {log.stem}", *log.read_text().splitlines()[-40:], sep="\n", flush=True)


class Machine:
    def __init__(self, network: Network, name: str, address: str) -> None:
        self.network, self.name, self.address = network, name, address
        self.link = f"veth{socket.inet_aton(address).hex()}"
        self.root, upper, scratch = (network.work / name / part for part in ("root", "upper", "scratch"))
        for directory in (self.root, upper, scratch):
            directory.mkdir(parents=True)
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/,upperdir={upper},workdir={scratch}", self.root)
        run("mount", "--rbind", "/dev", self.path("/dev"))
        run("mount", "-t", "proc", "proc", self.path("/proc"))
        run("mount", "-t", "tmpfs", "tmpfs", self.path("/run"))
        self.write("/etc/resolv.conf", f"nameserver {NAME_SERVER}\n")
        self.write("/etc/hosts", "127.0.0.1 localhost\n")
        self.connect()

    def connect(self) -> None:
        link = self.link
        self.network.addresses[self.name] = self.address
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", link, "master", "bridge0", "up")
        run("ip", "-n", self.name, "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", self.name, "link", "set", device, "up")
        run("ip", "-n", self.name, "route", "add", "default", "dev", "eth0")

    def disconnect(self) -> None:
        run("ip", "link", "delete", self.link)

    def install(self, program: str) -> None:
        """Gives the machine a program from this process's path."""
        source = shutil.which(program)
        assert source, f"{program} is not installed"
        self.mount(Path(source), f"/usr/local/bin/{program}", read_only=True)
        if program == "nginx":
            self.shell("mkdir -p /var/lib/nginx /var/log/nginx")

    def in_network(self, *arguments: str | Path) -> list[str]:
        """Returns a command line that runs `arguments` with the machine's network, and this process's files."""
        return ["nsenter", f"--net=/run/netns/{self.name}", *map(str, arguments)]

    def path(self, path: str) -> Path:
        """Returns the path at which this process sees one of the machine's files."""
        return self.root / path.lstrip("/")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        # The old file may be a symbolic link, which would lead out of the machine.
        self.path(path).unlink(missing_ok=True)
        self.path(path).write_text(text)
        self.path(path).chmod(mode)

    def mount(self, source: Path, target: str, read_only: bool) -> None:
        """Makes a file or directory appear on the machine."""
        assert source.exists(), f"{source} does not exist"
        self.path(target).parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            self.path(target).mkdir(exist_ok=True)
        else:
            self.write(target, "")
        run("mount", "--bind", "-o", "ro" if read_only else "rw", source, self.path(target))

    def command(
        self, *arguments: str, user: str = "root", directory: str = "/root", environment: Mapping[str, str] = {}
    ) -> list[str]:
        """Returns a command line that runs `arguments` on the machine."""
        variables = [f"{name}={value}" for name, value in {**BASE_ENVIRONMENT, **environment}.items()]
        enter = self.in_network("chroot", f"--userspec={user}", self.root)
        return [*enter, "env", "-i", f"--chdir={directory}", *variables, *arguments]

    def shell(self, script: str) -> str:
        """Runs shell commands as root. They must succeed."""
        return run(*self.command("bash", "-euo", "pipefail", "-c", script))

    def succeeds(self, script: str) -> bool:
        command = self.command("bash", "-c", script)
        return subprocess.run(command, capture_output=True, timeout=TIMEOUT_SECONDS).returncode == 0
