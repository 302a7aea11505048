"""Runs the conformance scenarios against the given drivers. See ../README.md."""

import argparse
import shlex
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Server
from steps import run_step
from waiting import Failure
from world import World

SCENARIOS = Path(__file__).resolve().parent.parent / "scenarios"
# The scenarios in subdirectories mostly wait, so this many of them run beside each of the others.
WAITING_PER_JOB = 2

# An SDK's name, and the command line of its driver.
Sdk = tuple[str, list[str]]


def main() -> int:
    parser = create_parser()
    arguments = parser.parse_args()
    if not arguments.sdks:
        parser.error("give at least one of --driver, --rust and --typescript")
    if len(dict(arguments.sdks)) < len(arguments.sdks):
        parser.error("two drivers have the same name")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    if not (scenarios := find_scenarios(arguments.filters or [""], arguments.long)):
        parser.error("no scenario matches" if arguments.long else "no scenario matches, unless it needs --long")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="skein-keys-") as keys:
        try:
            server = Server(arguments.skein, Path(keys))
        except Failure as failure:
            parser.error(str(failure))
        results = run_all(scenarios, server, arguments.sdks, arguments.jobs)
    print(f"{sum(results)} of {len(results)} passed")
    return 0 if all(results) else 1


def create_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="runner", description=__doc__)
    parser.add_argument("--skein", type=existing_file, required=True, help="the server binary")
    for flag, parse, value, description in [
        ("--driver", named_driver, "NAME=COMMAND", "an SDK's name and its driver's command line; can be repeated"),
        ("--rust", rust_driver, "FILE", "the Rust driver"),
        ("--typescript", typescript_driver, "FILE", "the compiled TypeScript driver"),
    ]:
        parser.add_argument(flag, dest="sdks", action="append", type=parse, metavar=value, help=description)
    parser.add_argument("--long", action="store_true", help="also run the scenarios that take minutes")
    parser.add_argument(
        "--jobs", type=int, default=3, help="how many busy scenarios to run at once, beside twice as many that wait"
    )
    parser.add_argument("filters", nargs="*", help="run only the scenarios whose paths contain one of these")
    return parser


def find_scenarios(filters: list[str], long: bool) -> list[Path]:
    directories = [SCENARIOS / "long"] * long + [SCENARIOS / "waiting", SCENARIOS]
    paths = [path for directory in directories for path in sorted(directory.glob("*.txt"))]
    return [path for path in paths if any(part in name_of(path) for part in filters)]


def name_of(scenario: Path) -> str:
    return str(scenario.relative_to(SCENARIOS).with_suffix(""))


def run_all(scenarios: list[Path], server: Server, sdks: list[Sdk], jobs: int) -> list[bool]:
    busy, waiting = ThreadPoolExecutor(jobs), ThreadPoolExecutor(jobs * WAITING_PER_JOB)
    try:
        runs = [
            (busy if scenario.parent == SCENARIOS else waiting).submit(run_scenario, scenario, server, *sdk)
            for scenario in scenarios
            for sdk in sdks
        ]
        return [run.result() for run in runs]
    finally:
        # After an interrupt, the running scenarios finish, so that they stop their processes.
        for pool in (busy, waiting):
            pool.shutdown(wait=False, cancel_futures=True)
        for pool in (busy, waiting):
            pool.shutdown()


def run_scenario(scenario: Path, server: Server, sdk: str, driver: list[str]) -> bool:
    """Runs one scenario on its own nodes, prints the result and returns whether it passed."""
    directory = Path(tempfile.mkdtemp(prefix=f"skein-{scenario.stem}-"))
    world = World(directory, server, driver)
    name, started = name_of(scenario), time.monotonic()
    position = ""
    try:
        for number, line in enumerate(scenario.read_text(encoding="utf-8").splitlines(), 1):
            if step := line.partition("#")[0].strip():
                position = f"{name}.txt:{number}: {step}"
                run_step(world, step)
        position = f"{name}.txt: at the end"
        world.check_no_unexpected_messages()
    except Failure as failure:
        details = f"{world.describe_drivers()}  files: {directory}"
        report(f"FAILED {sdk} {position}\n  {failure}\n{details}", world.notes)
        return False
    finally:
        world.close()
    shutil.rmtree(directory)
    report(f"ok     {sdk} {name} ({time.monotonic() - started:.1f} s)", world.notes)
    return True


def report(result: str, notes: list[str]) -> None:
    # One write, so that the lines of two scenarios do not mix.
    print("\n         ".join([result, *notes]) + "\n", end="", flush=True)


def named_driver(argument: str) -> Sdk:
    name, _, line = argument.partition("=")
    try:
        command = shlex.split(line)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"cannot split the command {line}: {error}") from error
    if not name or not command:
        raise argparse.ArgumentTypeError(f"{argument} does not have the form NAME=COMMAND")
    return name, [existing_program(command[0]), *command[1:]]


def rust_driver(path: str) -> Sdk:
    return "rust", [existing_program(existing_file(path))]


def typescript_driver(path: str) -> Sdk:
    # A driver ends before optimizing its code, or collecting its garbage in parallel, could pay.
    return "typescript", [existing_program("node"), "--no-opt", "--single-threaded", existing_file(path)]


def existing_program(name: str) -> str:
    if shutil.which(name) is None:
        raise argparse.ArgumentTypeError(f"{name} is not an executable program")
    return name


def existing_file(path: str) -> str:
    if not Path(path).is_file():
        raise argparse.ArgumentTypeError(f"{path} does not exist")
    return str(Path(path).resolve())


if __name__ == "__main__":
    sys.exit(main())
