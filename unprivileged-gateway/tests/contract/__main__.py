"""Checks that the current programs keep the last release's interface, and open the data of all. See README.md."""

import argparse
import json
import os
import re
import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from interface import check_interface
from storage import check_archive
from testkit.checks import Test, run_tests

HERE = Path(__file__).parent


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin_dir", type=lambda path: Path(path).absolute(), help="directory of gateway and probe")
    parser.add_argument("pattern", nargs="?", default="", help="run only the tests that match this regular expression")
    options = parser.parse_args()
    with TemporaryDirectory(prefix="bulkhead-contract-", dir="/var/tmp") as scratch:
        # The probe's user has to reach its files.
        os.chmod(scratch, 0o755)
        tests: dict[str, Test] = {"interface": check_interface}
        for manifests in sorted(HERE.glob("*/storage/manifest.json")):
            for name, manifest in json.loads(manifests.read_text()).items():
                title = f"{manifests.parents[1].name}-{name}"
                archive = manifests.with_name(f"{name}.tar.zst")
                tests[title] = partial(check_archive, archive, manifest, options.bin_dir, Path(scratch, title))
        return run_tests({name: test for name, test in tests.items() if re.search(options.pattern, name)}, jobs=4)


if __name__ == "__main__":
    sys.exit(main())
