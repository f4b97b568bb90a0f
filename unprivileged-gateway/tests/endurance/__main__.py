"""Runs a node, a box and its core for days of a fast clock, each with a tenth of a core, on one small disk.

It checks every record and sum, and that memory, threads, descriptors, files and disk space level off. It needs root.
"""

import argparse
import os
import shutil
import sys
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

from scenario import Scenario
from testkit.checks import Test, run_tests
from testkit.process import output, run

DISK_SIZE = "128m"


def run_phases(scenario: Scenario, options: argparse.Namespace) -> int:
    scenario.start_all()
    phases: dict[str, Test] = {
        "every record arrives through reloads and outages": partial(scenario.run_days, options.days),
        "the use of resources levels off": scenario.check_figures,
        "old records leave the disk": scenario.check_retention,
        "every sum equals its originals": scenario.wait_for_totals,
        "the box delivers a backlog": partial(scenario.deliver_backlog, options.backlog_minutes),
        "records and sums survive crashes": scenario.crash,
        "a deleted log is read to its end while the gateway works": scenario.delete_unread_log,
        "the probe leaves room on the disk, and counts what it gives up": scenario.log_during_outage,
    }
    return run_tests(phases, jobs=1)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin_dir", type=Path, help="the directory with the gateway and the probe")
    parser.add_argument("--days", type=int, default=28)
    parser.add_argument("--backlog-minutes", type=int, default=60)
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()

    if not options.in_namespace:
        if run("unshare", "--mount", "losetup", "--find").returncode or not shutil.which("mkfs.ext4"):
            print("SKIP endurance: its small disk needs root, a loop device and mkfs.ext4")
            return 0
        os.execvp("unshare", ["unshare", "--mount", *sys.orig_argv, "--in-namespace"])

    # The probe drops root, and must still reach its files.
    os.umask(0o022)
    directory = Path(mkdtemp(prefix="bulkhead-endurance-"))
    directory.chmod(0o755)
    disk = directory / "disk"
    disk.mkdir()
    output("mkfs.ext4", "-q", "-m", "0", "-b", "4096", directory / "disk.img", DISK_SIZE)
    output("mount", "-o", "loop", directory / "disk.img", disk)

    with Scenario(options.bin_dir.absolute(), directory, disk) as scenario:
        code = run_phases(scenario, options)
    if code:
        shutil.copy(scenario.probe.log, directory)
        print(f"the logs of the programs are in {directory}")
        return code

    output("umount", "--lazy", disk)
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
