"""Writes the fixture of a stored format with the binary that introduces it. Takes about five minutes.

    python3 tools/compat/write_fixture.py BINARY OUT

`OUT/node.tar.gz` comes from one node, `OUT/cluster.tar.gz` from three, and `OUT/placed.tar.gz` (from level 6) from four
nodes with three replicas of each shard. Each holds:

    data/           the directories after kill -9: round 1 merged, round 2 sealed, round 3 in the journal only
    data.jsonl      their export
    answers.jsonl   requests about every round, and the binary's answers
    backups/        two backups, before and after round 2, with the log entries between them
    moment.txt      a time between the end of round 2 and the second backup
    native/         a native export after round 2
    saved.jsonl     a JSON Lines export after round 2

From level 9, the placed cluster splits a shard after round 1 and a child after round 2, and is killed during a third
split. Signing keys are left out. An existing fixture is never overwritten.
"""

import argparse
import json
import shutil
import tarfile
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from processes import Server, Skein, wait_until
from scenario import Round, answer

# Segments are merged only after they have left the deduplication window of two minutes.
DEDUP_WINDOW_SECONDS = 125
# Long enough for receipts, effects between shards and webhook positions to reach the log.
SETTLE_SECONDS = 5
# The number of nodes and the replica count of each archive.
LAYOUTS = {"node.tar.gz": (1, None), "cluster.tar.gz": (3, None), "placed.tar.gz": (4, 3)}


def write(binary: Path, out: Path, nodes: int, replicas: int | None) -> None:
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        server = Server(Skein(binary, scratch, scratch / "data"), nodes, replicas=replicas)
        (scratch / "out").mkdir()
        try:
            server.start()
            if replicas:
                move_replica(server.skein)
            elif nodes > 1:
                replace_replicas(server, nodes)
            record(server, scratch / "out", scratch)
        finally:
            server.kill()
        with tarfile.open(out, "x:gz") as archive:
            archive.add(scratch / "out", ".", filter=without_owner)


def replace_replicas(server: Server, node: int) -> None:
    """Makes a node rejoin, so that the fixture holds a changed cluster map and replicas of a later generation."""
    server.skein.admin("cluster", "status", "--wait")
    server.kill()
    for name in ["journal", "segments", "store"]:
        shutil.rmtree(Path(server.skein.data_dir) / f"node-{node}" / name, ignore_errors=True)
    server.start()
    server.skein.admin("cluster", "status", "--wait")


def move_replica(skein: Skein) -> None:
    """Moves shard 0 between the two nodes of one zone, so that the fixture holds a shard plan and a tombstone."""
    status = json.loads(skein.admin("cluster", "status", "--wait", "-o", "json"))
    is_on_first_node = any(replica["node"] == 1 for replica in status["shards"][0]["replicas"])
    source, target = ("1", "4") if is_on_first_node else ("4", "1")
    skein.admin("cluster", "move", "--shard", "0", "--from", source, "--to", target, "--wait")


def split(server: Server, shard: int) -> None:
    if server.replicas:
        server.skein.admin("cluster", "split", str(shard), "--wait")


def begin_split(server: Server, shard: int) -> None:
    """Stops node 3, which holds every shard, so that the fixture holds a queued split and the other nodes' copies."""
    if not server.replicas:
        return
    server.processes[2].kill()
    time.sleep(SETTLE_SECONDS)
    request = ["cluster", "split", str(shard), "-o", "json"]
    wait_until(lambda: json.loads(server.skein.admin(*request))["replicas_ready"] == 2, "two nodes to copy the shard")


def without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
    return entry


def record(server: Server, out: Path, scratch: Path) -> None:
    skein, began_ms = server.skein, int(time.time() * 1000)
    rounds = [Round(skein, number, scratch) for number in [1, 2, 3]]
    rounds[0].erasure()
    rounds[0].play()
    import_live(skein, scratch, 0)
    merge(skein)
    split(server, 0)

    rounds[1].erasure()
    skein.admin("backup", "save", str(out / "backups"))
    rounds[1].play()
    time.sleep(SETTLE_SECONDS)
    (out / "moment.txt").write_text(time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
    time.sleep(1)
    skein.admin("backup", "save", str(out / "backups"))
    if not any((out / "backups" / "entries").iterdir()):
        raise RuntimeError("the journal did not keep the log entries between the two backups")
    skein.admin("export", "--format", "native", "--out", str(out / "native"))
    skein.admin("export", "--format", "jsonl", "--out", str(out / "saved.jsonl"))

    split(server, 2)
    rounds[2].erasure()
    rounds[2].play()
    # The commands of the first import are no longer in the journal.
    import_live(skein, scratch, 4)
    time.sleep(SETTLE_SECONDS)
    begin_split(server, 1)
    server.kill()
    shutil.copytree(skein.data_dir, out / "data", ignore=shutil.ignore_patterns("keys", "*.log", "skein.lock"))

    server.start()
    split(server, 1)
    skein.admin("export", "--format", "jsonl", "--out", str(out / "data.jsonl"))
    lines = [answer(skein, one.number, check, began_ms) for one in rounds for check in one.checks]
    (out / "answers.jsonl").write_text("".join(lines), encoding="utf-8")


def import_live(skein: Skein, scratch: Path, number: int) -> None:
    """Imports the accounts, reports and a few conversations of a node that has no demo accounts."""
    home = scratch / f"other-{number}"
    home.mkdir()
    other = Server(Skein(Path(skein.binary), home, home / "data"), 1, dev=False)
    try:
        other.start()
        users = Round(other.skein, number, home)
        users.accounts()
        users.contacts()
        users.send("ann", users.open("ann", "ben"), "imported")
        users.bans()
        users.paged_recalls()
        users.reports()
        other.skein.call("user.set_external_id", {"user": users.ids["ann"], "external_id": users.name("Id-ann")})
        other.skein.admin("export", "--format", "jsonl", "--out", str(home / "all.jsonl"))
    finally:
        other.kill()
    skein.admin("import", str(home / "all.jsonl"), "--live")


def merge(skein: Skein) -> None:
    for _ in range(3):
        skein.admin("shard", "seal", "--all")
    time.sleep(DEDUP_WINDOW_SECONDS)
    for _ in range(2):
        skein.admin("shard", "seal", "--all")
    skein.admin("log", "compact")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("out", type=Path)
    args = parser.parse_args()
    args.out.mkdir(parents=True)
    with ThreadPoolExecutor() as pool:
        binary = args.binary.resolve()
        for job in [pool.submit(write, binary, args.out / name, *layout) for name, layout in LAYOUTS.items()]:
            job.result()


if __name__ == "__main__":
    main()
