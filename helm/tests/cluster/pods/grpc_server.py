"""Accepts the calls of OTLP over gRPC on port 4317."""

import gzip
import struct
import threading
from collections.abc import Callable
from socketserver import StreamRequestHandler, ThreadingTCPServer

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


class Grpc(StreamRequestHandler):
    """As much of HTTP/2 as a unary call needs. The headers of a request are not decoded."""

    receive: Callable[[bytes], None]

    def send(self, kind: int, flags: int, stream: int, payload: bytes = b"") -> None:
        self.wfile.write(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload)

    def send_headers(self, flags: int, stream: int, *headers: tuple[bytes, bytes]) -> None:
        literals = (bytes([0, len(name)]) + name + bytes([len(value)]) + value for name, value in headers)
        self.send(HEADERS, END_HEADERS | flags, stream, b"".join(literals))

    def respond(self, stream: int, message: bytes) -> None:
        self.receive(gzip.decompress(message[5:]) if message[0] else message[5:])
        self.send_headers(0, stream, (b":status", b"200"), (b"content-type", b"application/grpc"))
        self.send(DATA, 0, stream, bytes(5))
        self.send_headers(END_STREAM, stream, (b"grpc-status", b"0"))

    def handle(self) -> None:
        self.rfile.read(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
        self.send(SETTINGS, 0, 0)
        bodies: dict[int, bytes] = {}
        while len(head := self.rfile.read(9)) == 9:
            kind, flags, stream = struct.unpack(">BBI", head[3:])
            payload = self.rfile.read(int.from_bytes(head[:3]))
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.send(kind, ACK, 0, payload if kind == PING else b"")
            elif kind == DATA:
                bodies[stream] = bodies.get(stream, b"") + payload
                for window in (0, stream) if payload else ():
                    self.send(WINDOW_UPDATE, 0, window, len(payload).to_bytes(4))
                if flags & END_STREAM:
                    self.respond(stream, bodies.pop(stream))


def serve_grpc(receive: Callable[[bytes], None]) -> None:
    """Passes each message to `receive`, in the background."""
    handler = type("Handler", (Grpc,), {"receive": staticmethod(receive)})
    threading.Thread(target=ThreadingTCPServer(("", 4317), handler).serve_forever, daemon=True).start()
