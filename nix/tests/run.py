#!/usr/bin/env python3
"""Tests the Nix files as far as possible without a Nix cache. With `--write` (`make nodes`), updates generated files.

If NIXPKGS_LIB is a copy of nixpkgs or of its lib, the flake, the modules and the scenarios are evaluated. Otherwise the
files are parsed, the committed units are checked, and the other tests are reported as skipped.
"""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import unittest

import options
import scenarios
from evaluator import ROOT, Evaluator, NixError

LIB = os.environ.get("NIXPKGS_LIB", "")
BINARIES = os.environ.get("BULKHEAD_BIN_DIR", "")
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
# The maximum scores of `systemd-analyze security`. The remaining exposure is what each service needs to work.
EXPOSURE_MAX = {"bulkhead-gateway.service": 1.3, "bulkhead-probe.service": 1.6}
NIX = Evaluator(TARGET / "nix", LIB, BINARIES) if shutil.which("nix") else None

with_nix = unittest.skipUnless(NIX, "nix is missing (Debian package nix-bin)")
with_lib = unittest.skipUnless(
    NIX and LIB and BINARIES,
    "flake, modules and scenarios are not evaluated: "
    + ("BULKHEAD_BIN_DIR is not set" if LIB else "NIXPKGS_LIB is not set to a copy of nixpkgs or of its lib"),
)


@with_nix
class Files(unittest.TestCase):
    def test_every_nix_file_parses(self):
        files = subprocess.run(
            ["git", "ls-files", "*.nix"], cwd=ROOT, text=True, capture_output=True, check=True
        ).stdout.split()
        self.assertIn("flake.nix", files)
        for file in files:
            NIX.run("nix-instantiate", "--parse", str(ROOT / file))

    def test_the_lock_file_matches_the_flake(self):
        """Fails if the input in flake.nix differs from the locked one."""
        NIX.run("nix", "flake", "metadata", f"git+file://{ROOT}", "--offline", "--no-update-lock-file", "--json")


class Units(unittest.TestCase):
    """Checks the committed units, which a test below compares with the modules."""

    def setUp(self):
        if not shutil.which("systemd-analyze"):
            self.skipTest("units are not checked: systemd-analyze is missing")
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.units = {}
        for scenario, nodes in scenarios.committed().items():
            for node, described in nodes.items():
                for path, lines in described["files"].items():
                    if path.startswith("/etc/systemd/system/"):
                        unit = pathlib.Path(directory.name, scenario, node, pathlib.Path(path).name)
                        unit.parent.mkdir(parents=True, exist_ok=True)
                        unit.write_text("\n".join(lines) + "\n")
                        self.units[unit] = lines

    def test_systemd_understands_every_line(self):
        for unit in self.units:
            output = subprocess.run(
                ["systemd-analyze", "verify", "--man=no", "--recursive-errors=no", unit], text=True, capture_output=True
            ).stderr
            # The programs exist only in the store of the target machine.
            errors = [line for line in output.splitlines() if unit.name in line and "is not executable" not in line]
            self.assertEqual(errors, [], unit)

    def test_exposure_scores_are_within_their_limits(self):
        verified = {}
        for unit in self.units:
            if unit.name in EXPOSURE_MAX:
                output = subprocess.run(
                    ["systemd-analyze", "security", "--offline=true", "--no-pager", unit],
                    text=True,
                    capture_output=True,
                ).stdout
                score = re.search(r"Overall exposure level for .*?: ([0-9.]+)", output)
                self.assertIsNotNone(score, output)
                verified[unit.name] = max(verified.get(unit.name, 0), float(score[1]))
                self.assertLessEqual(float(score[1]), EXPOSURE_MAX[unit.name], output)
        self.assertEqual(set(verified), set(EXPOSURE_MAX))
        print(f"exposure: {verified}")


@with_lib
class Flake(unittest.TestCase):
    def test_every_output_evaluates_for_both_architectures(self):
        NIX.flake("check", "--no-build", "--impure")
        shown = NIX.flake("show", "--json")
        for system in ("x86_64-linux", "aarch64-linux"):
            for name in (
                "gateway",
                "probe",
                "loadgen",
                "gateway-image",
                "gateway-pgo",
                "probe-image",
                "options",
                "vm-smoke",
                "lint",
                "tests",
            ):
                self.assertIn(f'"{name}"', shown.split(f'"{system}"', 2)[1] + shown, system)

    def test_the_sandbox_has_the_files_from_which_nix_builds(self):
        """sandbox.sh reads source.nix line by line, which must give the same files as its evaluation."""
        source = pathlib.Path(NIX.value(f"toString (import {ROOT}/nix/source.nix {{ inherit lib; }})"))
        evaluated = {path.relative_to(source) for path in source.rglob("*") if path.is_file()}
        listed = [ROOT / line for line in re.findall(r"^ *\.\./(.*)", (ROOT / "nix/source.nix").read_text(), re.M)]
        mounted = {file.relative_to(ROOT) for path in listed for file in [path, *path.rglob("*")] if file.is_file()}
        self.assertEqual(evaluated, mounted)


@with_lib
class Generated(unittest.TestCase):
    def test_the_generated_nodes_match_the_modules(self):
        evaluated = scenarios.evaluated(NIX)
        for scenario, nodes in evaluated.items():
            for name, node in nodes.items():
                self.assertEqual(node["refused"], [], f"{scenario}, {name}")
            file = scenarios.NODES / f"{scenario}.json"
            self.assertEqual(
                file.read_text() if file.exists() else "",
                scenarios.text(nodes),
                f"{file}: run `make nodes` to update it",
            )
        self.assertEqual(set(scenarios.committed()), set(evaluated), "a generated scenario has no .nix file")

    def test_the_option_reference_matches_the_modules(self):
        self.assertEqual(options.PAGE.read_text(), options.page(NIX), f"{options.PAGE}: run `make nodes` to update it")


@with_lib
class Modules(unittest.TestCase):
    def refused(self, settings, *words):
        try:
            output = "\n".join(NIX.module(settings)["refused"])
        except NixError as e:
            output = str(e)
        for word in words:
            self.assertIn(word, output, settings)

    def unit(self, settings, name):
        return NIX.module(settings)["units"][name].splitlines()

    def test_a_set_of_log_files_is_a_list_or_has_options(self):
        logs = "services.bulkhead.probe.settings.logs"
        files = '{ a = [ "/a" ]; b = { paths = [ "/b" ]; start_at = "end"; }; }'
        self.assertEqual(NIX.module(f"{{ services.bulkhead.enable = true; {logs}.files = {files}; }}")["refused"], [])
        self.refused(f'{{ services.bulkhead.enable = true; {logs}.pods.start_at = "middle"; }}', "start_at", "end")

    def test_invalid_options_are_rejected_with_a_hint(self):
        gateway = "services.bulkhead.gateway"
        self.refused(
            f'{{ {gateway} = {{ enable = true; credentials.x = "${{builtins.toFile "x" "secret"}}"; }}; }}',
            "every user can read",
            "outside the store",
        )
        for path in ("/srv/log", "/var/lib/bulkhead2", "/var/lib/bulkhead/../other"):
            self.refused(
                f'{{ {gateway} = {{ enable = true; settings.storage.path = "{path}"; }}; }}',
                "/var/lib/private/bulkhead",
            )
        self.refused(f"{{ {gateway} = {{ enable = true; openClusterFirewall = true; }}; }}", "configure the cluster")
        self.refused(f"{{ {gateway} = {{ enable = true; setings = {{ }}; }}; }}", "does not exist")
        self.refused(f"{{ {gateway} = {{ enable = true; settings.http.listen = 12345; }}; }}", "is not of type")
        self.refused("{ services.bulkhead.probe = { enable = true; settings.cpu.hz = 5000; }; }", "is not of type")

    def test_invalid_settings_fail_the_build(self):
        unit = self.unit(
            '{ services.bulkhead.gateway = { enable = true; settings.send.loki.x.ulr = "http://a"; }; }',
            "bulkhead-gateway.service",
        )
        path = re.search(r"-c (\S+)", "\n".join(unit))[1]
        derivation = NIX.value(
            f"(import {NIX.nixpkgs}/nixos/eval-config.nix {{ inherit lib pkgs; "
            f"modules = [ {ROOT}/nixos-modules {{ services.bulkhead.gateway = "
            '{ enable = true; settings.send.loki.x.ulr = "http://a"; }; } ]; })'
            ".config.services.bulkhead.gateway.configFile.drvPath"
        )
        with self.assertRaises(NixError) as refusal:
            NIX.build([derivation])
        self.assertIn("did you mean `url`", str(refusal.exception))
        self.assertFalse(pathlib.Path(path).exists())

    def test_the_firewall_opens_only_non_loopback_ports(self):
        output = NIX.module(
            """{ services.bulkhead.gateway = {
                enable = true; openFirewall = true; openClusterFirewall = true;
                settings.receive.otlp = { grpc = "0.0.0.0:4317"; auth = "none"; };
                settings.receive.remote_write = { listen = "0.0.0.0:9201"; auth = "none"; };
                settings.cluster = { };
            }; }"""
        )
        self.assertEqual(output["firewall"], {"allowedTCPPorts": [4317, 7946, 9201], "allowedUDPPorts": [7946, 7947]})
        over_http = NIX.module(
            """{ services.bulkhead.gateway = {
                enable = true; openClusterFirewall = true;
                settings = { http.listen = "0.0.0.0:8080"; cluster = { transport = "http"; hand_over_port = 9000; }; };
            }; }"""
        )
        self.assertEqual(over_http["firewall"], {"allowedTCPPorts": [8080], "allowedUDPPorts": [9000]})
        self.assertEqual(NIX.module("{ services.bulkhead.enable = true; }")["firewall"]["allowedTCPPorts"], [])

    def test_syslog_and_pushes_get_their_ports_and_a_capability_only_below_1024(self):
        settings = """{ services.bulkhead.gateway = { enable = true; openFirewall = true; settings.receive = {
            loki.listen = "0.0.0.0:3500";
            syslog.network = { udp = "0.0.0.0:PORT"; tcp = "[::]:1601"; };
            syslog.local = { udp = "off"; tcp = "127.0.0.1:1514"; };
        }; }; }"""
        for port in (514, 1023, 1024):
            output = NIX.module(settings.replace("PORT", str(port)))
            self.assertEqual(output["firewall"], {"allowedTCPPorts": [1601, 3500], "allowedUDPPorts": [port]})
            unit = output["units"]["bulkhead-gateway.service"].splitlines()
            for line in ("AmbientCapabilities=CAP_NET_BIND_SERVICE", "PrivateUsers=false"):
                self.assertEqual(line in unit, port < 1024, (port, line))

    def test_containers_are_mounted_for_the_probe_and_enabled_in_the_gateway(self):
        settings = '{ services.bulkhead = { enable = true; probe.settings.logs.containers = [ "/c" ]; }; }'
        probe = self.unit(settings, "bulkhead-probe.service")
        self.assertIn("Wants=bulkhead-probe-containers.service", probe)
        self.assertNotIn("CAP_DAC", "".join(probe))
        mounts = "\n".join(self.unit(settings, "bulkhead-probe-containers.service"))
        self.assertIn(re.search(r"-c \S+", "\n".join(probe))[0], mounts)
        self.assertNotRegex(mounts, "Private|Protect")
        logs = NIX.value(
            f"(import {NIX.nixpkgs}/nixos/eval-config.nix {{ inherit lib pkgs; "
            f"modules = [ {ROOT}/nixos-modules {settings} ]; }}).config.services.bulkhead.gateway.settings.logs"
        )
        self.assertIn("docker", logs)

    def test_secrets_are_loaded_as_systemd_credentials(self):
        unit = self.unit(
            '{ services.bulkhead.gateway = { enable = true; credentials.loki = "/run/secrets/loki"; }; }',
            "bulkhead-gateway.service",
        )
        self.assertIn("LoadCredential=loki:/run/secrets/loki", unit)

    def test_a_probe_without_sampling_has_no_capabilities(self):
        unit = self.unit(
            "{ services.bulkhead.probe = { enable = true; settings.cpu.enabled = false; }; }", "bulkhead-probe.service"
        )
        self.assertIn("CapabilityBoundingSet=", unit)


def write():
    for scenario, nodes in scenarios.evaluated(NIX).items():
        (scenarios.NODES / f"{scenario}.json").write_text(scenarios.text(nodes))
    options.PAGE.write_text(options.page(NIX))


if __name__ == "__main__":
    if sys.argv[1:] == ["--write"]:
        if not (NIX and LIB and BINARIES):
            raise SystemExit(
                "error: --write needs nix, NIXPKGS_LIB (nixpkgs, or its lib) and BULKHEAD_BIN_DIR (built programs)"
            )
        sys.exit(write())
    result = unittest.TextTestRunner(stream=sys.stdout, verbosity=2).run(
        unittest.defaultTestLoader.loadTestsFromModule(sys.modules["__main__"])
    )
    for reason in sorted({reason for _, reason in result.skipped}):
        print(f"SKIP nix: {reason}")
    failed = len(result.failures) + len(result.errors)
    passed = result.testsRun - failed - len(result.skipped)
    print(f"test result: {'FAILED' if failed else 'ok'}. {passed} passed; {failed} failed")
    sys.exit(1 if failed else 0)
