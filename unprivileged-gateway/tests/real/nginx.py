"""nginx as a reverse proxy in front of the backends, with common misconfigurations.

Each route has its own port. A fault applies to all routes and takes effect with a reload, after which requests in
flight have 2 s to finish.
"""

import os
import signal
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from testkit.checks import wait_for
from testkit.net import free_port
from testkit.process import Server, certificate


class Fault(Enum):
    """A misconfiguration of nginx."""

    WRONG_SCHEME = "TLS is turned on where the gateway sends plain HTTP, and off where it expects TLS"
    CLIENT_CERTIFICATE = "a client certificate is required"
    WRONG_PATH = "requests are passed to a path that the backend does not have"
    SIGN_IN_PAGE = "every request gets a sign-in page with status 200"
    REDIRECT = "every request is redirected to the sign-in page"
    BODY_LIMIT = "request bodies are limited to one byte"


# Started by root, the workers would run as `nobody`, who cannot enter the scenario's directory.
COMMON_MAIN = f"daemon off; pid nginx.pid; events {{}} {'user root;' if os.geteuid() == 0 else ''}"
# The defaults are directories of the system, which only root may create.
COMMON_HTTP = " ".join(f"{use}_temp_path {use};" for use in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
SIGN_IN = 'default_type text/html; return 200 "<!DOCTYPE html><html><body><h1>Sign in</h1></body></html>";'


@dataclass(frozen=True)
class Route:
    """A port of nginx, and the port of the backend behind it."""

    upstream: int
    tls: bool
    grpc: bool
    port: int = field(default_factory=free_port)

    def origin(self) -> str:
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{self.port}"

    def server_block(self, fault: Fault | None) -> str:
        tls = self.tls != (fault is Fault.WRONG_SCHEME) or fault is Fault.CLIENT_CERTIFICATE
        forward = f"{'grpc_pass grpc' if self.grpc else 'proxy_pass http'}://127.0.0.1:{self.upstream};"
        location = {
            Fault.WRONG_PATH: f"rewrite ^ /wrong$uri break; {forward}",
            Fault.SIGN_IN_PAGE: SIGN_IN,
            Fault.REDIRECT: "return 308 /sign-in;",
            None: forward,
        }.get(fault, forward)
        return f"""
            server {{
                listen 127.0.0.1:{self.port}{" ssl" if tls else ""}{" http2" if self.grpc else ""};
                ssl_verify_client {"on" if fault is Fault.CLIENT_CERTIFICATE else "off"};
                client_max_body_size {"1" if fault is Fault.BODY_LIMIT else "16m"};
                location = /sign-in {{ {SIGN_IN} }}
                location / {{ {location} }}
            }}"""


class PlainNginx(Server):
    """An nginx with one server on `port`. `server` and `http` hold the directives of those blocks."""

    stop_signal = signal.SIGTERM

    def __init__(self, program: Path, directory: Path, server: str, http: str = "") -> None:
        super().__init__(program, directory)
        self.server, self.http = server, http

    def arguments(self) -> list[str]:
        server = f"server {{ listen 127.0.0.1:{self.port}; {self.server} }}"
        config = self.directory / "nginx.conf"
        config.write_text(f"{COMMON_MAIN} http {{ {COMMON_HTTP} access_log access.log; {self.http} {server} }}")
        return ["-p", str(self.directory), "-c", str(config), "-e", "stderr"]


class Nginx(Server):
    """An nginx whose own `port` serves the generation number of the active configuration."""

    # The workers would outlive a master that is killed.
    stop_signal = signal.SIGTERM

    def __init__(self, program: Path, directory: Path, routes: list[Route]) -> None:
        super().__init__(program, directory)
        self.routes = routes
        self.generation = 0
        self.ca_file = certificate(directory, "ca")
        certificate(directory, "server", "ca")

    def write_config(self, fault: Fault | None) -> None:
        self.generation += 1
        (self.directory / "nginx.conf").write_text(f"""
            {COMMON_MAIN} error_log stderr; worker_shutdown_timeout 2s;
            http {{
                {COMMON_HTTP} access_log access.log;
                proxy_http_version 1.1;
                ssl_certificate server.pem; ssl_certificate_key server.key; ssl_client_certificate ca.pem;
                server {{ listen 127.0.0.1:{self.port}; return 200 "{self.generation}"; }}
                {"".join(route.server_block(fault) for route in self.routes)}
            }}""")

    def arguments(self) -> list[str]:
        self.write_config(None)
        return ["-p", str(self.directory), "-c", str(self.directory / "nginx.conf"), "-e", "stderr"]

    def is_ready(self) -> bool:
        return self.get("/").text() == str(self.generation)

    def reload(self, fault: Fault | None) -> None:
        """Returns when the worker of the previous configuration has exited, so that it accepts no further request."""
        children = Path(f"/proc/{self.child.pid}/task/{self.child.pid}/children")
        previous = set(children.read_text().split())
        self.write_config(fault)
        self.child.send_signal(signal.SIGHUP)
        self.wait_ready()
        wait_for("nginx's previous worker to exit", lambda: previous.isdisjoint(children.read_text().split()))
