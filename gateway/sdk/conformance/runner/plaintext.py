"""Searches all that the server writes or sends for a word of an encrypted conversation.

A word of an ordinary conversation must be found in the same places, which shows that the search can find one.
"""

import base64
import threading
from collections import defaultdict
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from waiting import Failure, NotYet, eventually
from world import World

CONTROL = "marzipan"
SECRET = base64.b64encode(bytes(32)).decode()


class PlaintextSearch:
    def __init__(self, world: World) -> None:
        self.world = world
        # The bodies of the requests that the server has made, by path.
        self.received: defaultdict[str, bytes] = defaultdict(bytes)
        received, lock = self.received, threading.Lock()

        class Receiver(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                with lock:
                    received[self.path] += body
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.listener = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
        threading.Thread(target=self.listener.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{self.listener.server_port}"
        (secret := world.directory / "secret").touch(0o600)
        secret.write_text(SECRET)
        provider = {"kind": "webhook", "url": f"{self.url}/notifications", "secret_file": secret}
        self.settings = ["search.enabled=true", "log.level=debug"]
        self.settings += [f"push.providers.test.{key}={value}" for key, value in provider.items()]

    def listen(self, sender: str, offline: str) -> None:
        """Turns webhooks on, and notifications for a user who stays offline. Then sends them the ordinary word."""
        api = self.world.api
        self.world.cluster.administer("webhook", "set", "test", f"{self.url}/webhooks", "--secret-stdin", stdin=SECRET)
        self.register_phone(offline)
        chat = api.call(sender, "conversation.open", {"user": api.user_id(offline)})["conversation"]
        api.send(sender, chat, [CONTROL])
        self.await_notification(CONTROL)

    def register_phone(self, user: str) -> None:
        self.world.api.call(user, "device.register", {"device": "phone", "provider": "test", "token": "token"})

    def await_notification(self, text: str) -> None:
        def check() -> None:
            if not holds(self.received["/notifications"], text):
                raise NotYet(f"no notification says {text}")

        eventually(check)

    def check(self, word: str) -> None:
        cluster, directory = self.world.cluster, self.world.directory
        cluster.administer("shard", "seal", "--all")
        cluster.administer("backup", "save", str(directory / "last-backup"))
        eventually(self.check_control)
        if found := [name for name, content in self.read_places().items() if holds(content, word)]:
            raise Failure(f"the server has plaintext in {found}")

    def check_control(self) -> None:
        places = self.read_places()
        if missing := [name for name, content in places.items() if name != "logs" and not holds(content, CONTROL)]:
            raise NotYet(f"an ordinary message is not found in {missing}")
        if b'"kind":11' not in places["webhooks"]:
            raise NotYet("no webhook has an encrypted message")

    def read_places(self) -> dict[str, bytes]:
        directory = self.world.directory
        return {
            "files": read_files(directory.glob("node-*/**/*")),
            "index": read_files(directory.glob("node-*/search/**/*")),
            "logs": read_files(directory.glob("node-*.log")),
            "backups": read_files(directory.glob("*backup/**/*")),
            "webhooks": self.received["/webhooks"],
            "notifications": self.received["/notifications"],
        }

    def close(self) -> None:
        self.listener.shutdown()
        self.listener.server_close()


def read_files(paths: Iterable[Path]) -> bytes:
    try:
        return b"".join(path.read_bytes() for path in paths if path.is_file())
    except FileNotFoundError as error:
        raise NotYet("the server is changing its files") from error


def holds(content: bytes, word: str) -> bool:
    """Also finds the word in base64, at each of its three alignments."""
    encoded = (
        base64.b64encode(bytes(shift) + word.encode())[shift * 2 : (shift + len(word)) * 4 // 3] for shift in range(3)
    )
    return any(form in content for form in [word.encode(), *encoded])
