"""The destinations that `make real` can install: how the gateway reaches each, and how its records are queried.

Every destination has its own server process, so a stored record can only have come through that destination.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from testkit.checks import Failed, wait_equal
from testkit.net import Json
from testkit.process import Server
from testkit.programs import Gateway, Jaeger, Prometheus

from .nginx import Nginx, Route
from .servers import VictoriaLogs, VictoriaMetrics
from .stage import VARIABLES, Application, Trial

# This is the maximum round size at which each order has its own sample; see application.py.
ROUND = 20


@dataclass
class Destination:
    """`name` is KIND/NAME. `query` lists the stored records, and `expected` lists those of a number of orders."""

    name: str
    server: Server
    route: Route
    path: str
    options: Json
    query: Callable[[], list[str]]
    expected: Callable[[int], set[str]]
    version: str = ""

    def direct(self) -> str:
        """Returns the URL that bypasses nginx."""
        return f"http://127.0.0.1:{self.route.upstream}{self.path}"

    def proxied(self) -> str:
        return self.route.origin() + self.path

    def settings(self, url: str, ca_file: Path | None = None) -> Json:
        tls = {"tls": {"ca_file": str(ca_file)}} if url.startswith("https:") else {}
        return {"endpoint" if self.name.startswith("otlp/") else "url": url, **tls, **self.options}


def send_section(settings: dict[str, Json]) -> Json:
    """Builds the section `send` from settings that are keyed by KIND/NAME."""
    section: dict[str, Json] = {}
    for destination, own in settings.items():
        kind, name = destination.split("/")
        section.setdefault(kind, {})[name] = own
    return section


def remote_write(server: Prometheus | VictoriaMetrics, tls: bool) -> Destination:
    def query() -> list[str]:
        return [f"{name} {value:.0f}" for name in ("last_order", "orders_total") for value in server.samples(name)]

    def expected(orders: int) -> set[str]:
        counter = {f"orders_total {total}" for total in range(ROUND, orders + 1, ROUND)}
        return counter | {f"last_order {order}" for order in range(orders)}

    route = Route(server.port, tls, grpc=False)
    return Destination(f"remote_write/{server.name}", server, route, "/api/v1/write", {}, query, expected)


def logs(server: VictoriaLogs, kind: str, tls: bool) -> Destination:
    def expected(orders: int) -> set[str]:
        return {f"order {order}" for order in range(orders)}

    path = "/insert/opentelemetry" if kind == "otlp" else "/insert/loki/api/v1/push"
    options = {"protocol": "http", "signals": ["logs"]} if kind == "otlp" else {}
    route = Route(server.port, tls, grpc=False)
    return Destination(f"{kind}/{server.name}", server, route, path, options, server.lines, expected)


def traces(server: Jaeger, protocol: str, tls: bool) -> Destination:
    def query() -> list[str]:
        found = []
        for trace in server.traces("checkout"):
            tags = {tag["key"]: tag["value"] for span in trace["spans"] for tag in span["tags"]}
            found += [f"{span['operationName']} {tags.get('order')}" for span in trace["spans"]]
        return found

    def expected(orders: int) -> set[str]:
        return {f"{span} {order}" for span in ("POST /order", "insert") for order in range(orders)}

    grpc = protocol == "grpc"
    route = Route(server.otlp_grpc if grpc else server.otlp_http, tls, grpc)
    options = {"protocol": protocol, "signals": ["traces"]}
    return Destination(f"otlp/{server.name}-{protocol}", server, route, "", options, query, expected)


# These functions create each server's destinations from the program and a directory. Each signal has one route with TLS
# and one without, because some faults affect only one of the two.
SERVERS: dict[str, list[Callable[[Path, Path], Destination]]] = {
    "prometheus": [lambda *paths: remote_write(Prometheus(*paths), tls=True)],
    "victoriametrics": [lambda *paths: remote_write(VictoriaMetrics(*paths), tls=False)],
    "victorialogs": [
        lambda *paths: logs(VictoriaLogs(*paths), "loki", tls=False),
        lambda *paths: logs(VictoriaLogs(*paths), "otlp", tls=True),
    ],
    "jaeger": [
        lambda *paths: traces(Jaeger(*paths), "http", tls=False),
        lambda *paths: traces(Jaeger(*paths), "grpc", tls=True),
    ],
}


def start_destinations(trial: Trial, every_server: bool = False) -> list[Destination]:
    """Starts the destinations of the trial's own program, or of every server that is installed."""
    programs = [trial.program]
    if every_server:
        programs = [trial.programs[server] for server in SERVERS if server in trial.programs]
        for server in sorted(SERVERS.keys() - trial.programs.keys()):
            print(f"SKIP {trial.name} with {server}: {VARIABLES[server][0]} is not set")
    destinations = []
    for program in programs:
        for number, create in enumerate(SERVERS[program.server]):
            destination = create(program.path, trial.directory / f"{program.server}{number}")
            destination.version = program.version
            trial.keep(destination.server).start()
            destinations.append(destination)
    for destination in destinations:
        destination.server.wait_ready()
    return destinations


def start_nginx(trial: Trial, destinations: list[Destination]) -> Nginx:
    routes = [destination.route for destination in destinations]
    return trial.keep(Nginx(trial.programs["nginx"].path, trial.directory / "nginx", routes)).start().wait_ready()


class Shop:
    """The application with OpenTelemetry's SDK, and a gateway that sends its records to the destinations."""

    def __init__(self, trial: Trial, destinations: list[Destination], settings: dict[str, Json]) -> None:
        self.destinations = destinations
        # Without the local view, the gateway would refuse a signal that no destination accepts.
        self.gateway: Gateway = trial.gateway(send_section(settings), local_view={})
        endpoint, python = self.gateway.otlp_url, trial.programs["sdk"].path
        application = Application(endpoint, python, trial.directory / "application.log", periodic=False)
        self.application = trial.cleanup.enter_context(application)
        self.orders = 0

    def serve(self) -> None:
        """Serves one round of orders. The gateway has acknowledged all their records when this returns."""
        self.application.begin(ROUND)
        self.orders = self.application.finish()

    def status(self) -> dict[str, Json]:
        """Returns the status of each destination. Fails if one has quarantined or lost a record."""
        rows = {destination.name: self.gateway.destination(destination.name) for destination in self.destinations}
        for name, row in rows.items():
            if row["quarantined"] or row["dropped"] or row["damaged"]:
                counts = ", ".join(f"{row[outcome]} {outcome}" for outcome in ("quarantined", "dropped", "damaged"))
                raise Failed(
                    f"{name} has quarantined or lost records ({counts}) in the state {row['state']}: {row['summary']}"
                )
        return rows

    def backlogs(self) -> dict[str, int]:
        return {name: row["waiting"]["records"] for name, row in self.status().items() if row["waiting"]["records"]}

    def find_all(self, destination: Destination) -> Counter[str]:
        """Waits until a query finds every record of every order, and returns how often each is stored."""
        expected = destination.expected(self.orders)
        found: Counter[str] = Counter()

        def missing() -> int:
            nonlocal found
            self.status()
            found = Counter(destination.query())
            return len(expected - found.keys())

        wait_equal(f"none of {len(expected)} records to be missing from {destination.name}", missing, 0, 120)
        return found
