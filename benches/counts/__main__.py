"""The command line."""

import argparse
import os
import signal
import subprocess
import sys
from pathlib import Path

from . import ceilings, check, report
from .errors import Failure
from .estimate import Estimate
from .load import WORKLOADS, Workload
from .measure import measure
from .meters import Meter


def main() -> int:
    args = parse_arguments()
    # Both signals unwind the stack, which stops the nodes and removes their directories.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))

    def measure_binary(workload: Workload, meter: type[Meter]) -> dict[str, Estimate]:
        meter.require_programs()
        print(f"counts: measuring {workload.name}: {', '.join(meter.counts)}", file=sys.stderr)
        return measure(args.skein, workload, meter)

    try:
        if args.command == "report":
            print_report(args.workload, args.json, measure_binary)
        elif args.update:
            updated = check.update(ceilings.parse(args.ceilings.read_text(), args.ceilings), measure_binary)
            args.ceilings.write_text(ceilings.to_json(updated))
        else:
            check_ceilings(args.ceilings, measure_binary)
    except (Failure, OSError, subprocess.TimeoutExpired) as failure:
        print(f"counts: {failure}", file=sys.stderr)
        return 1
    return 0


def print_report(names: list[str] | None, as_json: bool, measure: check.Measure) -> None:
    workloads = [workload for workload in WORKLOADS if not names or workload.name in names]
    columns = {workload: report.measure_all(workload, measure) for workload in workloads}
    print(report.to_json(columns) if as_json else report.to_markdown(columns))


def check_ceilings(file: Path, measure: check.Measure) -> None:
    if exceeded := check.check(ceilings.parse(file.read_text(), file) + ceilings.FIXED, measure):
        advice = "If the additional work is intended, see Ceilings in benches/counts/README.md."
        raise Failure("\n".join(["above the ceiling:", *(f"  {line}" for line in exceeded), advice]))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="counts", description="Counts the work that a node does for one message.")
    commands = parser.add_subparsers(dest="command", required=True)
    reporting = commands.add_parser("report", help="print all counts as a Markdown table")
    reporting.add_argument("--json", action="store_true", help="print JSON, with the value of each round")
    names = [workload.name for workload in WORKLOADS]
    reporting.add_argument("--workload", action="append", choices=names, help="only this workload; can be repeated")
    checking = commands.add_parser("check", help="fail if a count is above its ceiling")
    checking.add_argument("--ceilings", type=Path, metavar="FILE", default=ceilings.FILE, help="default: ceilings.json")
    checking.add_argument("--update", action="store_true", help="rewrite the ceilings from new measurements")
    for each in (parser, reporting, checking):
        each.add_argument("--skein", type=executable, metavar="BIN", default=argparse.SUPPRESS, help="the binary")
    args = parser.parse_args()
    if "skein" not in args:
        parser.error("--skein is required")
    return args


def executable(text: str) -> Path:
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return Path(text).resolve()


if __name__ == "__main__":
    sys.exit(main())
