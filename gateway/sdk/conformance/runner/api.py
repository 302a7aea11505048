"""The HTTP API, through which the runner acts as the users' other devices and reads what the server stores."""

import base64
import json
import time
import urllib.error
from typing import Any
from urllib.parse import urlsplit
from urllib.request import Request

from cluster import Cluster
from launcher import loopback_http
from waiting import DEADLINE_SECONDS, Failure, NotYet, eventually

Json = dict[str, Any]
PASSWORD = "conformance-suite"
BYSTANDER = "bystander"
# Records of higher kinds are changes and notifications.
MESSAGE_KIND_MAX = 127
MESSAGES_PER_SEND = 200


class Refused(Failure):
    def __init__(self, operation: str, error: Json) -> None:
        super().__init__(f"{operation} was refused: {error}")
        self.name: str = error["name"]


class Api:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.tokens: dict[str, Json] = {}

    def user_id(self, name: str) -> str:
        """Returns a user's id, and registers the user if needed."""
        if name not in self.tokens:
            self.tokens[name] = self.post("account.register", {"name": name, "password": PASSWORD})
        return str(self.tokens[name]["user"])

    def login(self, name: str) -> Json:
        return self.post("account.login", {"name": name, "password": PASSWORD})

    def sign_in_again(self) -> None:
        self.tokens = {name: self.login(name) for name in self.tokens}

    def call(self, name: str, operation: str, body: Json) -> Json:
        """Runs an operation as a user."""
        self.user_id(name)
        try:
            return self.post(operation, body, self.tokens[name]["access_token"])
        except Refused as refusal:
            if refusal.name != "unauthenticated":
                raise
        return self.post(operation, body, self.refresh(name)["access_token"])

    def refresh(self, name: str) -> Json:
        self.tokens[name] = self.post("account.refresh", {"refresh_token": self.tokens[name]["refresh_token"]})
        return self.tokens[name]

    def send(self, name: str, conversation: str, texts: list[str]) -> None:
        for start in range(0, len(texts), MESSAGES_PER_SEND):
            messages = [{"conversation": conversation, "content": text} for text in texts[start:][:MESSAGES_PER_SEND]]
            if refusals := self.call(name, "message.send", {"messages": messages})["refusals"]:
                raise Failure(f"message.send was refused: {refusals[0]}")

    def messages(self, name: str, conversation: str) -> list[Json]:
        """All messages of a conversation, oldest first. Each has its text or caption in `content`."""
        records: list[Json] = []
        from_seq = 1
        while from_seq:
            page = self.call(name, "message.history", {"conversation": conversation, "from_seq": from_seq})
            records += page["records"]
            from_seq = int(page["next_from_seq"])
        messages = [record for record in records if record["kind"] <= MESSAGE_KIND_MAX and not record["removed"]]
        for message in messages:
            if "content_base64" in message:
                message["content"] = base64.b64decode(message["content_base64"]).decode(errors="replace")
        return messages

    def download(self, name: str, media: str) -> tuple[str, bytes]:
        """Returns a file's type and content. The request bypasses any link that the file's URL leads through."""
        described = self.call(name, "media.get", {"media": media})
        url = urlsplit(described["request"]["url"])
        try:
            with loopback_http.open(
                f"{self.cluster.http_url()}{url.path}?{url.query}", timeout=DEADLINE_SECONDS
            ) as file:
                return described["type"], file.read()
        except OSError as error:
            raise Failure(f"the download failed: {error}") from error

    def outlive_token(self) -> None:
        """Waits until a token that is issued now has expired."""
        # The runner's other sessions may have been ended by the scenario.
        self.user_id(BYSTANDER)
        tokens = self.refresh(BYSTANDER)
        time.sleep(max(int(tokens["access_expires_ms"]) / 1000 - time.time(), 0))

        def check_expired() -> None:
            try:
                self.post("account.sessions", {}, tokens["access_token"])
            except Refused as refusal:
                if refusal.name == "unauthenticated":
                    return
                raise
            raise NotYet("the token is still accepted")

        eventually(check_expired)

    def post(self, operation: str, body: Json, token: str | None = None) -> Json:
        headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
        request = Request(f"{self.cluster.http_url()}/v1/{operation}", json.dumps(body).encode(), headers)
        try:
            with loopback_http.open(request, timeout=DEADLINE_SECONDS) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as response:
            error = json.load(response)["error"]
            raise (NotYet(str(error)) if error["retry_after_ms"] else Refused(operation, error)) from response
        except OSError as error:
            raise Failure(f"{operation} failed: {error}") from error
