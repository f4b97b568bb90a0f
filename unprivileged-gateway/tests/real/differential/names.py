"""Host names of targets. These cases replace the resolver's files, so they need their own namespaces."""

import socket
import struct
import subprocess
import threading
import time
from collections.abc import Mapping
from pathlib import Path

from .case import Case, response, scraping, serve

A, AAAA = 1, 28
NXDOMAIN = 3


def name_server(address: str, names: Mapping[str, list[str]], delay_s: float = 0) -> None:
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))

    def respond(query: bytes, client: tuple[str, int]) -> None:
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
            at += 1 + query[at]
        (kind,) = struct.unpack_from("!H", query, at + 1)
        known = names.get(".".join(labels))
        family = {A: socket.AF_INET, AAAA: socket.AF_INET6}.get(kind)
        found = [socket.inet_pton(family, one) for one in known or [] if family and (":" in one) == (kind == AAAA)]
        head = query[:2] + struct.pack("!HHHHH", 0x8180 | (0 if known else NXDOMAIN), 1, len(found), 0, 0)
        records = b"".join(b"\xc0\x0c" + struct.pack("!HHIH", kind, 1, 60, len(one)) + one for one in found)
        # The delay is part of the case: a resolver that queries both servers at once would use the faster response.
        time.sleep(delay_s)
        server.sendto(head + query[12 : at + 5] + records, client)

    def listen() -> None:
        while True:
            threading.Thread(target=respond, args=server.recvfrom(1500), daemon=True).start()

    threading.Thread(target=listen, daemon=True).start()


def cases(directory: Path) -> list[Case]:
    files = {
        "resolv.conf": "search prod.example stage.example\nnameserver 127.0.0.2\nnameserver 127.0.0.3\n",
        "hosts": "127.0.0.1 localhost\n127.0.0.11 listed_host\n",
    }
    for name, text in files.items():
        (directory / name).write_text(text)
        subprocess.run(["mount", "--bind", directory / name, f"/etc/{name}"], check=True)
    socket.sethostname("web1.corp.example")

    # Each host serves its own number, so that a wrong address gives a wrong value.
    for host in ("127.0.0.11", "127.0.0.12", "127.0.0.13", "::1"):
        serve(response(body=f"x {host[-2:].strip(':')}\n".encode()), host=host, port=9100)
    serve(response(), host="127.0.0.11", port=80)
    public = {
        "node_exporter.prod.example": ["127.0.0.11"],
        "db.prod.example": ["127.0.0.11"],
        "db.stage.example": ["127.0.0.12"],
        "db.corp.example": ["127.0.0.13"],
        "cache.stage.example": ["127.0.0.12"],
        "listed_host.prod.example": ["127.0.0.13"],
        "dual.prod.example": ["127.0.0.11", "::1"],
        "half.prod.example": ["127.0.0.99", "127.0.0.12"],
        "split.prod.example": ["127.0.0.13"],
    }
    internal = {**public, "inner.prod.example": ["127.0.0.11"], "split.prod.example": ["127.0.0.11"]}
    name_server("127.0.0.2", internal, delay_s=0.05)
    name_server("127.0.0.3", public)

    def discovered(kind: str) -> Case:
        return Case(
            f"name-only-{kind.lower()}",
            {"dns_sd_configs": [{"names": ["dual.prod.example"], "type": kind, "port": 9100}]},
        )

    return [
        scraping("name-underscore", "node_exporter:9100"),
        scraping("name-on-first-server", "inner.prod.example:9100"),
        scraping("name-on-both-servers", "split.prod.example:9100"),
        scraping("name-search-before-own-domain", "db:9100"),
        scraping("name-second-search-domain", "cache:9100"),
        scraping("name-in-hosts", "listed_host:9100"),
        scraping("name-absolute-upper-case", "DB.Stage.Example.:9100"),
        scraping("name-first-address-refuses", "half:9100"),
        scraping("name-without-port", "db"),
        scraping("name-unknown", "nobody:9100", is_up=False),
        discovered("A"),
        discovered("AAAA"),
    ]
