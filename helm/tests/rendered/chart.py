"""Renders the chart as `helm template` does, and validates the objects."""

from collections.abc import Iterator
from functools import cache
from pathlib import Path

import helm_python as helm
import kubernetes_validate
import yaml
from testkit.net import Json

from . import rules

ROOT = Path(__file__).resolve().parents[3]
CHART, TESTS = ROOT / "helm/bulkhead", ROOT / "helm/tests"
RELEASE, NAMESPACE = "bulkhead", "telemetry"
# Without a cluster the chart generates no key, so values need this Secret, as the report of a conversion says.
KEYS = {"existingSecret": "bulkhead-keys"}
KUBERNETES = ("1.30", "1.36")
# rules.py checks these; the scenario `examples` of `make cluster` can validate them against their definitions.
CUSTOM = ("ServiceMonitor", "PodMonitor", "PrometheusRule", "ScaledObject", "HTTPRoute")
# The defaults, and the files in ci/.
EXAMPLES = {"default": {}} | {
    file.name.removesuffix("-values.yaml"): helm.values_from_yaml(file.read_text())
    for file in sorted(CHART.glob("ci/*-values.yaml"))
}


class Strict(yaml.SafeLoader):
    """Rejects duplicate keys, of which Kubernetes would silently use the last."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> Json:
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if duplicates := {str(key) for key in keys if keys.count(key) > 1}:
            raise yaml.YAMLError(f"duplicate keys {sorted(duplicates)} at {node.start_mark}")
        return super().construct_mapping(node, deep)


@cache
def load(directory: Path = CHART) -> helm.Chart:
    return helm.Chart.load(str(directory))


def render_files(values: Json, directory: Path = CHART) -> dict[str, str]:
    """Returns the files that are not empty, by their path in the chart."""
    load(directory).validate_schema(values)
    files = load(directory).render(values, name=RELEASE, namespace=NAMESPACE)
    return {path.split("/", 1)[1]: text for path, text in sorted(files.items()) if text.strip()}


def parse(text: str) -> list[Json]:
    return [o for o in yaml.load_all(text, Strict) if o]


def objects_in(files: dict[str, str]) -> list[Json]:
    return [o for path, text in sorted(files.items()) if not path.endswith(".txt") for o in parse(text)]


def render(values: Json, directory: Path = CHART) -> list[Json]:
    return objects_in(render_files(values, directory))


def named(objects: list[Json], name: str) -> Json:
    """`name` has the form KIND/NAME."""
    return next(o for o in objects if rules.name(o) == name)


def config_of(objects: list[Json], workload: str) -> Json:
    return yaml.safe_load(named(objects, f"ConfigMap/{workload}")["data"]["10-chart.yaml"])


def schema_errors(objects: list[Json]) -> Iterator[str]:
    for o in objects:
        if o["kind"] in CUSTOM:
            continue
        for version in KUBERNETES:
            try:
                kubernetes_validate.validate(o, version, strict=True)
            except kubernetes_validate.ValidationError as e:
                yield f"{rules.name(o)} for Kubernetes {version}: {'.'.join(map(str, e.path))}: {e.message}"
