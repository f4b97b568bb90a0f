"""Reads and writes protobuf, and reads snappy.

The pods run on any plain Python image without a network, so they cannot have the packages that scripts/testkit uses.
A message is written as the concatenation of its fields: `text(1, "a") + uint(2, 7)`.
"""

import struct
from collections.abc import Iterator


def varint(value: int) -> bytes:
    value &= (1 << 64) - 1
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def uint(number: int, value: int) -> bytes:
    return varint(number << 3) + varint(value)


def sint(number: int, value: int) -> bytes:
    """Encodes a `sint32` or `sint64`."""
    return uint(number, value << 1 ^ value >> 63)


def fixed64(number: int, value: int) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<Q", value)


def double(number: int, value: float) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<d", value)


def blob(number: int, value: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(value)) + value


def text(number: int, value: str) -> bytes:
    return blob(number, value.encode())


def packed(number: int, values: list[int]) -> bytes:
    return blob(number, b"".join(map(varint, values)))


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number at `at` and the position after it."""
    value = shift = 0
    while data[at] & 128:
        value |= (data[at] & 127) << shift
        shift, at = shift + 7, at + 1
    return value | data[at] << shift, at + 1


def fields(message: bytes, number: int) -> Iterator[bytes]:
    """Yields the bytes of each field with that number."""
    at = 0
    while at < len(message):
        key, at = read_varint(message, at)
        if key & 7 == 0:
            end = read_varint(message, at)[1]
        elif key & 7 == 2:
            length, at = read_varint(message, at)
            end = at + length
        else:
            end = at + (8 if key & 7 == 1 else 4)
        if key >> 3 == number:
            yield message[at:end]
        at = end


def read_text(message: bytes, number: int) -> str:
    return next(fields(message, number), b"").decode()


def unsnappy(block: bytes) -> bytes:
    out, at = bytearray(), read_varint(block, 0)[1]
    while at < len(block):
        kind, size, at = block[at] & 3, block[at] >> 2, at + 1
        if kind == 0:
            if size >= 60:
                size, at = int.from_bytes(block[at : at + size - 59], "little"), at + size - 59
            out += block[at : at + size + 1]
            at += size + 1
            continue
        if kind == 1:
            length, distance, at = (size & 7) + 4, size >> 3 << 8 | block[at], at + 1
        else:
            width = 2 if kind == 2 else 4
            length, distance, at = size + 1, int.from_bytes(block[at : at + width], "little"), at + width
        start = len(out) - distance
        # A copy may be longer than its distance, and then repeats itself.
        out += out[start : start + length] if length <= distance else (out[start:] * (length // distance + 1))[:length]
    return bytes(out)
