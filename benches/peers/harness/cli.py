"""Races Skein against Redis streams and NATS JetStream on this machine, with the same load."""

import argparse
import math
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from . import chart, machine, programs, table, text
from .cases import BASELINE, CASES, Case
from .errors import SetupError
from .processes import Interrupted, raise_on_stop_signals
from .results import Outcome, Results, Round
from .runner import Runner

EXIT_CODES = (
    "The exit code is 1 if the race could not start or a contestant failed. A missed target does not change it."
)


def main() -> int:
    options = _parse_options()
    raise_on_stop_signals()
    try:
        if options.report:
            _report(Results.load(options.report), options.out or options.report.parent)
            return 0
        return 1 if _race(options, options.out or programs.TARGET_DIR / "race").has_failures() else 0
    except (SetupError, OSError) as error:
        _log(str(error))
        return 1
    except Interrupted as interrupted:
        _log("interrupted")
        return 128 + interrupted.number


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="race", description=__doc__, epilog=EXIT_CODES)
    add = parser.add_argument
    add("--skein", type=Path, metavar="BIN", help="the skein binary (default: build it with cargo, in release mode)")
    add("--baseline", type=Path, metavar="BIN", help="another skein binary, which the *-baseline cases need")
    add("--generator", type=Path, metavar="BIN", help="the skein binary that sends the load (default: each its own)")
    add("--cases", nargs="+", choices=CASES, metavar="CASE", help="%(choices)s (default: all that can run)")
    add("--pairs-only", action="store_true", help="leave out the contestants that are in no ratio")
    add("--rounds", type=int, default=5, metavar="N", help="rounds per case; capacity cases run half (default: 5)")
    add("--seconds", type=float, default=5.0, metavar="S", help="measured time of a run (default: 5)")
    add("--shards", type=int, metavar="N", help="Skein's number of shards (default: its own default)")
    add("--out", type=Path, metavar="DIR", help="where to write (default: target/race, or beside the --report file)")
    add("--report", type=Path, metavar="RESULTS.json", help="only render the table and chart of stored results")
    options = parser.parse_args()
    for name in ("rounds", "seconds", "shards"):
        if (value := getattr(options, name)) is not None and not 0 < value < math.inf:
            parser.error(f"--{name} must be above 0")
    available = [name for name, case in CASES.items() if options.baseline or BASELINE not in case.contestants]
    options.cases = options.cases or available
    if unavailable := [name for name in options.cases if name not in available]:
        parser.error(f"the case {unavailable[0]} needs --baseline")
    return options


def _race(options: argparse.Namespace, out: Path) -> Results:
    cases = [
        case.narrowed_to() if options.pairs_only else case for case in CASES.values() if case.name in options.cases
    ]
    machine.raise_open_file_limit(max(case.load.connections for case in cases))
    out.mkdir(parents=True, exist_ok=True)
    found = _find_programs(cases, options)
    versions = {name: program.version for name, program in found.items()}
    started = datetime.now(UTC).isoformat(timespec="seconds")
    results = Results(started, machine.describe(), versions, options.seconds, options.shards)
    if results.machine.filesystem == "tmpfs":
        _log("warning: the temporary directory is in memory, where fsync costs nothing; set TMPDIR to a disk")
    with tempfile.TemporaryDirectory(prefix="skein-race-") as build_dir:
        binaries = {name.lower(): program.path for name, program in found.items()}
        binaries |= {name: programs.build(name, Path(build_dir)) for name in ("load", "floor")}
        try:
            _run_rounds(Runner(binaries, options.seconds, options.shards), cases, options.rounds, results, out)
        finally:
            if results.cases:
                _report(results, out)
    return results


def _find_programs(cases: list[Case], options: argparse.Namespace) -> dict[str, programs.Program]:
    """Looks for the peers first, so that a missing one is reported before the long build of Skein."""
    servers = {contestant.server for case in cases for contestant in case.contestants}
    finders = {"Redis": programs.redis, "NATS": programs.nats}
    peers = {name: find() for name, find in finders.items() if name.lower() in servers}
    if BASELINE.server in servers:
        peers["Baseline"] = programs.skein(options.baseline)
    if options.generator:
        peers["Generator"] = programs.skein(options.generator)
    return {"Skein": programs.skein(options.skein)} | peers


def _run_rounds(runner: Runner, cases: list[Case], rounds: int, results: Results, out: Path) -> None:
    """Runs a round of every case before the next round of any, so that a slow spell of the machine hits few rounds."""
    for index in range(rounds):
        for case in (case for case in cases if index < case.rounds(rounds)):
            outcomes: Round = {}
            for contestant in case.running_order(index):
                outcome = outcomes[contestant.key] = runner.measure(case, contestant)
                _log(f"{case.name} {index + 1}/{case.rounds(rounds)}, {contestant.key}: {_describe(outcome)}")
            results.cases.setdefault(case.name, []).append(outcomes)
            results.save(out / "results.json")


def _describe(outcome: Outcome) -> str:
    if outcome.failure:
        return f"FAILED: {outcome.failure}"
    return ", ".join(f"{key} {text.number(value)}" for key, value in outcome.figures.items())


def _report(results: Results, out: Path) -> None:
    markdown = table.render(results)
    out.mkdir(parents=True, exist_ok=True)
    (out / "race.md").write_text(markdown, encoding="utf-8")
    (out / "race.svg").write_text(chart.render(results), encoding="utf-8")
    print(markdown, end="", flush=True)
    _log(f"wrote race.md and race.svg to {out}")


def _log(message: str) -> None:
    print(f"race: {message}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
