"""Each case of compare.py is a subtest, because the cases exist only once their servers run."""

import json
import os
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from testkit.net import Json
from testkit.process import output, run

from ..stage import installed, requires
from . import compare

pytestmark = [requires("prometheus-3"), pytest.mark.xdist_group("differential")]
NOT_ISOLATED = "network and mount namespaces cannot be created"


@pytest.fixture(scope="module")
def results(bin_dir: Path) -> Json:
    command = ["env", f"PYTHONPATH={os.pathsep.join(sys.path)}", sys.executable, "-B", "-m", compare.__name__]
    unshare = ["unshare", "--net", "--mount", "--uts", *([] if os.geteuid() == 0 else ["--map-root-user"])]
    with TemporaryDirectory(prefix="bulkhead-differential-", dir="/var/tmp") as directory:
        command += [str(bin_dir / "gateway"), str(installed("prometheus-3")[0].path), directory]
        if run(*unshare, "ip", "link", "set", "lo", "up").returncode == 0:
            command = [*unshare, *command, "--isolated"]
        return json.loads(output(*command))


@pytest.mark.parametrize("group", compare.GROUPS)
def test_series_are_equal_unless_the_manual_lists_them(results: Json, group: str, subtests: pytest.Subtests) -> None:
    if group == "host names" and not results[group]:
        pytest.skip(NOT_ISOLATED)

    listed = compare.listed_differences()
    for is_valid, word in (True, "valid"), (False, "invalid"):
        are_equal = [not error and name not in listed for name, is_up, error in results[group] if is_up == is_valid]
        print(f"{sum(are_equal)} of {len(are_equal)} {word} cases are equal")
    for name, _, error in results[group]:
        with subtests.test(name):
            assert not error, error


def test_the_manual_lists_only_cases_that_exist(results: Json) -> None:
    if not results["host names"]:
        pytest.skip(NOT_ISOLATED)
    assert compare.listed_differences() <= {name for group in results.values() for name, _, _ in group}
