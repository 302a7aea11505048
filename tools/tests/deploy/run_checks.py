"""Runs the deployment files on simulated machines. `.ci/checks/install` starts this in namespaces of its own."""

import sys
from pathlib import Path

from containers import check_compose, check_kubernetes
from machines import Network
from package import check_package

CHECKS = {"package": check_package, "compose": check_compose, "kubernetes": check_kubernetes}


def main() -> None:
    network = Network(Path(sys.argv[1]))
    for name in sys.argv[2:] or CHECKS:
        try:
            CHECKS[name](network)
        except BaseException:
            network.print_logs()
            raise
        network.stop_processes()
        print(f"{name}: ok", flush=True)


if __name__ == "__main__":
    main()
