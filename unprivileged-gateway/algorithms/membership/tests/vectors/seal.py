"""Computes sealed messages from docs/wire.md, independently of the crate.

    pip install cryptography xxhash && python3 seal.py > seal.txt

Lines: KEY|- CLUSTER KIND FROM TO NUMBER REQUEST BODY MESSAGE; numbers and bytes in hexadecimal, - for no key.
"""

import hmac
import struct

import xxhash
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

KEY = b"the key of some cluster"


def message(key, cluster, kind, sender, to, number, request, body):
    name = cluster.encode()
    mark = xxhash.xxh64_intdigest(name) & 0xFFFF
    head = struct.pack("<BBHHQQ", 0xB1, kind | (0x80 if key else 0), mark, to & 0xFFFF, sender, number)
    bound = head + struct.pack("<QQ", to, request) + name
    if not key:
        return head + body + xxhash.xxh3_128_intdigest(bound + body).to_bytes(16, "little")
    derived = hmac.digest(key, b"bulkhead cluster 1\0" + struct.pack("<Q", sender) + name, "sha256")
    return head + ChaCha20Poly1305(derived).encrypt(bytes(4) + struct.pack("<Q", number), body, bound)


for key in (KEY, None):
    for cluster, kind, sender, to, number, request, body in [
        ("c1", 16, 0x1122334455667788, 0, 1, 0, b""),
        ("c1", 1, 0x1122334455667788, 0xA1B2C3D4E5F60718, 7, 0, b"a probe"),
        ("knoten-ä", 33, 2**64 - 1, 2**63 + 9, 2**40, 12, bytes(range(40))),
    ]:
        sealed = message(key, cluster, kind, sender, to, number, request, body)
        words = [
            key.hex() if key else "-",
            cluster,
            f"{kind:x}",
            f"{sender:x}",
            f"{to:x}",
            f"{number:x}",
            f"{request:x}",
        ]
        print(" ".join([*words, body.hex() or "-", sealed.hex()]))
