"""Simulated machines: each has a copy-on-write view of this machine's files, and an address on a private network."""

import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
SKEIN = Path(os.environ["SKEIN"])
TIMEOUT_SECONDS = 120
NAME_SERVER = "10.0.0.254"
# This process has the last address of each subnet.
OWN_ADDRESSES = [f"{NAME_SERVER}/24", "172.28.74.254/24"]
# The machines share this one's cores, and their disks are in memory. So they get few shards and small journal files.
BASE_ENVIRONMENT = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "SKEIN_JOURNAL__FILE_BYTES": "4MiB",
    "SKEIN_SHARDS": "2",
}


def run(*command: str | Path) -> str:
    """Runs a command that must succeed, and returns everything that it printed."""
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TIMEOUT_SECONDS)
    assert result.returncode == 0, f"{command} exits with {result.returncode}:\n{result.stdout.decode()}"
    return result.stdout.decode()


def commands_of(page: str) -> dict[str, str]:
    """Returns the shell commands in each section of a page of the operations manual, by heading."""
    sections = (REPOSITORY / "docs/operations" / page).read_text().split("\n## ")[1:]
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
        for path in (work, Path("/run")):
            run("mount", "-t", "tmpfs", "tmpfs", path)
        run("ip", "link", "add", "bridge0", "up", "type", "bridge")
        for address in OWN_ADDRESSES:
            run("ip", "address", "add", address, "dev", "bridge0")
        threading.Thread(target=self.serve_names, daemon=True).start()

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

    def start(self, name: str, command: Sequence[str | Path]) -> subprocess.Popen[bytes]:
        """Starts a process whose output is printed if a check fails."""
        log = self.work / f"{name}.log"
        with log.open("wb") as output:
            self.processes[log] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        return self.processes[log]

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Polls `condition`. Fails at once if a process has failed."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            failed = [log.stem for log, process in self.processes.items() if process.poll()]
            assert not failed, f"{failed} failed before {what}"
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            time.sleep(0.1)

    def stop_processes(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.processes.clear()

    def print_logs(self) -> None:
        for log in self.processes:
            print(f"--- {log.stem}", *log.read_text().splitlines()[-25:], sep="\n", flush=True)


class Machine:
    def __init__(self, network: Network, name: str, address: str) -> None:
        self.network, self.name, self.address = network, name, address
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
        link = f"veth{len(self.network.addresses)}"
        self.network.addresses[self.name] = self.address
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", link, "master", "bridge0", "up")
        run("ip", "-n", self.name, "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", self.name, "link", "set", device, "up")
        run("ip", "-n", self.name, "route", "add", "default", "dev", "eth0")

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
        enter = ["nsenter", f"--net=/run/netns/{self.name}", "chroot", f"--userspec={user}", str(self.root)]
        return [*enter, "env", "-i", f"--chdir={directory}", *variables, *arguments]

    def shell(self, script: str) -> str:
        """Runs shell commands as root. They must succeed."""
        return run(*self.command("bash", "-euo", "pipefail", "-c", script))

    def succeeds(self, script: str) -> bool:
        command = self.command("bash", "-c", script)
        return subprocess.run(command, capture_output=True, timeout=TIMEOUT_SECONDS).returncode == 0
