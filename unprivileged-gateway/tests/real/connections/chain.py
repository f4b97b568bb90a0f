"""A case is a chain of components. This module writes it in the old syntax, and lists its connections.

Settings and modelled records may contain `@name@`, which a run replaces with its addresses and directories. A chain has
no branches, so the effect of one pipeline on another is not covered here, but in test_migration.py.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from testkit.net import Json

# A record is flat. Labels have their own names, and every other key begins with `@` or has a `/`.
Record = dict[str, Json]
# A model gets the output of the previous component, and the ID of its own.
Model = Callable[[list[Record], str], list[Record]]

SIGNALS = ("logs", "metrics", "traces")
SKIPPED = ("batch", "memory_limiter")


@dataclass(frozen=True)
class Reported:
    """The report must contain `words`. In return, the keys that match the expression `keys` are not compared.

    This applies to the records in whose JSON the expression `where` is found.
    """

    words: str
    keys: str
    where: str = ""


@dataclass(frozen=True)
class Part:
    """A component. It has either a `model`, or the name and the settings with which the `real` program runs it."""

    kind: str
    settings: Json
    model: Model | None = None
    real: tuple[str, Json] | None = None
    signals: tuple[str, ...] = SIGNALS
    # This names the function of inputs.py that supplies a source.
    feed: str = ""
    # A source gets these through `relabel_rules`, from a component of that kind.
    rules: tuple[str, Json] | None = None
    reported: tuple[Reported, ...] = ()
    # If the series depend on the machine, only those with these names are compared.
    only: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.kind.replace("_", "") if self.kind.startswith(("receiver.", "processor.")) else self.kind

    @property
    def has_targets(self) -> bool:
        return self.kind.startswith(("discovery.", "local.file_match", "prometheus.exporter."))

    @property
    def role(self) -> str:
        return "connector" if "spanmetrics" in self.kind else self.kind.removeprefix("otelcol.").partition(".")[0]


@dataclass(frozen=True)
class Case:
    """`program` is a value of `--from`. `signals` are those that enter the chain."""

    program: str
    parts: tuple[Part, ...]
    signals: tuple[str, ...]

    @property
    def name(self) -> str:
        names = [part.kind + (f"({part.rules[0]})" if part.rules else "") for part in self.parts]
        return f"{self.feed or 'pulled'}: {' > '.join(names)}"

    @property
    def feed(self) -> str:
        return next((part.feed for part in self.parts if part.feed), "")

    @property
    def reported(self) -> list[Reported]:
        return [one for part in self.parts for one in part.reported]

    def connections(self) -> Iterator[str]:
        signals, origin = self.signals, None
        for before, after in pairwise(part for part in self.parts if not part.kind.endswith(SKIPPED)):
            signals = ("metrics",) if before.role == "connector" else signals
            origin = before if before.role in ("receiver", "connector") else origin
            for kind in ("targets",) if before.has_targets else signals:
                yield f"{kind}: {before.name} -> {after.name}"
                if origin and after.role in ("exporter", "connector"):
                    yield f"{kind}: {origin.name} -> {after.name}"
            if before.rules:
                yield f"rules: {before.rules[0]} -> {before.name}"

    def text(self) -> str:
        if self.program == "alloy":
            return alloy_file(self)
        if self.program == "otelcol":
            return json.dumps(collector_file([(part.kind, part.settings) for part in self.parts], self.signals))
        job, end = self.parts
        return json.dumps({"scrape_configs": [job.settings], **end.settings})


class Expression(str):
    """Alloy's syntax, which is written without quotes."""


def literal(value: Json) -> Expression:
    if isinstance(value, dict):
        return Expression("{" + ", ".join(f'"{key}" = {literal(one)}' for key, one in value.items()) + "}")
    if isinstance(value, list):
        return Expression(f"[{', '.join(map(literal, value))}]")
    return value if isinstance(value, Expression) else Expression(json.dumps(value))


def block(head: str, settings: Json) -> str:
    """A dictionary becomes a block, and a list of them becomes several."""
    body = ""
    for key, value in settings.items():
        blocks = [one for one in (value if isinstance(value, list) else [value]) if isinstance(one, dict)]
        body += "".join(block(key, one) for one in blocks) or f"{key} = {literal(value)}\n"
    return f"{head} {{\n{body}}}\n"


def alloy_file(case: Case) -> str:
    """The label of each component is `c` and its position."""
    text, signals = "", case.signals
    for at, part in enumerate(case.parts):
        settings = dict(part.settings)
        signals = ("metrics",) if part.role == "connector" else signals
        if at and (before := case.parts[at - 1]).has_targets:
            export = "output" if before.kind == "discovery.relabel" else "targets"
            key = "path_targets" if part.kind == "local.file_match" else "targets"
            settings[key] = Expression(f"{before.kind}.c{at - 1}.{export}")
        if at + 1 < len(case.parts) and not part.has_targets:
            after = f"{case.parts[at + 1].kind}.c{at + 1}"
            if part.role in ("receiver", "processor", "connector"):
                settings["output"] = dict.fromkeys(signals, [Expression(f"{after}.input")])
            else:
                settings["forward_to"] = [Expression(f"{after}.receiver")]
        if part.rules:
            kind, rules = part.rules
            text += block(f'{kind} "rules"', {"forward_to" if kind == "loki.relabel" else "targets": [], "rule": rules})
            settings["relabel_rules"] = Expression(f"{kind}.rules.rules")
        text += block(f'{part.kind} "c{at}"', settings)
    return text


def collector_file(components: Sequence[tuple[str, Json]], signals: Sequence[str]) -> Json:
    pipeline: Json = {}
    pipelines = dict.fromkeys(signals, pipeline)
    config: Json = {"service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines}}
    for at, (kind, settings) in enumerate(components):
        role, name = f"{kind}/c{at}".split(".")
        config.setdefault(f"{role}s", {})[name] = settings
        pipeline.setdefault("exporters" if role == "connector" else f"{role}s", []).append(name)
        if role == "connector":
            pipeline = pipelines["metrics"] = {"receivers": [name]}
    return config
