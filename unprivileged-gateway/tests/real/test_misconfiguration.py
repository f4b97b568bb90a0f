"""A misconfiguration between the gateway and a real backend delays records but loses none, and is reported."""

import time
from functools import partial

from testkit.checks import Failed, expect_equal, wait_equal
from testkit.net import Json
from testkit.process import certificate
from testkit.programs import Gateway

from .destinations import SERVERS, Destination, Shop, send_section, start_destinations, start_nginx
from .nginx import Fault, Nginx
from .servers import Victoria
from .stage import Trial, scenario

FAULT_SECONDS = 60
# The maximum time for the gateway to report a fault, and to deliver its backlog after the repair.
REACTION_SECONDS = 90
# The exit code of `gateway check` for a backend that cannot be used.
BACKEND_FAILED = 69


def evidence(fault: Fault, destination: Destination) -> str:
    """Returns the text by which an operator recognises the fault."""
    plain_to_tls = "plain HTTP request was sent to HTTPS port"
    unknown_path = "unsupported path" if isinstance(destination.server, Victoria) else "HTTP 404"
    return {
        Fault.WRONG_SCHEME: "does not speak TLS" if destination.route.tls else plain_to_tls,
        Fault.CLIENT_CERTIFICATE: "No required SSL certificate" if destination.route.tls else plain_to_tls,
        Fault.WRONG_PATH: "unknown service" if destination.route.grpc else unknown_path,
        Fault.SIGN_IN_PAGE: "HTTP 200",
        Fault.REDIRECT: "HTTP 308",
        Fault.BODY_LIMIT: "HTTP 413",
    }[fault]


def unreported(shop: Shop, fault: Fault) -> dict[str, str]:
    """Returns the state of each destination that does not report a refusal with its URL and the evidence."""
    rows, silent = shop.status(), {}
    for destination in shop.destinations:
        row = rows[destination.name]
        text = row["refusal"]["text"] if row.get("refusal") else ""
        if row["state"] != "retrying" or row["url"] not in text or evidence(fault, destination) not in text:
            silent[destination.name] = f"{row['state']}: {text or row['last_error']}"
    return silent


def run_fault(shop: Shop, nginx: Nginx, fault: Fault, seconds: float) -> str:
    """Serves orders during a fault of at least `seconds`, repairs it, and returns the figures."""

    def after_a_round() -> dict[str, str]:
        shop.serve()
        # The pause sets the rate of orders during a fault.
        time.sleep(0.5)
        return unreported(shop, fault)

    nginx.reload(fault)
    started = time.monotonic()
    sent = {name: row["sent"] for name, row in shop.status().items()}
    wait_equal("all destinations to report the fault", after_a_round, {}, REACTION_SECONDS)
    reported = time.monotonic() - started
    while time.monotonic() < started + seconds:
        expect_equal("destinations that no longer report the fault", after_a_round(), {})
    rows = shop.status()
    expect_equal("records counted as sent", {name: row["sent"] for name, row in rows.items()}, sent)

    nginx.reload(None)
    repaired = time.monotonic()
    shop.serve()
    wait_equal("the backlogs to drain after the repair", shop.backlogs, {}, REACTION_SECONDS)
    expect_equal("refusals after the repair", [name for name, row in shop.status().items() if row["refusal"]], [])
    backlog = sum(row["waiting"]["records"] for row in rows.values())
    return (
        f"{fault.name.lower()}: lasted {repaired - started:.0f} s, reported within {reported:.1f} s; "
        f"the backlog of {backlog} records was delivered {time.monotonic() - repaired:.1f} s after the repair"
    )


@scenario("nginx", short=True, needs=["sdk", "prometheus"])
def test_every_record_arrives_while_nginx_is_misconfigured(trial: Trial) -> None:
    """Each fault follows successful deliveries, which is when a gateway is most likely to blame the records."""
    destinations = start_destinations(trial, every_server=True)
    nginx = start_nginx(trial, destinations)
    shop = Shop(trial, destinations, {one.name: one.settings(one.proxied(), nginx.ca_file) for one in destinations})
    shop.serve()
    wait_equal("the backlogs to drain before the first fault", shop.backlogs, {})
    for fault in Fault:
        try:
            print(run_fault(shop, nginx, fault, 0 if trial.stage.short else FAULT_SECONDS))
        except Failed as failure:
            raise Failed(f"when {fault.value}: {failure}") from failure
    for destination in destinations:
        found = shop.find_all(destination)
        repeated = found.total() - len(found)
        label = f"{destination.name} ({destination.version})"
        print(f"{label}: all {len(found)} records found, {repeated} repeated")
    expect_equal("quarantine", shop.gateway.quarantine(), [])


@scenario("victoriametrics", "victorialogs", needs=["sdk"])
def test_a_wrong_path_is_repaired_by_a_reload(trial: Trial) -> None:
    """VictoriaMetrics and VictoriaLogs return 400 for an unknown path, as other backends do for an invalid record."""
    destinations = start_destinations(trial)
    shop = Shop(trial, destinations, {one.name: one.settings(wrong_path(one.direct())) for one in destinations})
    for _ in range(5):
        shop.serve()
    wait_equal("all destinations to report the fault", partial(unreported, shop, Fault.WRONG_PATH), {})
    shop.gateway.config["send"] = send_section({one.name: one.settings(one.direct()) for one in destinations})
    shop.gateway.reload()
    for destination in destinations:
        shop.find_all(destination)
    wait_equal("the backlogs to drain", shop.backlogs, {})
    expect_equal("quarantine", shop.gateway.quarantine(), [])


def wrong_path(url: str) -> str:
    return f"{url}/wrong"


@scenario(*SERVERS, short=True, needs=["nginx"])
def test_check_accepts_the_right_settings_and_finds_wrong_ones(trial: Trial) -> None:
    """`gateway check` exits with 0 only if the backend would accept a push, and it stores nothing there."""
    destinations = start_destinations(trial)
    nginx = start_nginx(trial, destinations)
    other_ca = certificate(trial.directory, "other-ca")
    errors: list[str] = []

    def check(case: str, destination: Destination, settings: Json, is_right: bool) -> None:
        gateway = Gateway(
            trial.stage.gateway, trial.directory / "gateway", send=send_section({destination.name: settings})
        )
        result = gateway.command("check")
        # An invalid configuration fails too, but with another exit code.
        if result.returncode != (0 if is_right else BACKEND_FAILED):
            errors.append(f"{destination.name}, {case}: exit code {result.returncode}: {result.stderr[:300]}")

    for one in destinations:
        check("without nginx", one, one.settings(one.direct()), True)
        check("through nginx", one, one.settings(one.proxied(), nginx.ca_file), True)
        if not one.route.grpc:
            check("a wrong path", one, one.settings(wrong_path(one.direct())), False)
        check("https to a plain port", one, one.settings(one.direct().replace("http:", "https:"), nginx.ca_file), False)
        if one.route.tls:
            check("http to a TLS port", one, one.settings(one.proxied().replace("https:", "http:")), False)
            check("a certificate of another CA", one, one.settings(one.proxied(), other_ca), False)
    # An empty push is within any body limit.
    for fault in (fault for fault in Fault if fault is not Fault.BODY_LIMIT):
        nginx.reload(fault)
        for one in destinations:
            check(fault.value, one, one.settings(one.proxied(), nginx.ca_file), False)
    if errors:
        raise Failed("\n  ".join(["`gateway check` is wrong in these cases:", *errors]))
    for one in destinations:
        expect_equal(f"records in {one.name}", one.query(), [])
