"""Does what an earlier release stored open whole?

    open_storage.py GATEWAY [PROBE] [--with FOLDER] [--only NAME]

Each archive below ./964a084/storage is unpacked, the given gateway is started on it as its manifest specifies, with recording backends, and then:
- what waited for a backend arrives there, each record exactly once;
- what a backend already had comes again only if the earlier gateway was killed, and at most once;
- what was in quarantine is listed, and arrives when it is replayed.
Prints a line for each archive; exit 1 if one of them is not whole. Needs `tar`, `zstd` and `openssl`; archives of the probe need PROBE and root.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time

from backends import Backends, Json, Program, query, certificates, free_port, gateway, probe_command

HERE = os.path.dirname(os.path.abspath(__file__))


def faults(archive: str, scenario: Json, program: str, probe: str | None) -> list[str]:
    """Returns sentences about what is not as it should be."""
    with tempfile.TemporaryDirectory(prefix="stored-") as folder:
        subprocess.run(["sh", "-c", 'zstd -dcq "$1" | tar -x -C "$0"', folder, archive], check=True)
        backends, started, found = Backends(), {}, []
        certificates(folder, "core", "edge")
        filled = (
            json.dumps(scenario["configurations"])
            .replace("{folder}", folder)
            .replace("{backends}", "127.0.0.1:%d" % backends.port)
        )
        filled = filled.replace("{receive}", "127.0.0.1:%d" % free_port()).replace(
            scenario.get("road", "no route"), "127.0.0.1:%d" % free_port()
        )
        reader = None
        if probe and "probe" in scenario:
            reader = Program(
                probe_command(probe, folder, [word.replace("{folder}", folder) for word in scenario["probe"]]),
                folder + "/probe.log",
            )
        try:
            for part, config in json.loads(filled).items():
                started[part] = gateway(program, folder, config, part)
            waiting = {name: set(ids) for name, ids in scenario["waiting"].items()}
            if reader:
                waiting["loki"] = new_lines(folder)
            backends.wait(waiting, 30)
            for name, ids in scenario.get("quarantined", {}).items():
                found += replayed(started["gateway"], backends, name, ids)
            for name, ids in waiting.items():
                seen, had = backends.count(name), set(scenario["delivered"].get(name, []))
                # A scraped series may come a second time, as its end marker.
                lost, twice = (
                    sorted(ids - set(seen)),
                    sorted(one for one in ids if seen.get(one, 0) > 1 + one.startswith("id-scrapes")),
                )
                again = (
                    sorted(one for one in had if seen.get(one, 0) > (scenario["ended_by"] == "SIGKILL"))
                    if not reader
                    else []
                )
                for what, which in (("lost", lost), ("more than once", twice), ("sent again though delivered", again)):
                    found += ["%s: %d %s, such as %s" % (name, len(which), what, which[0])] if which else []
            found += ["%s ended with %d" % (part, code) for part, one in started.items() if (code := one.end())]
        finally:
            for one in [*started.values(), *([reader] if reader else [])]:
                one.end()
        for log in [name for name in os.listdir(folder) if name.endswith(".log")]:
            with open(os.path.join(folder, log), errors="replace") as text:
                output = [
                    line
                    for line in text
                    if "cannot be read" in line or "damage" in line and '"level":"ERROR"' in line or "panicked" in line
                ]
            found += ["%s says %s" % (log, output[0].strip()[:300])] if output else []
        return found


def new_lines(folder: str) -> set[str]:
    """Files that a probe has read grow by a few lines."""
    names = {"id-lines-%05d" % number for number in range(90000, 90020)}
    with open(os.path.join(folder, "files", "0.log"), "a") as out:
        out.writelines(name + "\n" for name in sorted(names))
    return names


def replayed(started: Program, backends: Backends, name: str, ids: list[str]) -> list[str]:
    held = json.loads(query(started.page + "/api/v1/wal/quarantine")[1])
    status, output = query(
        "%s/api/v1/wal/quarantine/replay?destination=loki/%s" % (started.page, name), b"", method="POST", limit=60
    )
    backends.wait({name: ids}, 10)
    missing = set(ids) - set(backends.count(name))
    return (
        ["%d records in quarantine, %d were put there" % (held["records"], len(ids))]
        if held["records"] != len(ids)
        else []
    ) + (
        [
            "replay: %d, %d of %d did not arrive: %s"
            % (status, len(missing), len(ids), output[:200].decode(errors="replace"))
        ]
        if missing
        else []
    )


def main() -> int:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("gateway", type=os.path.abspath)
    options.add_argument("probe", type=os.path.abspath, nargs="?")
    options.add_argument("--with", dest="folder", default=os.path.join(HERE, "964a084", "storage"))
    options.add_argument("--only")
    requested = options.parse_args()
    with open(os.path.join(requested.folder, "manifest.json")) as text:
        scenarios = json.load(text)
    bad = 0
    for name, scenario in sorted(scenarios.items()):
        if requested.only and name != requested.only:
            continue
        if "probe" in scenario and (not requested.probe or os.geteuid()):
            print("SKIP stored %s: it needs a probe and root" % name)
            continue
        begun = time.monotonic()
        found = faults(os.path.join(requested.folder, name + ".tar.zst"), scenario, requested.gateway, requested.probe)
        bad += bool(found)
        print(
            "%s %s, %.0f s%s"
            % (
                "not whole:" if found else "whole:",
                name,
                time.monotonic() - begun,
                "".join("\n    " + one for one in found),
            ),
            flush=True,
        )
    print("%d of %d archives are not whole" % (bad, len(scenarios)))
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
