"""One input of the differential test, and the server that most inputs need."""

import socket
import ssl
import threading
from collections.abc import Callable
from dataclasses import dataclass, field

from testkit.net import Json

PAGE = b"x 1\n"
TYPE = b"Content-Type: text/plain\r\n"


@dataclass(frozen=True)
class Case:
    """A scrape job in Prometheus' form, or an OTLP request whose service has the case's name."""

    name: str
    job: dict[str, Json] = field(default_factory=dict)
    otlp: Json = None
    # `gateway convert` copies no secret, so the test names the file itself.
    proxy_password: str = ""
    # This is the expected `up` in Prometheus. It is checked so that a broken server cannot make both sides agree.
    is_up: bool = True


def scraping(name: str, *targets: str, is_up: bool = True, **settings: Json) -> Case:
    return Case(name, {"static_configs": [{"targets": targets}], **settings}, is_up=is_up)


def response(headers: bytes = b"", status: bytes = b"HTTP/1.1 200 OK", body: bytes = PAGE, kind: bytes = TYPE) -> bytes:
    return status + b"\r\n" + kind + headers + b"Content-Length: %d\r\n\r\n" % len(body) + body


def serve(
    respond: bytes | Callable[[bytes], bytes], tls: ssl.SSLContext | None = None, host: str = "127.0.0.1", port: int = 0
) -> str:
    """Serves until the process exits, and returns the address. Each connection gets one response and is then closed."""
    listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)

    def handle(plain: socket.socket) -> None:
        try:
            with plain, tls.wrap_socket(plain, server_side=True) if tls else plain as connection:
                request = b""
                while b"\r\n\r\n" not in request and (more := connection.recv(65536)):
                    request += more
                connection.sendall(respond(request) if callable(respond) else respond)
        except OSError:
            pass  # Some cases make the client give up on purpose.

    def accept() -> None:
        while True:
            threading.Thread(target=handle, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"{host}:{listener.getsockname()[1]}"
