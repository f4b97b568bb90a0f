#!/usr/bin/env python3
"""Rendered pods, started on this machine the way a container runtime starts them.

The real programs with the real arguments, users, capabilities, read-only roots and mounts of the rendered objects, in a
network of their own. This shows what a schema cannot: who may write into which folder, and whether the probe's capabilities suffice.
Needs root. Limitation: no seccomp and AppArmor profile of a runtime, and volumes are folders of this machine.
"""
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

ADDRESS = "10.0.0.5"
TOKEN = "page-token-of-the-test"
LINE = "a line of a container"
SECRET = {"cluster-key": "k" * 32, "page-token": TOKEN}
# The kubelet's own: POD_NAME and its like come from the pod, the rest from what it runs on.
FIELDS = {"metadata.name": "bulkhead-0", "metadata.namespace": "telemetry", "status.podIP": ADDRESS, "spec.nodeName": "n1"}
START_WITHIN_S = 60
END_WITHIN_S = 10


def run(*words):
    subprocess.run([str(word) for word in words], check=True)


def bind(source, target, readonly):
    source, target = pathlib.Path(source), pathlib.Path(target)
    if source.is_dir():
        target.mkdir(parents=True, exist_ok=True)
    else:
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    run("mount", "--rbind" if str(source) in ("/proc", "/sys", "/dev") else "--bind", source, target)
    if readonly:
        run("mount", "-o", "remount,bind,ro", target)


class Pod:
    """One pod: its volumes are made once, its containers started one by one. Runs in a mount and a network namespace of its own."""

    def __init__(self, folder, objects, template, programs):
        self.folder, self.spec, self.programs, self.alive = folder, template["spec"], programs, {}
        self.group = self.spec["securityContext"].get("fsGroup")
        self.maps = {o["metadata"]["name"]: o["data"] for o in objects if o["kind"] == "ConfigMap"}
        self.volumes = {v["name"]: self.volume(v) for v in self.spec["volumes"]}

    def files(self, volume, files, mode):
        """A folder as the kubelet makes it: root's, readable by the pod's group."""
        folder = self.folder / "volumes" / volume
        folder.mkdir(parents=True)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(mode)
            os.chown(folder / name, 0, self.group)
        return folder

    def volume(self, volume):
        name = volume["name"]
        if "hostPath" in volume:
            path = self.folder / "node" / volume["hostPath"]["path"].lstrip("/")
            if volume["hostPath"]["type"] == "DirectoryOrCreate":
                path.mkdir(parents=True, exist_ok=True)
            return path
        if "secret" in volume:
            wanted = [i["key"] for i in volume["secret"].get("items", [])] or list(SECRET)
            return self.files(name, {key: SECRET[key] for key in wanted}, volume["secret"]["defaultMode"])
        if "projected" in volume:
            files = {}
            for source in volume["projected"]["sources"]:
                files |= self.maps.get(source.get("configMap", {}).get("name"), {})
                files |= {"token": "t"} if "serviceAccountToken" in source else {}
            return self.files(name, files, volume["projected"].get("defaultMode", 0o644))
        # An emptyDir, or a claim that was just formatted.
        folder = self.files(name, {}, 0)
        os.chown(folder, 0, self.group)
        folder.chmod(0o2777 if "emptyDir" in volume else 0o2775)
        return folder

    def start(self, container):
        name, own = container["name"], {**self.spec["securityContext"], **container["securityContext"]}
        root = self.folder / "roots" / name
        root.mkdir(parents=True)
        run("mount", "--bind", root, root)
        for part in ("/usr", "/etc/ssl", "/proc", "/sys", "/dev"):
            bind(part, root / part.lstrip("/"), part == "/usr")
        for link in ("bin", "lib", "lib64", "sbin"):
            (root / link).symlink_to(f"usr/{link}")
        program = container["image"].rsplit("/", 1)[-1].split(":")[0].split("@")[0].removeprefix("bulkhead-")
        bind(self.programs[program], root / "program", True)
        for mount in container["volumeMounts"]:
            source = self.volumes[mount["name"]] / mount["subPath"] if "subPath" in mount else self.volumes[mount["name"]]
            bind(source, root / mount["mountPath"].lstrip("/"), mount.get("readOnly", False))
        if own["readOnlyRootFilesystem"]:
            run("mount", "-o", "remount,bind,ro", root)
        added = ",".join(f"+{c.lower()}" for c in own["capabilities"].get("add", []))
        env = {e["name"]: e.get("value") or FIELDS[e["valueFrom"]["fieldRef"]["fieldPath"]] for e in container.get("env", [])}
        groups = ",".join(map(str, [self.group, *own.get("supplementalGroups", [])]))
        words = [shutil.which("chroot"), root, "/usr/bin/setpriv", f"--reuid={own['runAsUser']}", f"--regid={own['runAsGroup']}", f"--groups={groups}",
                 f"--bounding-set=-all{',' + added if added else ''}", "--inh-caps=-all", "--no-new-privs", "/program", *container["args"]]
        log = open(self.folder / f"{name}.log", "w")
        self.alive[name] = subprocess.Popen([str(w) for w in words], env=env, stdout=log, stderr=log)
        return self.alive[name]

    def prepare(self):
        for container in self.spec.get("initContainers", []):
            code = self.start(container).wait(START_WITHIN_S)
            del self.alive[container["name"]]
            assert code == 0, f"{container['name']} ended with {code}"

    def until(self, what, true):
        """Polls until the condition holds; fails at the timeout, or when a container has failed."""
        last = time.monotonic() + START_WITHIN_S
        while not true():
            ended = {name: child.returncode for name, child in self.alive.items() if child.poll() is not None}
            assert not ended and time.monotonic() < last, f"{what}: {f'ended: {ended}' if ended else f'not within {START_WITHIN_S} s'}"
            time.sleep(0.1)

    def end(self):
        """SIGTERM to all; what each answered."""
        for child in self.alive.values():
            child.send_signal(signal.SIGTERM)
        try:
            return {name: child.wait(END_WITHIN_S) for name, child in self.alive.items()}
        finally:
            for child in self.alive.values():
                child.kill()


def query(path, token=None, port=12345, body=None):
    """Status and text of an answer, requested at the pod's address as the kubelet does."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    headers |= {"Content-Type": "application/json"} if body else {}
    request = urllib.request.Request(f"http://{ADDRESS}:{port}{path}", headers=headers, data=body)
    try:
        with urllib.request.urlopen(request, timeout=5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()
    except OSError as e:
        return 0, str(e)


def gateway(pod):
    pod.start(pod.spec["containers"][0])
    pod.until("the gateway is ready", lambda: query("/-/ready")[0] == 200)
    assert query("/metrics")[0] == 200 and query("/api/v1/status")[0] == 401, "metrics are open, the rest requires a token"
    status, text = query("/api/v0/web/cluster", TOKEN)
    assert status == 200 and "bulkhead-0" in text, f"it is a member under the pod's name: {status} {text}"
    logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": LINE}}]}]}]}
    status, text = query("/v1/logs", port=4318, body=json.dumps(logs).encode())
    assert status == 200, f"any client that reaches the port may send: {status} {text}"


def collector(pod):
    logs = pod.volumes["pod-logs"] / "shop_cart-1_11111111-2222-3333-4444-555555555555/cart"
    logs.mkdir(parents=True)
    now = time.strftime("%Y-%m-%dT%H:%M:%S.000000000Z", time.gmtime())
    (logs / "0.log").write_text(f"{now} stdout F {LINE}\n")
    setting = pod.volumes["perf-event-paranoid"]
    setting.parent.mkdir(parents=True)
    setting.write_text("4\n")
    pod.prepare()
    assert setting.read_text() == "2", "the node's setting is lowered"
    for container in pod.spec["containers"]:
        pod.start(container)
    pod.until("the gateway is ready", lambda: query("/-/ready")[0] == 200)
    pod.until("the container's line is on the page", lambda: LINE in query("/api/v1/logs", TOKEN)[1])
    features = json.loads(query("/api/v1/probe", TOKEN)[1])["hello"]["features"]
    for off in (f for f in features if not f["on"]):
        print(f"SKIP helm: in the pod the probe is without {off['name']}: {off['reason']}")
    held = [line.split()[1] for line in pathlib.Path(f"/proc/{pod.alive['probe'].pid}/status").read_text().splitlines() if line.startswith(("CapPrm", "Uid"))]
    assert held == ["62474", f"{1 << 19:016x}"], f"the probe is an ordinary user with SYS_PTRACE alone: {held}"


def extras(pod):
    """The collector under another user, with a journal that only its group may read, a plain file and OTLP."""
    journal, writer = pod.volumes["journal"], os.environ.get("BULKHEAD_JOURNAL_REMOTE")
    journal.mkdir(parents=True)
    wanted = ["from a file", "from a sender"]
    if writer and shutil.which("journalctl"):
        entry = f"__REALTIME_TIMESTAMP={time.time_ns() // 1000}\n__MONOTONIC_TIMESTAMP=1\n_BOOT_ID={'1' * 32}\nMESSAGE=from the journal\n\n"
        libraries = {"LD_LIBRARY_PATH": os.environ.get("BULKHEAD_JOURNAL_REMOTE_LIBS", "")}
        subprocess.run([writer, "-o", journal / "system.journal", "-"], input=entry, text=True, env=libraries, check=True)
        os.chown(journal / "system.journal", 0, 4)
        (journal / "system.journal").chmod(0o640)
        wanted.append("from the journal")
    else:
        print("SKIP helm: the collector's journal: journalctl or BULKHEAD_JOURNAL_REMOTE is missing")
    collector(pod)
    (pod.volumes["azure"] / "agent.log").write_text("from a file\n")
    logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "from a sender"}}]}]}]}
    assert query("/v1/logs", port=4318, body=json.dumps(logs).encode())[0] == 200
    for line in wanted:
        pod.until(f"the line {line} arrives", lambda line=line: line in query("/api/v1/logs", TOKEN)[1])


def inside(folder, programs):
    """In the namespaces: the pod, its scenario, its end."""
    run("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
    run("ip", "link", "set", "lo", "up")
    case = json.loads((folder / "case.json").read_text())
    pod = Pod(folder, case["objects"], case["template"], programs)
    try:
        {"gateway": gateway, "collector": collector, "extras": extras}[case["scenario"]](pod)
        codes = pod.end()
        assert set(codes.values()) == {0}, f"at SIGTERM, they answered {codes}"
    finally:
        pod.end()


def missing(programs):
    """Why nothing can be run here, or nothing."""
    if os.geteuid() != 0:
        return "only root can start pods"
    absent = [str(p) for p in programs.values() if not p.exists()] + [w for w in ("unshare", "setpriv", "ip") if not shutil.which(w)]
    if absent:
        return f"{' and '.join(absent)} is missing"
    refused = subprocess.run(["unshare", "--mount", "--net", "true"], capture_output=True, text=True)
    return refused.stderr.strip()


def complaints(objects, kind, scenario, programs):
    """Runs the pod of the first `kind`; what went wrong, with the end of each container's log."""
    template = next(o for o in objects if o["kind"] == kind)["spec"]["template"]
    for claim in next(o for o in objects if o["kind"] == kind)["spec"].get("volumeClaimTemplates", []):
        template["spec"]["volumes"].append({"name": claim["metadata"]["name"], "claim": {}})
    folder = pathlib.Path(tempfile.mkdtemp(prefix="pod-"))
    folder.chmod(0o755)
    try:
        (folder / "case.json").write_text(json.dumps({"objects": objects, "template": template, "scenario": scenario}))
        words = ["unshare", "--mount", "--net", sys.executable, "-B", __file__, str(folder), *map(str, programs.values())]
        executed = subprocess.run(words, capture_output=True, text=True, timeout=4 * START_WITHIN_S)
        print(executed.stdout, end="")
        if executed.returncode:
            yield executed.stderr.strip().splitlines()[-1]
            yield from (f"{log.stem}: {line}" for log in sorted(folder.glob("*.log")) for line in log.read_text().splitlines()[-12:])
    finally:
        # The mounts were in a namespace that is gone: these are folders only.
        shutil.rmtree(folder)


if __name__ == "__main__":
    inside(pathlib.Path(sys.argv[1]), {"gateway": sys.argv[2], "probe": sys.argv[3]})
