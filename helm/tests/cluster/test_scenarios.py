import os
import shutil
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import astuple
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from testkit.checks import Failed

from . import scenarios  # noqa: F401 - registers them
from .kube import Cluster
from .trial import SCENARIOS, Scenario, Settings, Trial


@pytest.fixture(scope="module")
def cluster(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    if not (kubeconfig := pytestconfig.getoption("kubeconfig")):
        pytest.skip("there is no cluster; `make cluster` starts one")
    with TemporaryDirectory() as private:
        cluster = Cluster(Path(kubeconfig).absolute(), Path(private))
        with cluster.connected():
            yield cluster


@pytest.fixture(scope="module")
def settings(pytestconfig: pytest.Config) -> Settings:
    classes = "managed-csi,managed-csi-premium"
    if pytestconfig.getoption("local_cluster"):
        return Settings(True, "example.azurecr.io", "", "earlier", "localhost/python:1", classes.split(","))
    return Settings(
        is_local=False,
        registry=os.environ["BULKHEAD_CLUSTER_REGISTRY"],
        tag=os.environ.get("BULKHEAD_CLUSTER_TAG", ""),
        earlier_tag=os.environ.get("BULKHEAD_CLUSTER_EARLIER_TAG", ""),
        python_image=os.environ.get("BULKHEAD_CLUSTER_PYTHON_IMAGE", "python:3.13-slim"),
        storage_classes=os.environ.get("BULKHEAD_CLUSTER_STORAGE_CLASSES", classes).split(","),
    )


@pytest.fixture
def trial(request: pytest.FixtureRequest, cluster: Cluster, settings: Settings) -> Trial:
    name = request.node.callspec.id
    directory = Path(request.config.getoption("cluster_results"), name).absolute()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return Trial(name, cluster, settings, directory)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(scenario: Scenario, trial: Trial, record_property: Callable[[str, object], None]) -> None:
    """The clean-up is a part of the test, because it checks the gateways' logs too."""
    started = time.monotonic()
    try:
        with trial.cleanup:
            trial.watch_alerts(Path(os.environ["BULKHEAD_PROMETHEUS"]))
            try:
                scenario(trial)
                trial.problems += trial.alerts.problems()
            except Exception as error:
                trial.problems.append(str(error) if isinstance(error, Failed) else traceback.format_exc())
            trial.print_alerts()
            if trial.problems:
                trial.save_diagnostics()
    except (Failed, OSError) as error:
        trial.problems.append(f"the namespace {trial.namespace} could not be cleaned up: {error}")

    print(f"{time.monotonic() - started:.0f} s in the context {trial.cluster.context}")
    for row in trial.rows:
        record_property("row", (trial.name, *astuple(row)))
    if trial.problems:
        pytest.fail("\n".join([*trial.problems, f"the logs are in {trial.directory}"]), pytrace=False)
