"""Checks that the gateway shows what each rule has done, and that `error_mode: propagate` refuses a sender."""

import re

import pytest
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import metric_sum

from .rig import Rig, any_value

STAGES = [
    {"name": "idle", "signal": "logs", "drop": {"line": "never"}},
    {"name": "json", "signal": "logs", "transform": ['set(log.body, ParseJSON(log.body)["msg"])']},
    {
        "name": "strict",
        "signal": "logs",
        "error_mode": "propagate",
        "drop": 'log.body == "3" and Len(log.attributes["a"]) > 0',
    },
]


def test_each_rule_shows_what_it_has_done(rig: Rig) -> None:
    url = f"{rig.url}/push"
    send = {"loki": {"all": {"url": url}, "nothing": {"url": url, "where": {"service": "absent"}}}}
    with rig.running("auto", process=STAGES, send=send) as gateway:
        for body in ('{"msg":"1"}', "2"):
            rig.send_otlp("logs", {}, {"body": any_value(body)})
        wait_for("the unwanted records", lambda: gateway.destination("loki/nothing").get("has_matched_nothing"))
        counted = gateway.get("/metrics").text()
        outcomes = [f'outcome="{outcome}"' for outcome in ("seen", "matched", "changed", "failed")]
        counts = [metric_sum(counted, "bulkhead_process_records_total", 'rule="json"', one) for one in outcomes]
        expect_equal("the counts of the stage `json`", counts, [2, 2, 1, 1])
        shown = gateway.command("top", "--count", "1").stdout
        for pattern in (
            r"idle +drop +2 +0 +0 +0 +has matched nothing",
            r"json +transform .* has failed in .* not a JSON object",
            r"loki/nothing .* has matched none",
        ):
            expect(bool(re.search(pattern, shown)), f"`gateway top` does not show {pattern}:\n{shown}")
        with pytest.raises(OSError, match="HTTP 400.*stage `strict` failed"):
            rig.send_otlp("logs", {}, {"body": any_value("3")})
