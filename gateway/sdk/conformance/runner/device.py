"""A user's device. Its store, its link and its sign-in outlast the runs of its driver."""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from api import Json
from cluster import Node
from driver import Driver
from link import Link
from waiting import Failure

SQLITE_SIGNATURE = b"SQLite format 3"


class Device:
    def __init__(self, store: Path, node: Node) -> None:
        store.mkdir()
        self.store = store
        self.link = Link()
        self.driver: Driver | None = None
        # The tokens of the sign-in. Every run gets these, so a driver must keep the renewed ones itself.
        self.tokens: Json = {}
        # Whether those tokens replace an earlier sign-in on the same store, in the next run.
        self.has_new_sign_in = False
        # The texts that have been found in the store's files, which shows that a search can find them.
        self.found_texts: set[str] = set()
        # The bytes that crossed the link of the device which this one replaces.
        self.predecessor_bytes: int | None = None
        self.connect_to(node)

    def connect_to(self, node: Node) -> None:
        self.node = node
        self.link.connect_to(node.tcp_port, node.http_port)

    def start(self, command: list[str], newest_only: bool = False) -> None:
        self.link.reset_counts()
        self.driver = Driver(command, self.store.with_suffix(".log"))
        places = {"store": str(self.store), "tcp": self.link.tcp_address, "http": self.link.http_url}
        expiry = {"access_expires_ms": int(self.tokens["access_expires_ms"])}
        options = {"new_sign_in": self.has_new_sign_in, "newest_only": newest_only}
        self.driver.write({"command": "open"} | options | places | self.tokens | expiry)
        self.has_new_sign_in = False

    def kill(self) -> None:
        if self.driver:
            self.driver.kill()
        self.driver = None

    def close(self) -> None:
        self.kill()
        self.link.close()

    def files_with(self, text: str) -> list[str]:
        """The names of the store's files whose bytes contain a text."""
        names = []
        for path in self.store.rglob("*"):
            # The driver may delete a file at any time.
            with suppress(FileNotFoundError):
                if path.is_file() and text.encode() in path.read_bytes():
                    names.append(path.name)
        return names

    def damage_pages_with(self, text: str) -> None:
        """Overwrites with zeros the pages of the store's SQLite files that hold a text."""
        damaged = 0
        for path in [path for path in self.store.iterdir() if is_sqlite_file(path)]:
            # Damage in a write-ahead log would only undo its transactions.
            with closing(sqlite3.connect(path)) as database:
                database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
                (size,) = database.execute("PRAGMA page_size").fetchone()
            content = path.read_bytes()
            pages = [content[start : start + size] for start in range(0, len(content), size)]
            damaged += sum(text.encode() in page for page in pages)
            path.write_bytes(b"".join(bytes(size) if text.encode() in page else page for page in pages))
        if not damaged:
            raise Failure(f"no page holds {text}")


def is_sqlite_file(path: Path) -> bool:
    return path.is_file() and path.read_bytes().startswith(SQLITE_SIGNATURE)
