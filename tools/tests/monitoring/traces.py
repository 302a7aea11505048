"""Checks the traces of a binary with the feature `otlp`, against a mock collector. See .ci/checks/traces."""

import json
import os
import random
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from programs import running, wait_for

SKEIN = os.environ["SKEIN"]
PASSWORD = "alice-demo"


class Collector(ThreadingHTTPServer):
    """Accepts traces over OTLP/HTTP, on a free port."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ExportHandler)
        self.exports: list[ExportTraceServiceRequest] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def spans(self) -> list[Span]:
        resources = [resource for export in self.exports for resource in export.resource_spans]
        return [span for resource in resources for scope in resource.scope_spans for span in scope.spans]

    def find_parent_and_child(self, operation: str) -> tuple[Span, Span] | None:
        spans = {span.span_id: span for span in self.spans() if attribute(span, "operation") == operation}
        pairs = ((spans[span.parent_span_id], span) for span in spans.values() if span.parent_span_id in spans)
        return next(pairs, None)


class ExportHandler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        assert (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/x-protobuf")
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.exports.append(ExportTraceServiceRequest.FromString(body))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


def attribute(span: Span, key: str) -> str | None:
    return next((one.value.string_value for one in span.attributes if one.key == key), None)


def main(work: Path) -> None:
    collector, data, output = Collector(), work / "cluster", work / "cluster.log"
    os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{collector.server_port}"
    os.environ["SKEIN_HOME"] = str(work / "home")
    options = f"-n 3 --gateways 1 --shards 2 --base-port {random.randrange(20_000, 30_000)} -o json".split()
    with running([SKEIN, "dev", "cluster", *options, "--data-dir", data], output):
        table = wait_for("the cluster", lambda: re.search(r"^\[.*\]$", output.read_text(), re.MULTILINE))
        gateway = json.loads(table[0])[3]["clients"]
        log_in(gateway)
        send_messages(gateway, data)
        for operation in ["account.login", "message.send"]:
            check_trace(collector, operation)
        assert PASSWORD.encode() not in b"".join(export.SerializeToString() for export in collector.exports)
        # The nodes must serve as before without their collector.
        collector.shutdown()
        collector.server_close()
        send_messages(gateway, data)
    print(f"{len(collector.spans())} spans arrived, and requests continue their gateway's trace on the core node")


def check_trace(collector: Collector, operation: str) -> None:
    at_gateway, at_core = wait_for(f"a trace of {operation}", lambda: collector.find_parent_and_child(operation))
    assert at_gateway.trace_id == at_core.trace_id, (at_gateway, at_core)
    assert attribute(at_gateway, "request_id"), at_gateway
    assert attribute(at_gateway, "request_id") == attribute(at_core, "request_id"), (at_gateway, at_core)


def log_in(address: str) -> None:
    command = [SKEIN, "--server", address, "login", "alice", "--password-stdin"]
    subprocess.run(command, input=PASSWORD, text=True, check=True, stdout=subprocess.DEVNULL)


def send_messages(address: str, data: Path) -> None:
    options = f"--server {address} --connections 2 --conversations 2 --rate 50 --batch 1 --seconds 2".split()
    subprocess.run([SKEIN, "bench", "send", *options, "--data-dir", data], check=True, stdout=subprocess.DEVNULL)


main(Path(sys.argv[1]))
