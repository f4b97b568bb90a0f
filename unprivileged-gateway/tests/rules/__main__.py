"""Checks the rules of `process` and of destinations with every source of a running gateway."""

import argparse
import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import backlog
import counts
import labels
import leaks
import names
import readers
import tenants
from testkit.checks import Test, run_tests


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin_dir", type=Path, help="the directory with the gateway and the probe")
    parser.add_argument("filter", nargs="?", default="", help="run only the tests whose names contain this")
    parser.add_argument("--seeds", type=int, default=len(leaks.PARSERS), help="the number of seeds for each rule")
    options = parser.parse_args()
    bin_dir: Path = options.bin_dir.absolute()
    with TemporaryDirectory(prefix="bulkhead-rules-") as temporary:
        # The probe drops root, and must still reach its files.
        root = Path(temporary)
        root.chmod(0o755)
        tests: dict[str, Test] = {
            "each name has one value in every place": partial(names.check_names, bin_dir, root / "names"),
            "the manual has the table of names": names.check_manual,
            "the source decides the tenant": partial(tenants.check_tenants, bin_dir, root / "tenants"),
            "each rule shows what it has done": partial(counts.check_counts, bin_dir, root / "counts"),
            "secrets are found without a rule": partial(leaks.check_search, bin_dir, root / "search"),
            "a new stage hides in the quarantine": partial(backlog.check_quarantine, bin_dir, root / "quarantine"),
            "a new stage hides on the way to a core": partial(backlog.check_core, bin_dir, root / "core"),
            "a new stage keeps earlier hashes": partial(backlog.check_edited_hash, bin_dir, root / "hashes"),
            "a new stage hides in a release": partial(backlog.check_release, bin_dir, root / "release"),
            "a new stage hides from every reader": partial(readers.check_readers, bin_dir, root / "readers"),
            "a new stage hides without its file": partial(readers.check_damaged_marks, bin_dir, root / "marks"),
            "a new stage knows the names of labels": partial(readers.check_converted_names, bin_dir, root / "labels"),
            "a handed record keeps its tenant": partial(readers.check_released_after_hand_over, bin_dir, root / "held"),
            "a purge removes routes and series": partial(readers.check_purged_routes, bin_dir, root / "routes"),
            "a purge names an absent member": partial(readers.check_absent_member, bin_dir, root / "absent"),
            "a preview lists changed lines": partial(backlog.check_preview, bin_dir, root / "preview"),
            "check warns about labels of OTLP": partial(labels.check_warnings, bin_dir, root / "warnings"),
            "sample keeps histograms whole": partial(labels.check_sampled_histograms, bin_dir, root / "histograms"),
        }
        for name, case in backlog.cases_of_other_stages().items():
            tests[f"a new stage hides {name}"] = partial(backlog.check_other_stages, bin_dir, root / name, *case)
        tests["stages keep the other layer"] = partial(labels.check_layers, bin_dir, root / "layers")
        tests["the own series get their labels"] = partial(labels.check_own_series, bin_dir, root / "own")
        hashing = [backlog.HASHING]
        for name, own in [("lacks", []), ("has", hashing)]:
            test = partial(readers.check_stage_of_core, bin_dir, root / f"edge {name}", own)
            tests[f"a core hides for an edge that {name} the stage"] = test
        for name, own, other in [("leaves", hashing, []), ("takes over", [], hashing), ("does both", hashing, hashing)]:
            test = partial(backlog.check_hand_over, bin_dir, root / f"member {name}", own, other)
            tests[f"a new stage hides on the member that {name}"] = test
        for name, stage, parse, is_killed in [
            ("hashes", backlog.HASHING, "off", True),
            ("hashes parsed lines", backlog.HASHING, {"format": "json", "metadata": "all"}, False),
            ("deletes", backlog.DELETING, "off", False),
        ]:
            test = partial(backlog.check_backlog, bin_dir, root / f"backlog {name}", stage, parse, is_killed)
            tests[f"a new stage {name} in the backlog"] = test
        for seed in range(options.seeds):
            compare = partial(labels.check_labels, bin_dir, root / f"labels-{seed}", seed)
            tests[f"every source gets the same labels, seed {seed}"] = compare
        for number, rule in enumerate(leaks.RULES):
            for seed in range(options.seeds):
                test = partial(leaks.check_rule, bin_dir, root / f"{number}-{seed}", rule, seed)
                tests[f"secrets are hidden {rule}, seed {seed}"] = test
        return run_tests({name: test for name, test in tests.items() if options.filter in name}, jobs=3)


if __name__ == "__main__":
    sys.exit(main())
