"""Opens the published test messages, using only docs/protocol/encryption.md.

Usage: python open_messages.py [messages.json]
"""

import json
import sys
import unicodedata
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from typing import Any

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

Json = dict[str, Any]
Checks = Iterator[tuple[str, bool]]
ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
SEALED_CHUNK = 65536 + 16
unhex = bytes.fromhex


def labelled(label: str, data: bytes) -> bytes:
    return b"skein 1 " + label.encode() + b"\0" + data


def hashed(label: str, data: bytes) -> bytes:
    return sha256(labelled(label, data)).digest()


def derive(secret: bytes, label: str, context: bytes = b"") -> bytes:
    return HKDF(SHA256(), 32, None, labelled(label, context)).derive(secret)


def small_order(point: bytes) -> bool:
    # OpenSSL accepts these points. The factors are zero for the orders 4, 1 or 2, and 8.
    y = int.from_bytes(point, "little") % 2**255
    return y * (y**2 - 1) * (121665 * y**4 - 121666 * (2 * y**2 - 1)) % (2**255 - 19) == 0


def verifies(key: bytes, signature: bytes, label: str, data: bytes) -> bool:
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, labelled(label, data))
    except InvalidSignature:
        return False
    return not small_order(key) and not small_order(signature[:32])


def decrypt(key: bytes, nonce: bytes, sealed: bytes, associated: bytes = b"") -> bytes | None:
    try:
        return AESGCM(key).decrypt(nonce, sealed, associated)
    except InvalidTag:
        return None


def read_recovery_key(written: str) -> bytes | None:
    text = "".join(unicodedata.normalize("NFKC", written).upper().split()).translate(str.maketrans("OIL", "011", "-"))
    if len(text) != 30 or not set(text) <= set(ALPHABET) or text[0] > "7":
        return None
    number, check = divmod(sum(ALPHABET.index(digit) * 32**i for i, digit in enumerate(reversed(text))), 2**20)
    key = number.to_bytes(16)
    return key if int.from_bytes(hashed("recovery key", key)[:3]) >> 4 == check else None


def check_user(user: Json) -> Checks:
    key, user_id = read_recovery_key(user["recovery_key"]), user["id"].to_bytes(8)
    yield "recovery key", key is not None
    if key is None:
        return
    identity = Ed25519PrivateKey.from_private_bytes(derive(key, "identity", user_id))
    device = Ed25519PrivateKey.from_private_bytes(derive(derive(key, "recovery device", user_id), "signature"))
    public = identity.public_key().public_bytes_raw()
    body = b"\1" + user_id + bytes(4) + public + device.public_key().public_bytes_raw()
    yield "identity", public == unhex(user["identity"])
    yield (
        "recovery credential",
        body + identity.sign(labelled("credential", body)) == unhex(user["recovery_credential"]),
    )


def safety_number(identities: dict[bytes, bytes]) -> str:
    hashes = [hashed("fingerprint", user + identity) for user, identity in sorted(identities.items())]
    return " ".join(f"{int.from_bytes(h[i : i + 5]) % 100_000:05}" for h in hashes for i in range(0, 30, 5))


def valid_credential(credential: bytes, identities: dict[bytes, bytes]) -> bool:
    user, identity = credential[1:9], credential[13:45]
    known = len(credential) == 141 and credential[0] == 1 and identities.get(user) == identity
    return known and verifies(identity, credential[77:], "credential", credential[:77])


def open_message(message: Json, entry: Json, conversation: bytes, tree: dict[bytes, bytes]) -> tuple[int, bytes] | None:
    envelope, key_id, sender = unhex(message["envelope"]), unhex(entry["id"]), message["sender"].to_bytes(8)
    if len(envelope) < 133 or envelope[:17] != b"\1" + key_id:
        return None
    plain = decrypt(derive(unhex(entry["secret"]), "message"), envelope[17:29], envelope[29:], envelope[:17])
    if plain is None or (credential := tree.get(plain[:16])) is None:
        return None
    signature, revision, payload = plain[16:80], plain[80:88], plain[88:]
    signed = conversation + sender + unhex(message["client_msg_id"]) + key_id + revision + payload
    may_send = credential[1:9] == sender and credential[9:13] != bytes(4)
    valid = may_send and verifies(credential[45:77], signature, "message", signed)
    return (int.from_bytes(revision), payload) if valid else None


def check_entry(entry: Json, parent: bytes, conversation: bytes, identities: dict[bytes, bytes]) -> Checks:
    header = unhex(entry["header"])
    tree = {hashed("device", credential)[:16]: credential for credential in map(unhex, entry["credentials"])}
    digest = hashed("devices", b"".join(sorted(tree)))
    yield "version and restart flag", header[:2] == bytes([1, not entry["commit"]])
    yield "id", hashed("key", header)[:16] == unhex(entry["id"])
    yield "conversation", header[2:18] == conversation
    yield "parent", header[18:34] == parent
    yield "roster digest", header[34:66] == digest
    yield "check", header[66:] == derive(unhex(entry["secret"]), "check", digest)
    for device, credential in tree.items():
        yield f"credential of {device.hex()}", valid_credential(credential, identities)
    for message in entry["messages"]:
        expected = (message["revision"], unhex(message["payload"])) if "payload" in message else None
        opened = open_message(message, entry, conversation, tree)
        yield f"{'opens' if expected else 'refuses'} '{message['case']}'", opened == expected


def open_file(key: bytes, sealed: bytes) -> bytes | None:
    chunks = [sealed[i : i + SEALED_CHUNK] for i in range(0, len(sealed), SEALED_CHUNK)]
    content = bytearray()
    for index, chunk in enumerate(chunks):
        plain = decrypt(key, bytes(7) + index.to_bytes(4) + bytes([index == len(chunks) - 1]), chunk)
        if plain is None or (index > 0 and not plain):
            return None
        content += plain
    return bytes(content) if chunks else None


def check_all(data: Json) -> Checks:
    for user in data["users"]:
        yield from ((f"user {user['id']}: {name}", ok) for name, ok in check_user(user))
    identities = {user["id"].to_bytes(8): unhex(user["identity"]) for user in data["users"]}
    yield "safety number", safety_number(identities) == data["safety_number"]
    parent, conversation = bytes(16), unhex(data["conversation"])
    for number, entry in enumerate(data["entries"], 1):
        yield from (
            (f"entry {number}: {name}", ok) for name, ok in check_entry(entry, parent, conversation, identities)
        )
        parent = unhex(entry["id"])
    file = {name: unhex(value) for name, value in data["file"].items()}
    yield "file: SHA-256", sha256(file["ciphertext"]).digest() == file["sha256"]
    yield "file: content", open_file(file["key"], file["ciphertext"]) == file["content"]


def main() -> int:
    path = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).with_name("messages.json")
    results = list(check_all(json.loads(path.read_bytes())))
    for name, ok in results:
        print("ok  " if ok else "FAIL", name)
    return 0 if all(ok for _, ok in results) else 1


if __name__ == "__main__":
    sys.exit(main())
