"""A proxy before a real broker that imitates the known limits of Azure Event Hubs.

It requires TLS, offers only old versions of the protocol, and closes a connection whose request is too large or too
new. It neither throttles nor closes idle connections.
"""

import asyncio
import ssl
import struct
import threading
from contextlib import suppress
from typing import Self

from testkit.net import Json

from .broker import CONNECTION_STRING, Broker

REQUEST_BYTES_MAX = 1_046_528
PRODUCE, FETCH, METADATA, API_VERSIONS = 0, 1, 3, 18
VERSIONS_MAX = {PRODUCE: 7, FETCH: 6, METADATA: 5, API_VERSIONS: 3}


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    length = await reader.readexactly(4)
    return length + await reader.readexactly(int.from_bytes(length, "big"))


def with_old_versions(response: bytes) -> bytes:
    """Changes a response of version 3 to ApiVersions, which has fewer than 127 entries of seven bytes."""
    changed = bytearray(response)
    for at in range(11, 11 + 7 * (response[10] - 1), 7):
        key, _, newest = struct.unpack_from(">hhh", response, at)
        struct.pack_into(">h", changed, at + 4, min(newest, VERSIONS_MAX.get(key, newest)))
    return bytes(changed)


class EventHubs:
    """`refused` has the requests at which it has closed a connection."""

    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.refused: list[str] = []
        self.largest_request = 0
        self.is_listening = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self.serve()))

    def settings(self, **more: Json) -> Json:
        """Returns a gateway's source or destination. It has the connection string, unless `more` has an identity."""
        event_hubs = {"namespace": f"127.0.0.1:{self.broker.hub_proxy_port}"}
        if "azuread" not in more:
            file = self.broker.directory / "connection-string"
            file.write_text(f"{CONNECTION_STRING}\n")
            event_hubs["connection_string_file"] = str(file)
        return {"event_hubs": event_hubs, "tls": {"ca_file": self.broker.ca}} | more

    async def serve(self) -> None:
        self.loop, self.is_done = asyncio.get_running_loop(), asyncio.Event()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.broker.directory / "keystore.pem")
        server = await asyncio.start_server(self.forward, "127.0.0.1", self.broker.hub_proxy_port, ssl=tls)
        self.is_listening.set()
        await self.is_done.wait()
        server.close()

    async def forward(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        version_requests: set[bytes] = set()

        async def requests(to_broker: asyncio.StreamWriter) -> None:
            while True:
                frame = await read_frame(from_client)
                key, version = struct.unpack_from(">hh", frame, 4)
                self.largest_request = max(self.largest_request, len(frame))
                if len(frame) > REQUEST_BYTES_MAX or version > VERSIONS_MAX.get(key, version):
                    self.refused.append(f"version {version} of request {key} with {len(frame)} bytes")
                    raise ConnectionResetError
                if key == API_VERSIONS:
                    version_requests.add(frame[8:12])
                to_broker.write(frame)

        async def responses(from_broker: asyncio.StreamReader) -> None:
            while True:
                frame = await read_frame(from_broker)
                to_client.write(with_old_versions(frame) if frame[4:8] in version_requests else frame)

        with suppress(OSError, EOFError, asyncio.CancelledError):
            from_broker, to_broker = await asyncio.open_connection("127.0.0.1", self.broker.ports["hub"])
            try:
                await asyncio.gather(requests(to_broker), responses(from_broker))
            finally:
                to_broker.close()
        to_client.transport.abort()

    def __enter__(self) -> Self:
        self.thread.start()
        assert self.is_listening.wait(60)
        return self

    def __exit__(self, *_: object) -> None:
        self.loop.call_soon_threadsafe(self.is_done.set)
        self.thread.join()
