"""Creates the users, tokens and conversations that generated requests refer to, on the dev node at $SKEIN_URL."""

import os
import time
import uuid
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import jwt
import requests
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

TOKEN_LIFETIME_SECONDS = 600


@dataclass(frozen=True)
class Fixture:
    """A user who owns a group and a bot, and another member of that group."""

    name: str
    token: str
    #: For a field's name, a value that exists on the node.
    existing: dict[str, Any]


def call(operation: str, token: str, **body: Any) -> Any:
    """Makes a request that must succeed, and returns the response body."""
    url = f"{os.environ['SKEIN_URL']}/v1/{operation}"
    response = requests.post(url, json=body, headers={"Authorization": f"Bearer {token}"}, timeout=30)
    assert response.ok, f"{operation}: {response.text}"
    return response.json()


@cache
def sign_admin_token() -> str:
    """Signs a token with the dev node's admin key, as the `skein` command does."""
    pem = Path(os.environ["SKEIN_DATA_DIR"], "keys", "admin.pem").read_bytes()
    public_key = load_pem_private_key(pem, None).public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
    now = int(time.time())
    claims = {"iss": "skein", "aud": "skein-client", "sub": "admin", "name": "admin", "jti": str(uuid.uuid4())}
    times = {"iat": now, "exp": now + TOKEN_LIFETIME_SECONDS}
    return jwt.encode(claims | times, pem, "EdDSA", {"typ": "skein-admin+jwt", "kid": public_key[:8].hex()})


@cache
def create_service_key() -> str:
    """Creates a key that may act as any user."""
    return str(call("service_key.create", sign_admin_token(), name="fuzz", scopes=["act-as"])["key"])


def create_fixture(prefix: str) -> Fixture:
    """Creates a fixture whose account names begin with `prefix`."""
    names = [f"{prefix}-owner", f"{prefix}-member"]
    call("admin.import_users", sign_admin_token(), users=[{"name": name} for name in names])
    owner, member = call("admin.mint_tokens", sign_admin_token(), names=names)["tokens"]
    token = owner["access_token"]
    conversation = call("group.create", token, name=prefix, members=[member["user"]])["conversation"]
    [seq_id] = call("message.send", token, messages=[{"conversation": conversation, "content": "hello"}])["seq_ids"]
    call("friend.request", member["access_token"], user=owner["user"])
    existing = {
        "bot": call("bot.create", token, name=f"{prefix}-bot")["user"],
        **dict.fromkeys(["conversation", "to_conversation"], conversation),
        **dict.fromkeys(["users", "members", "ids", "mentions"], [member["user"]]),
        "user": member["user"],
        "names": names,
        **dict.fromkeys(["seq_id", "thread"], seq_id),
        "seq_ids": [seq_id],
    }
    return Fixture(names[0], token, existing)
