"""A blocking client. Its numbers are those of docs/reference/operations.md and gateway/proto/client.proto."""

import os
import socket
import struct
import time
from collections.abc import Callable

from .errors import Disturbed, Failure
from .protobuf import Message, fixed64, nested, number

HELLO, PING, SEND, DELIVERED, READ, OPEN_DIRECT, LIST_CONVERSATIONS, CREATE_GROUP = 1, 2, 20, 30, 31, 40, 41, 50
PUSH_DELIVER, PUSH_CAUGHT_UP, PUSH_RECEIPTS, PUSH_CLOSING = 200, 202, 205, 207
FLAG_REPLY, FLAG_ERROR = 1, 2
KIND_TEXT = 1
# Length, version, flags, operation and request id. The length counts the bytes after itself.
HEADER = struct.Struct("<IBBHI")
HEADER_BYTES_AFTER_LENGTH = 8
TIMEOUT_S = 60

# An operation and its body.
Request = tuple[int, bytes]
# Takes the replies that arrive while a push is awaited.
OnReply = Callable[[Message], None] | None


class Client:
    """A connection that is subscribed to live delivery."""

    def __init__(self, port: int, token: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.request_id = 0
        hello = number(1, 1) + nested(3, token.encode()) + nested(4, b"counts") + number(7, 1)
        self.user = self.call(HELLO, hello).numbers[3]
        while not self.next_push(PUSH_CAUGHT_UP).numbers[2]:
            pass

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def ping(self) -> None:
        self.call(PING, b"")

    def create_group(self, member: int) -> None:
        self.call(*create_group(member))

    def newest_conversations(self, limit: int) -> dict[int, bytes]:
        """Returns the ids of the newest conversations, one for each shard among them."""
        rows = self.call(LIST_CONVERSATIONS, number(1, limit)).messages(1)
        return {row.numbers[14]: row.bytes_of(1) for row in rows}

    def cursors(self, limit: int) -> dict[bytes, int]:
        """Returns the higher one of the user's read and delivered cursors in each of the newest conversations."""
        rows = self.call(LIST_CONVERSATIONS, number(1, limit)).messages(1)
        return {row.bytes_of(1): max(row.numbers[5], row.numbers[6]) for row in rows}

    def send(self, conversations: list[bytes], text: bytes) -> set[bytes]:
        """Sends one frame with a message to each conversation, waits for the ack, and returns the messages' ids."""
        ids = {new_id(): conversation for conversation in conversations}
        require_no_refusal(self.call(*send(ids, text)).messages(4))
        return set(ids)

    def receive(self, ids: set[bytes], text: bytes, on_reply: OnReply = None) -> int:
        """Waits for these messages, and returns the last one's seq_id. Fails if any other text message arrives."""
        missing, seq_id = set(ids), 0
        while missing:
            for record in self.next_push(PUSH_DELIVER, on_reply).messages(1):
                if record.numbers[4] != KIND_TEXT:
                    continue
                if record.bytes_of(7) not in missing or record.bytes_of(9) != text:
                    raise Failure("a message was delivered twice, or altered")
                missing.remove(record.bytes_of(7))
                seq_id = record.numbers[2]
        return seq_id

    def call(self, operation: int, body: bytes) -> Message:
        self.write([(operation, body)])
        return self.next_reply()

    def write(self, requests: list[Request]) -> None:
        frames = []
        for operation, body in requests:
            self.request_id += 1
            frames += [HEADER.pack(HEADER_BYTES_AFTER_LENGTH + len(body), 1, 0, operation, self.request_id), body]
        self.socket.sendall(b"".join(frames))

    def next_reply(self) -> Message:
        """Drops the pushes that arrive before the reply."""
        while True:
            flags, _, reply = self.read_frame()
            if flags & FLAG_REPLY:
                return Message(reply)

    def next_push(self, wanted: int, on_reply: OnReply = None) -> Message:
        while True:
            flags, operation, body = self.read_frame()
            if flags & FLAG_REPLY and on_reply:
                on_reply(Message(body))
            if operation == wanted:
                return Message(body)

    def read_frame(self) -> tuple[int, int, bytes]:
        length, _, flags, operation, _ = HEADER.unpack(self.read(HEADER.size))
        body = self.read(length - HEADER_BYTES_AFTER_LENGTH)
        if flags & FLAG_ERROR or operation == PUSH_CLOSING:
            raise Disturbed(f"operation {operation} failed: {error_text(Message(body))}")
        return flags, operation, body

    def read(self, length: int) -> bytes:
        try:
            data = self.input.read(length)
        except TimeoutError:
            raise Disturbed(f"a node sent nothing for {TIMEOUT_S} s") from None
        if len(data) < length:
            raise Failure("a node closed the connection")
        return data


def open_direct(peer: int) -> Request:
    return OPEN_DIRECT, fixed64(1, peer)


def create_group(member: int) -> Request:
    return CREATE_GROUP, nested(1, b"counts") + fixed64(2, member) + nested(3, new_id())


def send(conversations: dict[bytes, bytes], text: bytes) -> Request:
    """`conversations` maps each message's id to its conversation."""
    content = number(3, KIND_TEXT) + nested(4, text)
    messages = (nested(2, nested(1, to) + nested(2, message) + content) for message, to in conversations.items())
    return SEND, number(1, 1) + b"".join(messages)


def receipt(operation: int, conversation: bytes, seq_id: int) -> Request:
    return operation, nested(1, nested(1, conversation) + number(2, seq_id))


def require_no_refusal(refusals: list[Message]) -> None:
    if refusals:
        raise Disturbed(f"a message or receipt was refused: {error_text(Message(refusals[0].bytes_of(2)))}")


def error_text(error: Message) -> str:
    return error.bytes_of(2).decode(errors="replace")


def new_id() -> bytes:
    """Returns a UUIDv7."""
    data = bytearray((time.time_ns() // 1_000_000).to_bytes(6, "big") + os.urandom(10))
    data[6] = data[6] & 0x0F | 0x70
    data[8] = data[8] & 0x3F | 0x80
    return bytes(data)
