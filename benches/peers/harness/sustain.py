"""Runs one Skein node at full load within a memory budget, and charts its rate, p99 and memory."""

import argparse
import json
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from dataclasses import asdict
from pathlib import Path

from . import machine, programs, runner, servers, text, timeline, timeline_chart
from .cases import CASES
from .errors import RunFailed, SetupError
from .processes import Child, Interrupted, raise_on_stop_signals
from .runner import Report
from .timeline import PARTS, Sample

SAMPLES_PER_PART_MAX = 30
SCRAPE_TIMEOUT_SECONDS = 30
EXIT_CODES = "The exit code is 1 if the run failed or the checker found a fault. A missed target does not change it."


def main() -> int:
    options = _parse_options()
    raise_on_stop_signals()
    try:
        options.out.mkdir(parents=True, exist_ok=True)
        skein = programs.skein(options.skein)
        with tempfile.TemporaryDirectory(prefix="skein-sustain-") as directory, ExitStack() as cleanup:
            samples, report = _run(skein.path, options, Path(directory), cleanup)
        _write(samples, report, _conditions(skein.version, options, report), options.out)
    except (SetupError, RunFailed, OSError) as error:
        print(f"sustain: {error}", file=sys.stderr)
        return 1
    except Interrupted as interrupted:
        return 128 + interrupted.number
    return 0


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sustain", description=__doc__, epilog=EXIT_CODES)
    add = parser.add_argument
    add("--skein", type=Path, metavar="BIN", help="the skein binary (default: build it with cargo, in release mode)")
    add("--case", choices=("one-single", "one-batched"), default="one-single", help="the load (default: %(default)s)")
    add("--seconds", type=int, default=600, metavar="S", help="length of the run (default: %(default)s)")
    add("--memory", default="4GiB", metavar="SIZE", help="the node's memory budget (default: %(default)s)")
    add("--out", type=Path, default=programs.TARGET_DIR / "sustain", metavar="DIR", help="default: target/sustain")
    options = parser.parse_args()
    if options.seconds < PARTS:
        parser.error(f"--seconds must be at least {PARTS}")
    return options


def _run(skein: Path, options: argparse.Namespace, directory: Path, cleanup: ExitStack) -> tuple[list[Sample], Report]:
    node = servers.start_skein(skein, options.memory, directory, cleanup)
    clients, http = (f"{servers.HOST}:{port}" for port in node.ports)
    # The load lasts a second longer than the samples, so that the last interval is not partly idle.
    load = runner.load_arguments(CASES[options.case].load, runner.WARMUP_SECONDS, options.seconds + 1)
    target = ["--server", clients, "--http", http, "--data-dir", servers.SKEIN_DATA]
    bench = Child("skein-bench", [skein, *runner.BENCH_SEND, *load, *target], directory, cleanup)
    both = servers.Cluster([*node.nodes, bench], node.ports)
    both.wait_for_log("s of load", on=any)
    samples, start = [], time.monotonic() + runner.WARMUP_SECONDS
    steps = PARTS * min(SAMPLES_PER_PART_MAX, options.seconds // PARTS)
    for step in range(steps + 1):
        both.ensure_running()
        time.sleep(max(0, start + options.seconds * step / steps - time.monotonic()))
        page = _scrape(http)
        samples.append(Sample.parse(time.monotonic() - start, page))
    return samples, runner.checked_report(bench, runner.OVERHEAD_SECONDS_MAX)


def _scrape(address: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}/metrics", timeout=SCRAPE_TIMEOUT_SECONDS) as response:
        return str(response.read().decode())


def _conditions(version: str, options: argparse.Namespace, report: Report) -> list[str]:
    p99 = text.number(report["send_to_receive_ms"]["p99"])
    return [
        f"{report['acked']:,} messages were acknowledged and checked, and {report['refused']:,} refused. "
        f"Send to receive p99 of the whole run: {p99} ms.",
        f"{CASES[options.case].title}: {report['connections']} connections in a closed loop, with fsync and receipts. "
        f"Skein {version}, memory budget {options.memory}.",
        f"Server and load share {machine.describe()}.",
    ]


def _write(samples: list[Sample], report: Report, conditions: list[str], out: Path) -> None:
    intervals, notes = timeline.intervals(samples), timeline.summarize(samples) + conditions
    stored = {"notes": notes, "intervals": [asdict(each) for each in intervals], "bench": report}
    (out / "sustain.json").write_text(json.dumps(stored, indent=2) + "\n")
    (out / "sustain.svg").write_text(timeline_chart.render(intervals, notes), encoding="utf-8")
    print("\n".join(notes), flush=True)
    print(f"sustain: wrote sustain.json and sustain.svg to {out}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
