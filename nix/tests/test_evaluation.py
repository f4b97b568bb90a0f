"""Evaluates the flake and the modules, without compiling. With BULKHEAD_REGENERATE=1, rewrites the generated files.

Most tests need the library of nixpkgs, and some need all of it. Nix downloads it unless NIXPKGS_LIB names a copy.
Without it, the files are parsed, the source and the committed units are checked, and the other tests are reported as
skipped.
"""

import json
import os
import pathlib
import platform
import re
import shutil
import subprocess
import tempfile
import tomllib
import unittest

import mistakes
import options
import pytest
import scenarios
import source_files
from evaluator import TARGET, Evaluator, NixError, Unavailable, system
from host import ROOT
from testkit import nodes as stored_nodes
from testkit.net import free_address
from testkit.schema import receiver_addresses
from whole import WholeNixpkgs

BINARIES = pathlib.Path(os.environ.get("BULKHEAD_BIN_DIR", TARGET / "ci")).resolve()
# The maximum scores of `systemd-analyze security`. The remaining exposure is what each service needs to work.
EXPOSURE_MAX = {"bulkhead-gateway.service": 1.6, "bulkhead-probe.service": 1.6}
# systemd counts these calls as writing to the clock, which the gateway cannot do without CAP_SYS_TIME.
CLOCK_CALLS = "SystemCallFilter=adjtimex clock_adjtime"

# The tests share one store.
pytestmark = pytest.mark.xdist_group("nix")


@pytest.fixture(scope="module")
def evaluator():
    try:
        nix = Evaluator("evaluate")
    except Unavailable as reason:
        pytest.skip(f"nix: {reason}")
    yield nix
    nix.run("store", "gc")


@pytest.fixture(scope="module")
def nixpkgs(evaluator):
    try:
        evaluator.create_nixpkgs(BINARIES)
    except Unavailable as reason:
        pytest.skip(f"evaluation of the flake: {reason}")


@pytest.fixture(scope="class")
def nix(request, evaluator):
    request.cls.nix = evaluator


@pytest.fixture(scope="class")
def whole_nixpkgs(evaluator, nixpkgs):
    if not evaluator.whole:
        pytest.skip("evaluation of the flake: NIXPKGS_LIB names only the library, and not a whole nixpkgs")


with_nix = pytest.mark.usefixtures("nix")
with_lib = pytest.mark.usefixtures("nix", "nixpkgs")
with_whole = pytest.mark.usefixtures("nix", "whole_nixpkgs")


class Source(unittest.TestCase):
    def test_the_source_has_every_file_that_is_read(self):
        read = source_files.read_by_builds()
        self.assertLessEqual({"ebpf/programs/cpu.bpf.c", "ipc/src/text.rs"}, read["programs"])
        self.assertIn("docs/openapi.json", read["checks"])
        for purpose, files in read.items():
            self.assertEqual(
                files - source_files.listed(purpose), set(), f"add these to `{purpose}` in nix/source.toml"
            )

    def test_docker_gets_the_same_files(self):
        admitted = [f"!{path}" for name in ("programs", "notices", "training") for path in source_files.LISTS[name]]
        lines = (ROOT / ".dockerignore").read_text().splitlines()[1:]
        self.assertEqual(lines, ["*", *admitted, *source_files.LISTS["excluded"]])

    def test_a_scenario_has_the_lines_of_the_readme(self):
        (lines,) = re.findall(r"`(imports = .*?)`", (ROOT / "README.md").read_text())
        self.assertIn(f"{{ {lines} }}", " ".join((ROOT / "vm-tests/first-boot.nix").read_text().split()))

    def test_no_scenario_counts_a_boot_towards_a_short_timeout(self):
        """An emulated boot can take four minutes. `wait_for_unit` and `succeed` allow for that."""
        scripts = [ROOT / file.replace(".nix", ".py") for file in source_files.tracked(":(glob)vm-tests/*.nix")]
        for script in scripts:
            first_calls = re.findall(r"\bstart(?:_all)?\(\).*?\.(succeed|wait_\w+)\(", script.read_text(), re.S)
            self.assertTrue(first_calls, script)
            self.assertLessEqual(set(first_calls), {"succeed", "wait_for_unit"}, script)
        self.assertGreater(len(scripts), 10)


@with_nix
class Files(unittest.TestCase):
    def test_every_nix_file_parses(self):
        files = source_files.tracked("*.nix")
        self.assertIn("flake.nix", files)
        imports = " ".join(f"(import ./{file})" for file in files)
        self.nix.run("eval", "--impure", "--json", "--expr", f"map builtins.typeOf [ {imports} ]")

    def test_the_lock_file_matches_the_flake_and_the_template(self):
        self.nix.run("flake", "metadata", "--offline", "--no-update-lock-file", "--json")
        (line,) = re.findall(r"inputs.nixpkgs.url.*", (ROOT / "flake.nix").read_text())
        for template in ("template", "template-edges"):
            self.assertIn(line, (ROOT / "nix" / template / "flake.nix").read_text())

    def test_a_locked_input_is_fetched_and_a_wrong_hash_is_not_skipped(self):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        archive = shutil.make_archive(directory / "input", "gztar", ROOT / "nix", "template")

        def fetch(url, content):
            locked = {"type": "tarball", "url": url, "narHash": self.nix.run("hash", "path", content).strip()}
            (directory / "test.lock").write_text(json.dumps({"nodes": {"nixpkgs": {"locked": locked}}}))
            return self.nix.fetch_locked(directory / "test.lock")

        self.assertIn("bulkhead.nix", os.listdir(fetch(f"file://{archive}", "nix/template")))
        self.assertRaisesRegex(NixError, "mismatch", fetch, f"file://{archive}", "nixos-modules")
        self.assertRaises(Unavailable, fetch, f"http://{free_address()}/input.tar.gz", "nixos-modules")


class Units(unittest.TestCase):
    """Checks the committed units, which a test below compares with the modules."""

    def setUp(self):
        if not shutil.which("systemd-analyze"):
            self.skipTest("units are not checked: systemd-analyze is missing")
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.units = {}
        for scenario, nodes in stored_nodes.load().items():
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

    def test_no_service_writes_a_core_dump(self):
        services = {(unit.name, "LimitCORE=0" in lines) for unit, lines in self.units.items()}
        for name in EXPOSURE_MAX:
            self.assertIn((name, True), services)
            self.assertNotIn((name, False), services)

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


@with_whole
class Whole(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.nixpkgs = WholeNixpkgs(self.nix, self.nix.whole)

    def test_the_flake_passes_without_a_warning(self):
        self.nixpkgs.check_flake()

    def test_the_promised_outputs_exist_and_evaluate_for_arm(self):
        promised = {
            "packages": "default gateway gateway-image gateway-pgo loadgen loadgen-image options probe probe-image",
            "checks": "bulkhead-gateway bulkhead-loadgen bulkhead-probe contents tests vm-smoke",
            "devShells": "default",
        }
        paths = [
            f"bulkhead.{kind}.aarch64-linux.{name}.drvPath" for kind in promised for name in promised[kind].split()
        ]
        self.assertEqual(len(self.nixpkgs.value(f"[ {' '.join(paths)} ]")), len(paths))

    def test_everything_is_compiled_and_linted_with_the_rust_of_the_project(self):
        outputs = "packages.x86_64-linux.gateway packages.x86_64-linux.gateway-pgo devShells.x86_64-linux.default"
        names = outputs.split() + [f"checks.x86_64-linux.{name}" for name in ("format", "lint", "docs", "chart")]
        listed = " ".join(f"bulkhead.{name}" for name in names)
        inputs = self.nixpkgs.value(f"map (it: map (input: input.name or input) it.nativeBuildInputs) [ {listed} ]")
        tools = dict(zip((name.rpartition(".")[2] for name in names), map(" ".join, inputs), strict=True))

        rust = re.escape(tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["rust-version"])
        for name in tools.keys() - {"chart"}:
            self.assertRegex(tools[name], rf"rustc-wrapper-{rust}\.", name)
            self.assertNotRegex(tools[name], rf"(rustc-wrapper|rustfmt|clippy)-(?!{rust}\.)", name)
        for name, tool in {
            "format": "rustfmt-",
            "lint": "clippy-",
            "chart": "helm-4.",
            "default": "nodejs-26.",
        }.items():
            self.assertIn(tool, tools[name])

    def test_the_stub_has_the_units_of_nixos(self):
        real, stub = self.nixpkgs.nodes()
        self.assertGreater(len(real), 100)
        for key in sorted(real.keys() | stub.keys()):
            self.assertEqual(stub.get(key), real.get(key), key)

    def test_no_scenario_needs_kvm(self):
        features = "bulkhead.checks.x86_64-linux.vm-smoke.config.rawTestDerivation.requiredSystemFeatures"
        self.assertEqual(self.nixpkgs.value(features), ["nixos-test"])

    def test_a_cross_compiled_system_uses_the_tools_of_the_builder(self):
        settings = """{
            nixpkgs = { buildPlatform = "x86_64-linux"; hostPlatform = "aarch64-linux"; };
            services.bulkhead.enable = true;
        }"""
        clang, expected, checks = self.nixpkgs.of_system(
            settings,
            """[
                config.services.bulkhead.probe.package.bpfVariables.CLANG
                "${pkgs.buildPackages.llvmPackages.clang-unwrapped}/bin/clang"
                (map (it: it.buildCommand) (lib.filter (it: lib.hasPrefix "bulkhead-" it.name) config.system.checks))
            ]""",
        )
        self.assertEqual(clang, expected)
        self.assertEqual(["/bin/qemu-aarch64 " in check for check in checks], [True, True])

    def test_the_modules_work_with_other_modules(self):
        settings = """{ config, ... }: {
            system.stateVersion = "26.11";
            services.nginx.enable = true;
            boot.kernel.sysctl."kernel.perf_event_paranoid" = lib.mkDefault 1;
            services.bulkhead = {
                enable = true;
                probe.extraGroups = [ config.services.nginx.group ];
                gateway.openFirewall = if config.networking.firewall.enable then [ "wg0" ] else false;
                gateway.settings.http.listen = "0.0.0.0:8080";
            };
        }"""
        ports, everywhere, paranoid, messages, probe, gateway = self.nixpkgs.of_system(
            settings,
            """with config; [
                networking.firewall.interfaces.wg0.allowedTCPPorts
                networking.firewall.allowedTCPPorts
                boot.kernel.sysctl."kernel.perf_event_paranoid"
                (map (it: it.message) (lib.filter (it: !it.assertion) assertions))
                systemd.units."bulkhead-probe.service".text
                systemd.units."bulkhead-gateway.service".text
            ]""",
        )
        self.assertEqual((ports, everywhere, paranoid), ([8080], [], 1))
        self.assertNotIn("bulkhead", "".join(messages))
        self.assertIn("SupplementaryGroups=nginx\n", probe)
        self.assertIn("X-StopIfChanged=false\n", gateway)


@with_lib
class Flake(unittest.TestCase):
    def test_the_quick_gateway_has_the_profile_of_make_run(self):
        self.assertEqual(self.nix.value("bulkhead.packages.x86_64-linux.gateway-quick.cargoBuildType"), "quick")

    def test_nix_builds_from_the_listed_files(self):
        for attribute, purpose in {"bulkhead-gateway": "programs", "tests": "checks"}.items():
            source = pathlib.Path(
                self.nix.run("eval", "--raw", *self.nix.with_stub(), f".#checks.x86_64-linux.{attribute}.src")
            )
            found = {str(path.relative_to(source)) for path in source.rglob("*") if path.is_file()}
            self.assertEqual(found, source_files.listed(purpose))

    def test_every_example_gives_valid_configurations(self):
        self.nix.run("build", "--no-link", *self.nix.with_stub(), f".#checks.{platform.machine()}-linux.modules")

    def test_the_template_gives_a_virtual_machine_and_extends_an_existing_configuration(self):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.nix.run("flake", "init", "-t", ROOT, cwd=directory)
        flake = directory / "flake.nix"
        flake.write_text(flake.read_text().replace('url = "bulkhead"', f'url = "git+file://{ROOT}"'))
        settings = directory / "bulkhead.nix"
        settings.write_text(settings.read_text().replace("# send.", "send."))
        inputs = self.nix.with_stub() + self.nix.with_stub("bulkhead/nixpkgs")

        machine = pathlib.Path(self.nix.run("build", "--no-link", "--print-out-paths", *inputs, cwd=directory).strip())
        self.assertEqual(json.loads(machine.read_text())["firewall"]["allowedTCPPorts"], [4317, 4318, 12345])

        (directory / "configuration.nix").write_text("{ systemd.services.mine = { }; }")
        services = [".#nixosConfigurations.node.config.systemd.services", "--apply", "builtins.attrNames"]
        found = json.loads(self.nix.run("eval", "--json", *inputs, *services, cwd=directory))
        self.assertEqual(found, ["bulkhead-gateway", "bulkhead-probe", "bulkhead-probe-containers", "mine"])

    def test_the_template_for_edges_gives_a_core_and_a_box_for_each_file(self):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.nix.run("flake", "init", "-t", f"{ROOT}#edges", cwd=directory)
        flake = directory / "flake.nix"
        flake.write_text(flake.read_text().replace('url = "bulkhead"', f'url = "git+file://{ROOT}"'))
        shutil.copy(directory / "machines/box-1.nix", directory / "machines/shop.nix")
        inputs = self.nix.with_stub() + self.nix.with_stub("bulkhead/nixpkgs")

        def machines():
            describe = """builtins.mapAttrs (_: { config, ... }: with config.networking; {
                inherit hostName;
                ports = [ firewall.allowedUDPPorts firewall.allowedTCPPorts ];
                checks = map (check: check.drvPath) config.system.checks;
            })"""
            arguments = ["eval", "--json", *inputs, ".#nixosConfigurations", "--apply", describe]
            found = json.loads(self.nix.run(*arguments, cwd=directory))
            self.nix.build([check for machine in found.values() for check in machine["checks"]])
            return {machine["hostName"]: machine["ports"] for machine in found.values()}

        boxes = {name: [[], []] for name in ("box-1", "box-2", "shop")}
        self.assertEqual(machines(), {"core": [[4319], []], **boxes})
        for file in (directory / "core.nix", directory / "box.nix"):
            file.write_text(re.sub(r"# ([a-z_.]+ = )", r"\1", file.read_text()))
        self.assertEqual(machines(), {"core": [[4319], [4319]], **boxes})


@with_lib
class Packages(unittest.TestCase):
    """The user's nixpkgs has a compiler that is too old, so that only the flake's own packages can be evaluated."""

    def package(self, settings):
        old = '{ nixpkgs.overlays = [ (_: pkgs: { rustc = pkgs.rustc // { version = "1.0"; }; }) ]; }'
        module = f"{{ pkgs, ... }}: {{ imports = [ {old} {{ {settings} }} ]; }}"
        return self.nix.plain(self.nix.option(module, "gateway.package.outPath")).removeprefix("/nix/store/")

    def test_the_default_is_the_package_of_the_flake(self):
        self.assertEqual(self.package(""), "bulkhead-gateway")
        self.assertEqual(self.package("imports = lib.attrValues bulkhead.nixosModules;"), "bulkhead-gateway")

    def test_a_configuration_can_name_the_packages_in_pkgs(self):
        for name in ("bulkhead-gateway", "bulkhead-probe", "bulkhead-loadgen"):
            self.assertEqual(self.package(f"services.bulkhead.gateway.package = lib.mkDefault pkgs.{name};"), name)

    def test_a_small_machine_can_choose_the_lean_build(self):
        settings = "{ pkgs, ... }: { services.bulkhead.gateway.package = pkgs.bulkhead-gateway-lean; }"
        profile = self.nix.option(settings, "gateway.package.cargoBuildType")
        self.assertRegex((ROOT / "Cargo.toml").read_text(), rf'\[profile.{profile}\][^[]*lto = "thin"')

    def test_an_overlay_of_the_user_changes_the_service(self):
        overlay = '_: pkgs: { bulkhead-gateway = pkgs.bulkhead-gateway.overrideAttrs { pname = "patched"; }; }'
        self.assertEqual(self.package(f"nixpkgs.overlays = [ ({overlay}) ];"), "patched")
        optimised = "services.bulkhead.gateway.package = pkgs.bulkhead-gateway-pgo;"
        self.assertEqual(self.package(f"nixpkgs.overlays = [ ({overlay}) ]; {optimised}"), "patched")

    def test_the_overlay_and_other_systems_use_the_nixpkgs_of_the_user(self):
        for line in ("nixpkgs.overlays = [ bulkhead.overlays.default ];", 'nixpkgs.hostPlatform = "riscv64-linux";'):
            self.assertRaisesRegex(NixError, "this nixpkgs has 1.0", self.package, line)


@with_lib
class Generated(unittest.TestCase):
    def setUp(self):
        if os.environ.get("BULKHEAD_REGENERATE") == "1":
            stored_nodes.FILE.write_text(stored_nodes.text(scenarios.evaluated(self.nix)))
            options.PAGE.write_text(options.page(self.nix))

    def test_the_generated_nodes_match_the_modules(self):
        evaluated = scenarios.evaluated(self.nix)
        for scenario, nodes in evaluated.items():
            for name, node in nodes.items():
                self.assertEqual(node["refused"], [], f"{scenario}, {name}")
        self.assertEqual(stored_nodes.FILE.read_text(), stored_nodes.text(evaluated), "run `make nodes`")
        self.assertEqual(stored_nodes.load(), evaluated)

    def test_the_option_reference_matches_the_modules(self):
        self.assertEqual(
            options.PAGE.read_text(), options.page(self.nix), f"{options.PAGE}: run `make nodes` to update it"
        )


@with_lib
class Modules(unittest.TestCase):
    def refused(self, settings, *words):
        try:
            output = "\n".join(self.nix.module(settings)["refused"])
        except NixError as e:
            output = str(e)
        for word in words:
            self.assertIn(word, output, settings)

    def unit(self, settings, name):
        return self.nix.module(settings)["units"][name].splitlines()

    def test_a_set_of_log_files_is_a_list_or_has_options(self):
        logs = "services.bulkhead.probe.settings.logs"
        files = '{ a = [ "/a" ]; b = { paths = [ "/b" ]; start_at = "end"; }; }'
        self.assertEqual(
            self.nix.module(f"{{ services.bulkhead.enable = true; {logs}.files = {files}; }}")["refused"], []
        )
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
        file = """builtins.toFile "gateway.yaml" "send: { loki: { x: { ulr: 'http://a' } } }\""""
        for line, message in {
            'gateway.settings.send.loki.x.ulr = "http://a"': "did you mean `url`",
            f"gateway.configFile = {file}": "did you mean `url`",
            f"gateway.configFile = {ROOT}/packaging/deb/probe.yaml": "unknown key",
            'gateway.logLevel = "dbug"': "dbug",
            'gateway.extraFlags = [ "--set" "storage.max=lots" ]': "lots",
            'gateway.extraFlags = [ "--log-fromat=text" ]': "--log-fromat",
            'gateway.extraFlags = [ "--offline" ]': "--offline",
            'probe.extraFlags = [ "--json" ]': "--json",
            "probe.settings.cpu.hx = 9": "hx",
            'probe.extraFlags = [ "--hx=9" ]': "--hx",
        }.items():
            settings = f"{{ services.bulkhead = {{ enable = true; {line}; %s }}; }}"
            self.assertRaisesRegex(NixError, message, self.nix.build_checks, settings % "")
            self.nix.build_checks(settings % f"{line.split('.')[0]}.checkConfig = false;")

    def test_a_file_with_variables_is_checked_with_their_stand_ins(self):
        settings = """{
            systemd.services.bulkhead-gateway.environment.NODE = "a";
            services.bulkhead.gateway = {
                enable = true;
                environmentFile = "/run/secrets/bulkhead.env";
                configFile = builtins.toFile "gateway.yaml" ''
                    node:
                      name: ''${NODE}
                    receive: { otlp: {} }
                    send:
                      loki:
                        logs:
                          %s: ''${LOKI}
                '';
                %s
            };
        }"""
        stand_in = 'checkEnvironment.LOKI = "http://a/loki/api/v1/push";'
        self.nix.build_checks(settings % ("url", stand_in))
        self.assertRaisesRegex(NixError, "(?s)LOKI.*checkEnvironment", self.nix.build_checks, settings % ("url", ""))
        self.assertRaisesRegex(NixError, "did you mean `url`", self.nix.build_checks, settings % ("ulr", stand_in))

    def test_a_variable_in_the_settings_needs_a_stand_in_and_a_file_of_root(self):
        settings = r"""{ services.bulkhead.gateway = {
            enable = true; environmentFile = "%s"; settings.send.loki.a.url = "\${LOKI}"; checkEnvironment = { %s };
        }; }"""
        self.nix.build_checks(settings % ("/a.env", 'LOKI = "http://a/push";'))
        self.assertRaisesRegex(NixError, "`LOKI` is not set", self.nix.build_checks, settings % ("/a.env", ""))
        self.refused(settings % ("/var/lib/bulkhead/env", ""), "which the gateway can write")

    def test_flags_reach_the_programs_unchanged(self):
        settings = """{ services.bulkhead = {
            enable = true;
            gateway.extraFlags = [ "--log-level" "debug" "--set=usage.currency=$ %n" ];
            probe = { extraFlags = [ "--hz=9" ]; settings.groups = [ "60" ]; };
        }; }"""
        units = self.nix.module(settings)["units"]
        flags = ' "--log-level" "debug" "--set=usage.currency=$$ %%n"\n'
        self.assertEqual(units["bulkhead-gateway.service"].count(flags), 1)
        self.assertRegex(units["bulkhead-probe.service"], '(?s)ExecStart=.* "--hz=9"\n.*SupplementaryGroups=60\n')
        self.nix.build_checks(settings)

    def test_each_signal_has_its_own_default_retention(self):
        name = "gateway.settings.storage.retain"
        found = self.nix.option(f'{{ services.bulkhead.{name} = {{ logs = "24h"; profiles = null; }}; }}', name)
        self.assertEqual(found, {"logs": "24h", "traces": "6h", "profiles": None})

    def test_the_firewall_opens_only_non_loopback_ports(self):
        output = self.nix.module(
            """{ services.bulkhead.gateway = {
                enable = true; openFirewall = true; openClusterFirewall = true;
                settings.receive.otlp = { grpc = "0.0.0.0:4317"; auth = "none"; };
                settings.receive.remote_write = { listen = "0.0.0.0:9201"; auth = "none"; };
                settings.cluster = { };
            }; }"""
        )
        self.assertEqual(output["firewall"], {"allowedTCPPorts": [4317, 7946, 9201], "allowedUDPPorts": [7946, 7947]})
        over_http = self.nix.module(
            """{ services.bulkhead.gateway = {
                enable = true; openClusterFirewall = true;
                settings = { http.listen = "0.0.0.0:8080"; cluster = { transport = "http"; hand_over_port = 9000; }; };
            }; }"""
        )
        self.assertEqual(over_http["firewall"], {"allowedTCPPorts": [8080], "allowedUDPPorts": [9000]})
        self.assertEqual(self.nix.module("{ services.bulkhead.enable = true; }")["firewall"]["allowedTCPPorts"], [])

    def test_the_firewall_opens_every_address_that_the_schema_has_below_receive(self):
        for receiver, is_named, key in sorted(receiver_addresses()):
            path = ".".join([receiver, *["a"] * is_named, key])
            settings = f'enable = true; openFirewall = true; settings.receive.{path} = "0.0.0.0:7777";'
            ports = self.nix.module(f"{{ services.bulkhead.gateway = {{ {settings} }}; }}")["firewall"]
            self.assertIn(7777, ports["allowedTCPPorts"] + ports["allowedUDPPorts"], path)

    def test_the_state_of_the_clock_can_be_read_by_default(self):
        output = self.nix.module("{ services.bulkhead.gateway.enable = true; }")
        unit = output["units"]["bulkhead-gateway.service"].splitlines()
        self.assertLessEqual({CLOCK_CALLS, "ProtectClock=false"}, set(unit))

    def test_syslog_and_pushes_get_their_ports_and_a_capability_only_below_1024(self):
        settings = """{ services.bulkhead.gateway = { enable = true; openFirewall = true; settings.receive = {
            loki.listen = "0.0.0.0:3500";
            syslog.network = { udp = "0.0.0.0:PORT"; tcp = "[::]:1601"; };
            syslog.local = { udp = "off"; tcp = "127.0.0.1:1514"; };
        }; }; }"""
        for port in (514, 1023, 1024):
            output = self.nix.module(settings.replace("PORT", str(port)))
            self.assertEqual(output["firewall"], {"allowedTCPPorts": [1601, 3500], "allowedUDPPorts": [port]})
            unit = output["units"]["bulkhead-gateway.service"].splitlines()
            for line in ("AmbientCapabilities=CAP_NET_BIND_SERVICE", "PrivateUsers=false"):
                self.assertEqual(line in unit, port < 1024, (port, line))

    def test_every_listener_below_1024_gets_the_capability(self):
        listeners = ("http", "receive.remote_write", "receive.loki", "send.prometheus.a", "cluster")
        for key in ("receive.otlp.grpc", "receive.otlp.http", *(f"{name}.listen" for name in listeners)):
            settings = f'{{ services.bulkhead.gateway = {{ enable = true; settings.{key} = "127.0.0.1:443"; }}; }}'
            unit = self.unit(settings, "bulkhead-gateway.service")
            self.assertIn("AmbientCapabilities=CAP_NET_BIND_SERVICE", unit, key)

    def test_only_the_directory_of_an_archive_becomes_writable(self):
        settings = """{ services.bulkhead.gateway = { enable = true; settings.send.archive = {
            disk.url = "file:///srv/100% of it";
            blob = { url = "az://a"; account = "b"; sas_file = "/run/credentials/bulkhead-gateway.service/sas"; };
        }; credentials.sas = "/run/secrets/sas"; }; }"""
        unit = self.nix.module(settings)["units"]["bulkhead-gateway.service"].splitlines()
        paths = [line for line in unit if line.startswith("ReadWritePaths")]
        self.assertEqual(paths, ['ReadWritePaths="-/srv/100%% of it"'])

    def test_the_check_passes_with_a_warning_for_a_misspelled_null(self):
        for key in ("journal", "jornal"):
            settings = f"{{ services.bulkhead = {{ enable = true; gateway.settings.logs.{key} = null; }}; }}"
            checks = f"{system(settings)}.config.system.checks"
            check = self.nix.value(f'(lib.findFirst (it: lib.hasInfix "gateway" it.name) null {checks}).drvPath')
            self.nix.build([check])
            log = self.nix.run("log", check)
            found = re.findall(r"^(?:error|warning)\b.*", log, re.M)
            self.assertEqual(["`logs.jornal`" in line for line in found], [True] if key == "jornal" else [], log)
            self.assertNotIn("null", self.nix.option(settings, "gateway.configFile.content"))

    def test_a_core_gets_a_tcp_port_only_if_it_is_set_and_a_capability_only_below_1024(self):
        settings = """{ services.bulkhead.gateway = {
            enable = true; openFirewall = true; settings.receive.edge = %s;
        }; }"""
        for edge, udp, tcp in (
            ("null", [], []),
            ("{ join = { }; listen = null; listen_tcp = null; }", [4319], []),
            ('{ join = { }; listen_tcp = "127.0.0.1:4319"; }', [4319], []),
            ('{ join = { }; listen_tcp = "[::]:443"; }', [4319], [443]),
            ('{ join = { }; listen = "0.0.0.0:443"; }', [443], []),
        ):
            output = self.nix.module(settings % edge)
            self.assertEqual(output["firewall"], {"allowedTCPPorts": tcp, "allowedUDPPorts": udp}, edge)
            unit = output["units"]["bulkhead-gateway.service"].splitlines()
            self.assertEqual("AmbientCapabilities=CAP_NET_BIND_SERVICE" in unit, 443 in udp + tcp, edge)

    def test_the_settings_of_a_core_and_of_an_edge_pass_the_check(self):
        settings = """let credential = name: "/run/credentials/bulkhead-gateway.service/${name}"; in {
            services.bulkhead.gateway = {
                enable = true;
                credentials = lib.genAttrs [ "join" "token" "proxy" ] (name: "/run/secrets/${name}");
                settings.node.max_delay = "10s";
                settings.receive.edge = { join.key_file = credential "join"; name_label = "box"; };
                settings.send.edge.core = {
                    endpoint = "core.example:4319"; tcp_endpoint = "core.example:443"; transport = "tcp";
                    join_token_file = credential "token";
                    proxy = "http://box@proxy.example:3128"; proxy_password_file = credential "proxy";
                    at_most = "512MiB"; max_rate = "64KiB"; fresh_first = "30m";
                };
            };
        }"""
        self.assertEqual(self.nix.module(settings)["refused"], [])
        self.nix.build_checks(settings)

    def test_settings_beside_a_configuration_file_are_refused_unless_the_unit_needs_them(self):
        settings = '{ services.bulkhead = { enable = true; gateway = { configFile = "/etc/own.yaml"; %s }; }; }'
        listener = 'settings.receive.otlp.grpc = "0.0.0.0:4317";'
        for accepted in (
            "",
            f"openFirewall = true; {listener}",
            'settings.receive.syslog.a.udp = "0.0.0.0:514";',
            "settings.scrape.containers = { };",
            'settings.node.name = lib.mkIf false "a";',
        ):
            self.assertEqual(self.nix.module(settings % accepted)["refused"], [], accepted)
        self.refused(settings % listener, "receive.otlp.grpc", "would be ignored")
        self.refused(settings % 'settings.send.loki.a.url = lib.mkForce "http://a";', "send.loki.a.url")
        self.refused(settings % f'openFirewall = true; settings.http.auth.bearer_file = "/a"; {listener}', "http.auth")

    def test_the_secrets_of_edges_and_of_kafka_must_not_be_in_the_store(self):
        settings = "{ services.bulkhead.gateway = { enable = true; settings.%s = %s; }; }"
        stored, path = 'builtins.toFile "x" "secret"', f"{ROOT}/LICENSE"
        of_kafka = ("receive.kafka.a.event_hubs.connection_string_file", "send.kafka.a.basic.password_file")
        for key in ("send.edge.core.join_token_file", "send.edge.core.proxy_password_file", *of_kafka):
            for file in (stored, path):
                self.refused(settings % (key, file), key, "every user can read")
        self.refused(settings % ("receive.edge.join.key_file", stored), "every user can read")
        self.refused(settings % ("receive.edge.join.key_file", path), "is not of type")

    def test_containers_are_mounted_for_the_probe_and_enabled_in_the_gateway(self):
        settings = '{ services.bulkhead = { enable = true; probe.settings.logs.containers = [ "/c" ]; }; }'
        probe = self.unit(settings, "bulkhead-probe.service")
        self.assertIn("Wants=bulkhead-probe-containers.service", probe)
        self.assertNotIn("CAP_DAC", "".join(probe))
        mounts = "\n".join(self.unit(settings, "bulkhead-probe-containers.service"))
        self.assertIn(re.search(r"-c \S+", "\n".join(probe))[0], mounts)
        self.assertNotRegex(mounts, "Private|Protect")
        self.assertIn("docker", self.nix.option(settings, "gateway.settings.logs"))

    def test_secrets_are_loaded_as_systemd_credentials(self):
        unit = self.unit(
            '{ services.bulkhead.gateway = { enable = true; credentials.loki = "/run/secrets/loki"; }; }',
            "bulkhead-gateway.service",
        )
        self.assertIn("LoadCredential=loki:/run/secrets/loki", unit)

    def test_a_probe_without_sampling_has_no_capabilities(self):
        output = self.nix.module("{ services.bulkhead.probe = { enable = true; settings.cpu.enabled = false; }; }")
        self.assertIn("CapabilityBoundingSet=\n", output["units"]["bulkhead-probe.service"])
        self.assertEqual(output["sysctl"], {})


@with_lib
class Mistakes(unittest.TestCase):
    def test_valid_options_get_no_message(self):
        for template, valid, _ in mistakes.OPTIONS:
            line = template.replace("@", valid)
            self.assertEqual(mistakes.messages(self.nix, BINARIES, line), "", line)

    def test_each_mistake_is_named(self):
        missed = []
        for template, _, rows in mistakes.OPTIONS:
            for mistake, _, named in (row.rpartition(" => ") for row in rows):
                line = template.replace("@", mistake)
                if named not in (found := mistakes.messages(self.nix, BINARIES, line)):
                    missed.append(f"{line}: {found or 'accepted in silence'}")
        self.assertFalse(missed, "\n".join(missed))
