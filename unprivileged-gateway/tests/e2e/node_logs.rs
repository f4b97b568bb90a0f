//! Tests what a backend gets from containers on a plain host, from several journal sources and from Kubernetes events.

use crate::log_files::setups;
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::probe::{UID, missing};
use e2e::{binary, eventually, http, skip};
use loadgen::kube::{Api, Options};
use loadgen::sink::Sink;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "hunter2";

fn now_ns() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("read the clock").as_nanos() as u64
}

pub(crate) fn now_text() -> String {
    let printed = Command::new("date").args(["-u", "+%Y-%m-%dT%H:%M:%S.%NZ"]).output().expect("run date");
    String::from_utf8_lossy(&printed.stdout).trim().to_owned()
}

/// Waits for `count` records, and returns them sorted as their labels without quotes, followed by their line.
fn received(sink: &Sink, count: usize) -> Vec<String> {
    let records = eventually("every record", TIMEOUT, || Some(sink.recent()).filter(|all| all.len() >= count));
    let text = |value: &Value| value.as_str().expect("the value is text").to_owned();
    let shown = |record: &Value| format!("{} {}", text(&record["labels"]).replace('"', ""), text(&record["line"]));
    let mut all: Vec<String> = records.iter().map(shown).collect();
    all.sort();
    all
}

/// Appends to a file that only root can read, like the files of the runtimes.
fn append(root: &Path, name: &str, text: &str) {
    let path = root.join(name);
    fs::create_dir_all(path.parent().expect("the file has a directory")).expect("create the directory");
    fs::set_permissions(root, Permissions::from_mode(0o700)).expect("set the permissions");
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(path).expect("open the file");
    file.write_all(text.as_bytes()).expect("write the file");
}

/// Returns the reason why a probe cannot run with mounts of its own on this machine, if there is one.
fn missing_for_mounts() -> Option<String> {
    let can_mount = Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success());
    if can_mount { missing() } else { Some("CAP_SYS_ADMIN is required for mounts".to_owned()) }
}

/// The scenario `late-containers` of vm-tests covers the systemd units, in which the probe is never root.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_probe_that_starts_as_root_reads_every_kind_of_root_when_it_appears() {
    if let Some(why) = missing_for_mounts() {
        return skip("roots of logs that appear late", &why);
    }
    let sink = sink().await;
    let (setup, probe) = setups(&sink, "{ pods: {}, docker: {}, files: { app: {} } }");
    let var_log = probe.dir.join("log");
    fs::create_dir(&var_log).expect("create the directory");
    // The probe creates the directory of its socket for the user that it becomes.
    fs::remove_dir(probe.dir.join("run")).expect("remove the directory");

    block_in_place(|| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /var/log && exec "$@""#]).arg(&var_log);
        command.arg(probe.program()).args(["--no-cpu", "--peer-uid", "0", "--state", "/var/log/state"]);
        command.args(["--containers", "/var/log/containers", "--files", "app=/var/log/app/*.log"]);
        command.arg("--socket").arg(probe.socket());
        let running = e2e::Process::spawn_logged(&mut command, &probe.log());
        let _gateway = setup.start();
        let log = || fs::read_to_string(probe.log()).unwrap_or_default();
        eventually("the probe is ready", TIMEOUT, || log().contains("ready: privileges dropped"));

        let time = now_text();
        let line_of_pod = format!("{time} stdout F pod\n");
        for (dir, text) in [("pods/shop_web-1_1234/app", line_of_pod.as_str()), ("app", "file\n")] {
            fs::create_dir_all(var_log.join(dir)).expect("create the directory");
            fs::write(var_log.join(dir).join("0.log"), text).expect("write the file");
        }
        let line = json!({ "log": "container\n", "stream": "stdout", "time": time });
        append(&var_log.join("containers"), &format!("{0}/{0}-json.log", "a".repeat(64)), &format!("{line}\n"));

        let records = received(&sink, 3);
        let mut lines: Vec<&str> = records.iter().filter_map(|record| record.rsplit(' ').next()).collect();
        lines.sort_unstable();
        assert_eq!(lines, ["container", "file", "pod"]);

        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", running.child.id()));
        let children = children.expect("list the probe's children");
        assert_eq!(children.split_whitespace().count(), 1, "only the parser sandbox should remain");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_that_only_root_can_read_arrive_with_their_labels_and_without_their_environment() {
    if let Some(why) = missing_for_mounts() {
        return skip("containers of Docker and Podman", &why);
    }
    let sink = sink().await;
    let drop = "{ source_labels: [ __meta_docker_container_name ], regex: /noisy, action: drop }";
    let logs = format!("{{ docker: {{ labels: {{ hostname: box1 }}, relabel: [ {drop} ] }} }}");
    let (setup, probe) = setups(&sink, &logs);
    let docker = probe.dir.join("containers");
    let podman = probe.dir.join("overlay-containers");
    let [web, noisy, unnamed, db] = ["a", "b", "c", "d"].map(|digit| digit.repeat(64));
    let time = now_text();
    let describe = |id: &str, name: &str| {
        let labels = json!({ "com.docker.compose.service": "web", "token": SECRET });
        let config = json!({ "Name": name, "Config": { "Env": [SECRET], "Image": "shop:1", "Labels": labels } });
        let _ = fs::remove_file(docker.join(id).join("config.v2.json"));
        append(&docker, &format!("{id}/config.v2.json"), &config.to_string());
    };
    let write = |id: &str, text: &str| {
        let line = format!("{{\"log\":{},\"stream\":\"stderr\",\"time\":\"{time}\"}}\n", json!(text));
        append(&docker, &format!("{id}/{id}-json.log"), &line);
    };
    describe(&noisy, "/noisy");
    write(&noisy, "dropped\n");
    write(&unnamed, "no details\n");
    let store = json!([{ "id": db, "names": ["db"], "metadata": r#"{"image-name":"pg:17"}"# }]);
    append(&podman, "containers.json", &store.to_string());
    append(&podman, &format!("{db}/userdata/ctr.log"), &format!("{time} stdout F ready\n"));

    block_in_place(|| {
        // The mounts and /run are private to this test.
        let script = r#"mount -t tmpfs run /run && "$0" prepare --user "$1" --containers "$2" --containers "$3" &&
            uid=$1 && shift 3 && exec setpriv --reuid "$uid" --regid "$uid" --groups 0 "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(binary("probe")).arg(UID.to_string());
        command.args([&docker, &podman, &probe.program()]).args(["--no-cpu", "--peer-uid", "0"]);
        command.arg("--socket").arg(probe.socket()).arg("--state").arg(probe.dir.join("state"));
        command.arg("--containers").arg(&docker).arg("--containers").arg(&podman);
        let _running = (e2e::Process::spawn_logged(&mut command, &probe.log()), setup.start());
        received(&sink, 2);
        describe(&web, "/web-1");
        write(&web, "two ");
        write(&web, "pieces\n");
        received(&sink, 3);
        describe(&web, "/web-2");
        write(&web, "renamed\n");
        let shop = "hostname=box1, image=shop:1, job=docker, stream=stderr";
        let expected = [
            format!("{{compose_service=web, container=web-1, {shop}}} two pieces"),
            format!("{{compose_service=web, container=web-2, {shop}}} renamed"),
            "{container=cccccccccccc, hostname=box1, job=docker, stream=stderr} no details".to_owned(),
            "{container=db, hostname=box1, image=pg:17, job=docker, stream=stdout} ready".to_owned(),
        ];
        assert_eq!(received(&sink, 4), expected);
        let dropped = setup.metric("bulkhead_process_dropped_records_total", r#"rule="logs.docker.relabel""#);
        assert_eq!(dropped, Some(1.0));
        let accepted = || setup.metric("bulkhead_accepted_records_total", r#"source="docker""#);
        eventually("all records are counted", TIMEOUT, || accepted() == Some(5.0));
        let logs = [probe.log(), setup.stderr_path()].map(|path| fs::read_to_string(path).expect("read the file"));
        let delivered = json!(sink.recent()).to_string();
        assert!(delivered.contains(&web), "the container's ID should be metadata: {delivered}");
        assert!(!(logs.concat() + &delivered).contains(SECRET));
    });
}

/// Writes a journal with these units, priorities and messages. Returns `None` if the program that writes it
/// is missing, or `journalctl`, with which the gateway reads it.
pub(crate) fn write_journal(dir: &Path, entries: &[(&str, u8, &str)]) -> Option<()> {
    Command::new("journalctl").arg("--version").output().ok()?;
    let entry = |(unit, priority, message): &(&str, u8, &str)| {
        format!(
            "__REALTIME_TIMESTAMP={}\n__MONOTONIC_TIMESTAMP=1\n_BOOT_ID={}\nMESSAGE={message}\nPRIORITY={priority}\n\
             _SYSTEMD_UNIT={unit}\nSYSLOG_IDENTIFIER=sshd\n\n",
            now_ns() / 1_000,
            "1".repeat(32)
        )
    };
    append(dir, "export", &entries.iter().map(entry).collect::<String>());

    let remote = std::env::var_os("BULKHEAD_JOURNAL_REMOTE").unwrap_or("/lib/systemd/systemd-journal-remote".into());
    let mut writer = Command::new(remote);
    writer.envs(std::env::var_os("BULKHEAD_JOURNAL_REMOTE_LIBS").map(|path| ("LD_LIBRARY_PATH", path)));
    writer.arg("--output").args([dir.join("a.journal"), dir.join("export")]).output().ok().map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_journal_source_has_its_own_filter_labels_and_parser() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let dir = setup.scratch.path().join("journal");
    let entries = [("ssh.service", 6, "msg=a"), ("session-1.scope", 6, "b"), ("backup.service", 3, "msg=c")];
    if write_journal(&dir, &entries).is_none() {
        return skip(
            "journal sources",
            "systemd-journal-remote or journalctl is missing; install them, or set BULKHEAD_JOURNAL_REMOTE",
        );
    }
    setup.extra = format!(
        "logs:\n  journal:\n    directory: {0}\n    labels: {{ job: host }}\n    \
         field_labels: {{ program: SYSLOG_IDENTIFIER }}\n    \
         relabel: [ {{ source_labels: [ __journal__systemd_unit ], regex: 'session-.*', action: drop }} ]\n  \
         journals: {{ errors: {{ directory: {0}, min_priority: err, parse: {{ format: logfmt, line: msg }} }} }}\n",
        dir.display()
    );
    block_in_place(|| {
        let _gateway = setup.start();
        let expected = [
            "{job=host, level=error, program=sshd, unit=backup.service} msg=c",
            "{job=host, level=info, program=sshd, unit=ssh.service} msg=a",
            "{job=systemd-journal, level=error, unit=backup.service} c",
        ];
        assert_eq!(received(&sink, 3), expected);
    });
}

/// Returns the resource version up to which the Lease shows the events as read.
fn saved_position(api: &Api) -> Option<u64> {
    let lease = http::get(api.address(), "/apis/coordination.k8s.io/v1/namespaces/own/leases/e").ok()?;
    let lease: Value = serde_json::from_str(&lease.text()).ok()?;
    let positions = lease["metadata"]["annotations"]["bulkhead/event-positions"].as_str()?;
    serde_json::from_str::<Value>(positions).ok()?["*"].as_u64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_arrive_once_although_their_reader_is_killed_and_replaced() {
    let sink = sink().await;
    let api = Api::start(Options::default()).await.expect("start the test server");
    let member = |name: &str| {
        let extra = format!("kubernetes: {{ api: \"{}\" }}\nlogs: {{ events: {{ lease: own/e }} }}\n", api.url());
        Setup { name: name.into(), extra, ..Setup::default() }.loki("logs", sink.loki, "")
    };
    let first = member("first");
    let second = member("second");
    let time = now_text();
    let mut expected = BTreeSet::new();
    let mut emit = || {
        let count = expected.len() + 1;
        let event = json!({ "apiVersion": "v1", "kind": "Event", "metadata": { "namespace": "shop", "name": "e" },
                            "lastTimestamp": time, "count": count, "message": "no node" });
        let version = api.apply(event).expect("apply the event");
        let line = format!("eventRV={version} count={count} msg=\"no node\"");
        expected.insert(format!("{{job=kubernetes-events, namespace=shop}} {line}"));
        // A killed gateway may repeat its last push, so the counters show what was stored.
        let has_arrived = || received(&sink, count).iter().any(|record| record.ends_with(&line));
        eventually("the event arrives", TIMEOUT, has_arrived);
        assert_eq!(BTreeSet::from_iter(received(&sink, count)), expected);
        version
    };
    let stored = |member: &Setup| {
        let accepted = || member.metric("bulkhead_accepted_records_total", r#"source="events""#);
        eventually("an event is counted", TIMEOUT, || accepted().filter(|count| *count > 0.0))
    };
    block_in_place(|| {
        let reader = first.start();
        let version = emit();
        // A list ends at the server's newest version, which is that of the Lease if it was created after the event.
        eventually("the position is saved", TIMEOUT, || saved_position(&api) >= Some(version));
        // The Lease now misses the second event, so only the WAL shows that it is stored.
        let leases = Some("leases".to_owned());
        api.fault(loadgen::sink::fault::Fault { listener: leases, status: Some(503), ..Default::default() });
        emit();
        reader.kill();
        api.fault(Default::default());
        let mut reader = first.start();
        let _other = second.start();
        emit();
        assert_eq!(stored(&first), 1.0);
        reader.signal(Signal::SIGTERM);
        reader.wait_exit(TIMEOUT);
        emit();
        assert_eq!(stored(&second), 1.0);
    });
}
