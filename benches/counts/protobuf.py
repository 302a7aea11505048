"""The part of the protobuf wire format that the client needs."""

from collections import defaultdict

from .errors import Failure

VARINT, FIXED64, BYTES, FIXED32 = 0, 1, 2, 5


def number(field: int, value: int) -> bytes:
    return varint(field << 3 | VARINT) + varint(value)


def fixed64(field: int, value: int) -> bytes:
    return varint(field << 3 | FIXED64) + value.to_bytes(8, "little")


def nested(field: int, value: bytes) -> bytes:
    """Encodes bytes, a string or a message."""
    return varint(field << 3 | BYTES) + varint(len(value)) + value


def varint(value: int) -> bytes:
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*out, value])


class Message:
    """The fields of an encoded message. A field that is absent has its default value."""

    def __init__(self, body: bytes) -> None:
        self.numbers: dict[int, int] = defaultdict(int)
        self.repeated: dict[int, list[bytes]] = defaultdict(list)
        at = 0
        while at < len(body):
            tag, at = read_varint(body, at)
            field, kind = tag >> 3, tag & 7
            if kind == VARINT:
                self.numbers[field], at = read_varint(body, at)
            elif kind == BYTES:
                length, at = read_varint(body, at)
                value, at = read_bytes(body, at, length)
                self.repeated[field].append(value)
            elif kind in (FIXED64, FIXED32):
                value, at = read_bytes(body, at, 8 if kind == FIXED64 else 4)
                self.numbers[field] = int.from_bytes(value, "little")
            else:
                raise Failure(f"unknown protobuf wire type {kind}")

    def bytes_of(self, field: int) -> bytes:
        return self.repeated[field][-1] if self.repeated[field] else b""

    def messages(self, field: int) -> list["Message"]:
        return [Message(body) for body in self.repeated[field]]


def read_varint(body: bytes, at: int) -> tuple[int, int]:
    value = 0
    for index, byte in enumerate(body[at : at + 10]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return value, at + index + 1
    raise Failure("truncated protobuf varint")


def read_bytes(body: bytes, at: int, length: int) -> tuple[bytes, int]:
    if at + length > len(body):
        raise Failure("truncated protobuf field")
    return body[at : at + length], at + length
