"""Computes ring vectors independently of the crate, with Grafana Alloy's algorithm and the C library's xxHash64.

    pip install xxhash && python3 ring.py > ring.txt

Lines: `token NAME INDEX TOKEN`, and `owner KEY NAME PARTICIPANT...`; numbers in hexadecimal.
"""

import bisect

import xxhash


def tokens(name):
    running = xxhash.xxh64(name.encode(), seed=0)
    for t in range(512):
        running.update(bytes([t % 256]))
        yield running.intdigest()


def owner(ring, key):
    return ring[bisect.bisect_left(ring, (key, "")) % len(ring)][1]


for name in ["a", "bulkhead-0", "gateway-5f7c9d-x2kq8", "knoten-ä"]:
    for index, token in enumerate(tokens(name)):
        if index in (0, 1, 2, 31, 32, 255, 256, 257, 510, 511):
            print(f"token {name} {index:x} {token:016x}")

for size in (1, 2, 3, 6):
    names = [f"bulkhead-{i}" for i in range(size)]
    ring = sorted((token, name) for name in names for token in tokens(name))
    edges = [0, 2**64 - 1, ring[0][0], ring[0][0] + 1, ring[7][0], ring[7][0] - 1, ring[-1][0], ring[-1][0] + 1]
    spread = [xxhash.xxh64(f"target {i}".encode()).intdigest() for i in range(40)]
    for key in edges + spread:
        print(f"owner {key % 2**64:016x} {owner(ring, key)} {' '.join(names)}")
