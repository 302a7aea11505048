"""Runs rsyslog with the shipped configuration, against a mock of Elasticsearch's bulk endpoint."""

import json
import os
import re
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from programs import DEPLOY, running, wait_for


class Elasticsearch(ThreadingHTTPServer):
    """Holds a free port, and refuses connections until `start`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BulkHandler, bind_and_activate=False)
        self.server_bind()
        self.indexed: list[tuple[Any, Any]] = []

    def start(self) -> None:
        self.server_activate()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class BulkHandler(BaseHTTPRequestHandler):
    server: Elasticsearch

    def do_GET(self) -> None:
        self.reply({"version": {"number": "8.0.0"}})

    def do_POST(self) -> None:
        assert self.path.split("?")[0] == "/_bulk", self.path
        lines = [json.loads(line) for line in self.rfile.read(int(self.headers["Content-Length"])).splitlines()]
        self.server.indexed += zip(lines[::2], lines[1::2], strict=True)
        self.reply({"took": 1, "errors": False, "items": [{"index": {"status": 201}}] * (len(lines) // 2)})

    def reply(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def check_shipper(work: Path, lines: list[str]) -> None:
    """Every line of a node's log must arrive as a document, although Elasticsearch is down at first."""
    elasticsearch, journal, output = Elasticsearch(), work / "journal.socket", work / "rsyslog.log"
    command = ["rsyslogd", "-n", "-i", "NONE", "-M", os.environ["RSYSLOG_MODULES"], "-f"]
    with running([*command, write_configuration(work, journal, elasticsearch.server_port)], output):
        wait_for("rsyslog to start", journal.exists)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as syslog:
            syslog.sendto(b"<30>other[7]: not from Skein", str(journal))
            for line in lines:
                syslog.sendto(f"<30>skein[42]: {line}".encode(), str(journal))
        wait_for("rsyslog to find Elasticsearch down", lambda: "suspending" in output.read_text())
        elasticsearch.start()
        wait_for("all documents", lambda: len(elasticsearch.indexed) >= len(lines))
    for line, (action, document) in zip(lines, elasticsearch.indexed, strict=True):
        check_document(line, action, document)


def write_configuration(work: Path, journal: Path, port: int) -> Path:
    """Adds a socket that stands in for systemd's journal."""
    shipped = (DEPLOY / "rsyslog/skein.conf").read_text().replace('serverport="9200"', f'serverport="{port}"')
    path = work / "rsyslog.conf"
    path.write_text(f"""
        global(workDirectory="{work}" abortOnUncleanConfig="on" processInternalMessages="on")
        module(load="imuxsock" SysSock.Use="off")
        input(type="imuxsock" Socket="{journal}")
        {shipped}
    """)
    return path


def check_document(line: str, action: Any, document: Any) -> None:
    # Elasticsearch 8 refuses an action that has a `_type`.
    assert list(action["index"]) == ["_index"], action
    assert re.fullmatch(r"skein-\d{4}-\d\d-\d\d", action["index"]["_index"]), action
    assert document.pop("host") and re.match(r"\d{4}-\d\d-\d\dT", document["timestamp"]), document
    if line.startswith("{"):
        assert document == json.loads(line), (line, document)
    else:
        assert document["message"].strip() == line.strip(), (line, document)
