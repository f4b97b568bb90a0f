"""A set-up in which a pod's label decides both the tenant of its records and whether they are redacted."""

from testkit.net import Json

from .traffic import Backend
from .trial import Trial

TEAM = "red"


def labels(app: str) -> Json:
    return {"labels": {"app": app, "team": TEAM}}


def values() -> Json:
    """Returns values for ci/alloy-gateway-values.yaml, with collectors."""
    tenant = {"tenant": {"from": ["team"], "default": "platform"}}
    secrets = {"where": {"team": TEAM}, "redact": {"*": r"password=\w+"}}
    stages = [{"name": f"secret-{signal}", "signal": signal, **secrets} for signal in ("logs", "traces")]
    return {
        "metadata": [{"name": "team", "from": ["pod.label.team"]}],
        "send": {
            "loki": {"logs": tenant},
            "remote_write": {"prometheus": tenant, "mimir": tenant},
            "otlp": {"tempo": tenant},
            "pyroscope": {"profiles": tenant},
        },
        "gateway": {"config": {"process": stages, "profiles": None}},
        "collector": {"enabled": True, "probe": {"hz": 0}, "config": {"process": stages[:1]}},
    }


def check_delivery(trial: Trial, backend: Backend, sources: list[str]) -> None:
    """No record of these sources may have reached another tenant, or have its secret."""
    state = backend.state()
    for key in (key for key in state["numbers"] if key.partition("/")[2] in sources):
        trial.check(state["tenants"][key].keys() == {TEAM}, f"the tenants of {key} are {state['tenants'][key]}")
        trial.check(not state["secrets"].get(key), f"{state['secrets'].get(key)} records of {key} are not redacted")
