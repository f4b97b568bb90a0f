//! Tests of the `wal` commands on real storage directories, with a stopped, a running and an unreachable gateway.

mod replay;
mod trouble;

use super::*;
use crate::cli::Format;
use crate::status::Status;
use admin::reloads::ReloadHandle;
use admin::wal_service::StoreAdmin;
use admin::{Admin, NodeInfo};
use arc_swap::ArcSwap;
use config::{Auth, FakeEnvironment, Override, Request, load};
use model::drop_rule::DropRule;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::signal::Signal;
use model::wire;
use opentelemetry_proto::tonic::common::v1::{AnyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use peers::cluster::Cluster;
use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::budget::Budget;
use store::intake::{FrameSink, IncomingFrame};
use store::{QuarantineItem, Storage};
use telemetry::Telemetry;
use telemetry::source::Source as IntakeSource;
use tempfile::TempDir;
use tokio::sync::oneshot;
use wal::DestinationId;

const OLD: &str = "send: { loki: { logs: { url: 'http://127.0.0.1:1' }, old: { url: 'http://127.0.0.1:1' } } }\n";
const NEW: &str = "send: { loki: { logs: { url: 'http://127.0.0.1:1' } } }\n";

struct TestGateway {
    dir: TempDir,
    more: String,
}

impl TestGateway {
    fn new() -> TestGateway {
        TestGateway { dir: tempfile::tempdir().unwrap(), more: "http: { listen: '127.0.0.1:9' }\n".to_owned() }
    }

    fn storage(&self) -> PathBuf {
        self.dir.path().join("storage")
    }

    fn loaded(&self, send: &str) -> Loaded {
        let file = self.dir.path().join("gateway.yaml");
        let text = format!("storage: {{ path: '{}', max: 64MiB }}\n{send}{}", self.storage().display(), self.more);
        std::fs::write(&file, text).unwrap();
        let request = Request { files: vec![file], ..Request::default() };
        load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"))
    }

    fn store(&self, send: &str) -> (Storage, Telemetry) {
        let telemetry = Telemetry::new();
        (Storage::open(&self.loaded(send).config, telemetry.clone()).unwrap(), telemetry)
    }

    /// Stores 20 requests of two log lines each, an invalid frame and three quarantined items.
    async fn fill(&self) -> Storage {
        let (storage, _) = self.store(OLD);
        for i in 0..20 {
            append(&storage, request(i).encode_to_vec().into(), 2).await;
        }
        append(&storage, "no protobuf".into(), 1).await;
        let id = DestinationId::new("loki", "logs");
        let item = |seq, reason, format| QuarantineItem::new(&id, Signal::Logs, seq, reason, "too\u{7}long", format);
        let labels = "{app=\"a\"}".to_owned();
        let line = item(3, "line_too_long", "line").with_labels(labels).with_payload("a line".into(), 1);
        let otlp = item(4, "partly_stored", "otlp").with_payload(request(4).encode_to_vec().into(), 2);
        let push = item(5, "partly_stored", "loki").with_payload(push(), 1);
        for item in [line, otlp, push] {
            storage.store.quarantine().store(&item).await.unwrap();
        }
        storage
    }

    async fn filled(&self) {
        let storage = self.fill().await;
        storage.close();
    }

    fn run(&self, send: &str, command: &WalCommand) -> CommandOutput {
        run_command(&self.loaded(send), command)
    }
}

async fn append(storage: &Storage, body: bytes::Bytes, items: u32) {
    let intake_meta = IntakeMetadata { received_at: now_ns(), peer: "127.0.0.1:7".into(), ..IntakeMetadata::default() };
    let kind = FrameKind::OtlpLogs;
    let signal = Signal::Logs;
    let source = IntakeSource::OtlpHttp;
    let frame = IncomingFrame { signal, kind, items, intake_meta, body: vec![body], source, origin: None };
    storage.intake.accept(frame).await.unwrap();
}

fn request(i: u64) -> LogsData {
    let line = |n: u64| LogRecord {
        time_unix_nano: 1_700_000_000_000_000_000 + n,
        body: Some(AnyValue { value: Some(any_value::Value::StringValue(format!("line {n}"))) }),
        trace_id: vec![7; 16],
        ..LogRecord::default()
    };
    let scope = ScopeLogs { log_records: vec![line(2 * i), line(2 * i + 1)], ..ScopeLogs::default() };
    LogsData { resource_logs: vec![ResourceLogs { scope_logs: vec![scope], ..ResourceLogs::default() }] }
}

/// Returns an encoded OTLP request with one span.
fn spans() -> Vec<u8> {
    let mut span = Vec::new();
    wire::put_bytes(&mut span, 1, &[7; 16]);
    [2, 2, 1].into_iter().fold(span, |inner, field| {
        let mut outer = Vec::new();
        wire::put_bytes(&mut outer, field, &inner);
        outer
    })
}

/// Returns a Loki push with one stream, one entry and one metadata pair.
fn push() -> bytes::Bytes {
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let time = [0x08, 0x05, 0x10, 0x07];
    let pair = [field(1, b"k"), field(2, b"v")].concat();
    let entry = [field(1, &time), field(2, b"hello"), field(3, &pair)].concat();
    let stream = [field(1, b"{app=\"a\"}"), field(2, &entry)].concat();
    snap::raw::Encoder::new().compress_vec(&field(1, &stream)).unwrap().into()
}

#[derive(Debug)]
struct CommandOutput {
    exit: Exit,
    out: String,
    err: String,
}

impl CommandOutput {
    fn json(&self) -> Value {
        assert_eq!(self.err, "");
        serde_json::from_str(&self.out).unwrap()
    }
    fn lines(&self) -> Vec<Value> {
        self.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn run_command(loaded: &Loaded, command: &WalCommand) -> CommandOutput {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let exit = run_with_output(loaded, command, &mut out, &mut err);
    CommandOutput { exit, out: String::from_utf8(out).unwrap(), err: String::from_utf8(err).unwrap() }
}

fn stats(format: Format) -> WalCommand {
    WalCommand::Stats { format }
}

fn verify(format: Format) -> WalCommand {
    WalCommand::Verify { format }
}

fn export() -> WalCommand {
    WalCommand::Export { signal: None, output: None }
}

fn forget_command(destination: &str) -> WalCommand {
    WalCommand::Forget { destination: destination.to_owned(), all_nodes: false }
}

fn list() -> WalCommand {
    WalCommand::Quarantine(QuarantineCommand::List { format: Format::Json, all_nodes: false })
}

fn show(id: u64) -> WalCommand {
    WalCommand::Quarantine(QuarantineCommand::Show { id })
}

fn export_quarantine() -> WalCommand {
    WalCommand::Quarantine(QuarantineCommand::Export { output: None })
}

fn files(path: &Path, all: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for entry in std::fs::read_dir(path).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, all);
        } else {
            all.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
}

fn destination<'a>(stats: &'a Value, log: &str, name: &str) -> &'a Value {
    let logs = stats["logs"].as_array().unwrap();
    let log = logs.iter().find(|l| l["name"] == log).unwrap();
    log["destinations"].as_array().unwrap().iter().find(|d| d["destination"] == name).unwrap_or(&Value::Null)
}

#[tokio::test(flavor = "multi_thread")]
async fn inspecting_a_stopped_gateway_does_not_change_its_files() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    let mut before = BTreeMap::new();
    files(&fixture.storage(), &mut before);
    tokio::task::block_in_place(|| {
        let value = fixture.run(NEW, &stats(Format::Json)).json();
        let kept = destination(&value, "logs", "loki/logs");
        let gone = destination(&value, "logs", "loki/old");
        assert_eq!((&kept["waiting"]["records"], &kept["configured"]), (&41.into(), &true.into()));
        assert_eq!((&gone["waiting"]["records"], &gone["configured"]), (&41.into(), &false.into()));
        let text = fixture.run(NEW, &stats(Format::Text)).out;
        assert!(text.contains("not in use") && text.contains("loki/old"), "{text}");
        let checked = fixture.run(NEW, &verify(Format::Json));
        assert_eq!((checked.exit, &checked.json()["ok"]), (Exit::Success, &true.into()));
        let text = fixture.run(NEW, &verify(Format::Text)).out;
        assert!(text.contains("  ok\n") && !text.contains("DAMAGED"), "{text}");
        assert_eq!(fixture.run(NEW, &export()).lines().len(), 21);
        assert_eq!(fixture.run(NEW, &list()).json()["total"], 3);
        assert_eq!(fixture.run(NEW, &export_quarantine()).lines().len(), 3);
    });
    let mut after = BTreeMap::new();
    files(&fixture.storage(), &mut after);
    assert!(before == after, "an inspection writes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_records_that_were_sent() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    tokio::task::block_in_place(|| {
        let file = fixture.dir.path().join("out.jsonl");
        let command = WalCommand::Export { signal: Some("logs".to_owned()), output: Some(file.clone()) };
        let outcome = fixture.run(NEW, &command);
        assert_eq!((outcome.exit, outcome.out.as_str(), outcome.err.as_str()), (Exit::Success, "", ""));
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let text = std::fs::read_to_string(&file).unwrap();
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        for (i, line) in lines[..20].iter().enumerate() {
            let back: LogsData = serde_json::from_value(line["payload"]["value"].clone()).unwrap();
            assert_eq!(back, request(i as u64));
            assert_eq!(
                (&line["seq"], &line["items"], &line["kind"]),
                (&(i + 1).into(), &2.into(), &"otlp_logs".into())
            );
            assert_eq!((&line["signal"], &line["sidecar"]["peer"]), (&"logs".into(), &"127.0.0.1:7".into()));
            assert_eq!(line["appended_at"], line["sidecar"]["received_at"]);
        }
        assert_eq!(lines[20]["payload"], json!({"encoding": "base64", "value": "bm8gcHJvdG9idWY="}));
        assert!(lines[20]["problem"].as_str().unwrap().contains("invalid OTLP logs request"), "{}", lines[20]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_an_export_join_without_gap_or_repeat() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    let view = Inspection::open(&fixture.storage()).unwrap().log("logs").unwrap();
    let mut from = 0;
    let mut seqs = Vec::new();
    let mut pages = 0;
    loop {
        let page = log_json::export_page(log_json::export(&view, from, &|frame| Ok(frame.clone()), None), 300);
        seqs.extend(page.frames.iter().map(|frame| frame.seq));
        pages += 1;
        let Some(next) = page.next else { break };
        from = next;
    }
    assert_eq!(seqs, (1..=21).collect::<Vec<_>>());
    assert!(pages > 5, "{pages}");
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantined_items_are_listed_newest_first_and_can_be_shown() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    tokio::task::block_in_place(|| {
        let value = fixture.run(NEW, &list()).json();
        let items = value["items"].as_array().unwrap();
        let seqs: Vec<&Value> = items.iter().map(|item| &item["seq"]).collect();
        assert_eq!((seqs, &value["records"]), (vec![&json!(5), &json!(4), &json!(3)], &json!(4)));
        let id = |i: usize| items[i]["id"].as_u64().unwrap();
        let text = fixture.run(NEW, &show(id(2))).out;
        assert!(text.contains("line_too_long") && text.contains("a line") && text.contains("too long"), "{text}");
        let text = fixture.run(NEW, &show(id(0))).out;
        for part in ["hello", "5000000007", "\"k\": \"v\"", "app="] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let missing = fixture.run(NEW, &show(99));
        assert_eq!(missing.exit, Exit::Failed);
        assert!(missing.err.contains("99"), "{}", missing.err);
        let lines = fixture.run(NEW, &export_quarantine()).lines();
        let back: LogsData = serde_json::from_value(lines[1]["payload"]["value"].clone()).unwrap();
        assert_eq!((back, &lines[0]["payload"]["value"]), (request(4), &"a line".into()));
        let text = fixture
            .run(NEW, &WalCommand::Quarantine(QuarantineCommand::List { format: Format::Text, all_nodes: false }))
            .out;
        assert!(text.contains("3 items, 4 records") && !text.contains('\u{7}'), "{text}");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_and_export_report_damage_and_exit_with_one() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    tokio::task::block_in_place(|| {
        let logs = fixture.storage().join("logs");
        let names = std::fs::read_dir(&logs).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
        let name = names.filter(|n| n.ends_with(".seg")).max().unwrap();
        let bytes = std::fs::read(logs.join(&name)).unwrap();
        let at = bytes.windows(7).position(|w| w == b"line 20").unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(logs.join(&name)).unwrap();
        file.write_all_at(b"rot", at as u64).unwrap();
        let checked = fixture.run(NEW, &verify(Format::Json));
        assert_eq!((checked.exit, &checked.json()["ok"]), (Exit::Failed, &false.into()));
        let log = &checked.json()["logs"][0];
        assert_eq!((&log["name"], &log["lost_records"]), (&"logs".into(), &2.into()));
        let hole = &log["stretches"][0];
        assert_eq!(hole["file"], format!("logs/{name}"));
        let range = hole["from"].as_u64().unwrap()..hole["to"].as_u64().unwrap();
        assert!(range.contains(&(at as u64)), "{hole}");
        let text = fixture.run(NEW, &verify(Format::Text)).out;
        assert!(text.contains("DAMAGED") && text.contains(&format!("logs/{name}: bytes")), "{text}");
        let outcome = fixture.run(NEW, &export());
        assert_eq!((outcome.exit, outcome.lines().len()), (Exit::Failed, 20));
        assert!(outcome.err.contains(&name) && outcome.err.contains("is incomplete"), "{}", outcome.err);
        let mut unread = BufWriter::with_capacity(1 << 20, closed_pipe());
        assert_eq!(run_with_output(&fixture.loaded(NEW), &export(), &mut unread, &mut io::sink()), Exit::Failed);
    });
}

fn closed_pipe() -> io::PipeWriter {
    io::pipe().unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_stdout_ends_an_export_quietly_but_an_unwritable_file_is_an_error() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    tokio::task::block_in_place(|| {
        let mut err = Vec::new();
        let exit = run_with_output(&fixture.loaded(NEW), &export(), &mut closed_pipe(), &mut err);
        assert_eq!((exit, err.len()), (Exit::Success, 0));

        let outcome = fixture.run(NEW, &WalCommand::Export { signal: None, output: Some("/dev/full".into()) });
        assert_eq!(outcome.exit, Exit::Failed);
        assert!(outcome.err.contains("cannot write /dev/full"), "{}", outcome.err);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_lock_holder_is_reported_with_its_pid() {
    let fixture = TestGateway::new();
    let storage = fixture.fill().await;
    tokio::task::block_in_place(|| {
        for command in [stats(Format::Text), verify(Format::Text), export(), forget_command("loki/old"), list()] {
            let outcome = fixture.run(NEW, &command);
            assert_eq!((outcome.exit, outcome.out.as_str()), (Exit::Unavailable, ""), "{command:?}");
            assert!(outcome.err.contains(&format!("process {}", std::process::id())), "{}", outcome.err);
            assert!(outcome.err.contains("127.0.0.1:9"), "{}", outcome.err);
        }
    });
    storage.close();
    drop(storage);
    std::fs::remove_dir_all(fixture.storage()).unwrap();
    let outcome = tokio::task::block_in_place(|| fixture.run(NEW, &stats(Format::Text)));
    assert_eq!(outcome.exit, Exit::Storage);
    assert!(outcome.err.contains("does not exist") && !fixture.storage().exists(), "{}", outcome.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_forget_persists_and_rejects_configured_destinations() {
    let fixture = TestGateway::new();
    fixture.filled().await;
    tokio::task::block_in_place(|| {
        let outcome = fixture.run(OLD, &forget_command("loki/old"));
        assert_eq!(outcome.exit, Exit::Failed);
        assert!(outcome.err.contains("still in the configuration"), "{}", outcome.err);
        let outcome = fixture.run(NEW, &forget_command("loki/none"));
        assert!(outcome.exit == Exit::Failed && outcome.err.contains("loki/logs, loki/old"), "{}", outcome.err);
        let outcome = fixture.run(NEW, &forget_command("operator/keep"));
        assert!(outcome.exit == Exit::Failed && outcome.err.contains("still in the configuration"), "{}", outcome.err);
        let place = ("storage.path", fixture.storage().display().to_string());
        let overrides = vec![Override {
            layer: config::Layer::Flag,
            name: "--storage".to_owned(),
            value: config::OverrideValue::At(place.0, place.1),
        }];
        let unconfigured = load(&Request { overrides, ..Request::default() }, &FakeEnvironment::default()).unwrap();
        let outcome = run_command(&unconfigured, &forget_command("loki/old"));
        assert!(outcome.exit == Exit::Usage && outcome.err.contains("-c"), "{}", outcome.err);

        let outcome = fixture.run(NEW, &forget_command("loki/old"));
        assert_eq!((outcome.exit, outcome.err.as_str()), (Exit::Success, ""));
        assert!(outcome.out.contains("removed loki/old from the logs WAL and dropped 41 records"), "{}", outcome.out);
        let value = fixture.run(NEW, &stats(Format::Json)).json();
        assert_eq!(destination(&value, "logs", "loki/old"), &Value::Null);
        assert_eq!(destination(&value, "logs", "loki/logs")["waiting"]["records"], 41);
    });
    let (storage, _) = fixture.store(NEW);
    let names: Vec<String> =
        storage.store.logs().flat_map(|l| l.log.stats().destinations).map(|d| d.id.to_string()).collect();
    assert_eq!(names, ["loki/logs"]);
    storage.close();
}

/// Starts a gateway's admin server on a free port, and writes that port into the configuration.
async fn serving(fixture: &mut TestGateway, http: &str, send: &str) -> (Storage, Telemetry, oneshot::Sender<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    fixture.more = format!("http: {{ listen: '{}'{http} }}\n", listener.local_addr().unwrap());
    let (storage, telemetry) = fixture.store(send);
    let loaded = fixture.loaded(send);
    let config = Arc::new(loaded.config.clone());
    let tls = config.http.tls.as_ref().map(|files| net::tls::Server::load(files, &[net::tls::ALPN_HTTP1]).unwrap());
    let cluster = Cluster::alone("n1", config.http.listen);
    let orphans = peers::leave::OrphanedLogs::open(&config.storage.path, std::time::Duration::MAX);
    let admin = Admin::new(admin::AdminContext {
        pods: Default::default(),
        telemetry: telemetry.clone(),
        status: Arc::new(Status::new(
            &config,
            storage.store.clone(),
            Budget::new(1 << 20),
            Default::default(),
            cluster.clone(),
            orphans.clone(),
        )),
        view: None,
        searcher: Default::default(),
        probe: None,
        targets: Default::default(),
        cluster,
        queries: Default::default(),
        orphans,
        wal: Arc::new(StoreAdmin::new(storage.clone(), Arc::new(ArcSwap::new(config.clone())), telemetry.clone())),
        node: NodeInfo::default(),
        reloads: ReloadHandle::new(Default::default()).0,
        http: config.http.clone(),
        token: Arc::new(admin::GeneratedToken::open(&config.storage.path).unwrap()),
        leave: Default::default(),
    });
    let (open, closing) = oneshot::channel::<()>();
    tokio::spawn(admin.serve(listener, tls, async {
        let _ = closing.await;
    }));
    (storage, telemetry, open)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_gateway_gives_the_same_results_as_its_directory() {
    let mut fixture = TestGateway::new();
    fixture.filled().await;
    let (offline_export, kept) = tokio::task::block_in_place(|| {
        (fixture.run(NEW, &export()).lines(), fixture.run(NEW, &export_quarantine()).lines())
    });
    let (storage, telemetry, _open) = serving(&mut fixture, "", NEW).await;
    tokio::task::block_in_place(|| {
        let value = fixture.run(NEW, &stats(Format::Json)).json();
        assert_eq!(value["pid"], std::process::id());
        assert_eq!(destination(&value, "logs", "loki/old")["configured"], false);
        assert_eq!(destination(&value, "logs", "loki/old")["waiting"]["records"], 41);
        let text = fixture.run(NEW, &stats(Format::Text)).out;
        assert!(text.contains("read through its API"), "{text}");
        assert_eq!(fixture.run(NEW, &verify(Format::Text)).exit, Exit::Success);
        assert_eq!(fixture.run(NEW, &export()).lines(), offline_export);
        assert_eq!(fixture.run(NEW, &export_quarantine()).lines(), kept);
        let listed = fixture.run(NEW, &list()).json();
        assert_eq!(listed["total"], 3);
        let shown = fixture.run(NEW, &show(listed["items"][2]["id"].as_u64().unwrap()));
        assert!(shown.out.contains("a line"), "{shown:?}");
        let missing = fixture.run(NEW, &show(99));
        assert_eq!((missing.exit, missing.err.contains("99")), (Exit::Failed, true));

        for (name, message) in [("loki/logs", "still in the configuration"), ("loki/no/ne", "not registered")] {
            let outcome = fixture.run(NEW, &forget_command(name));
            assert!(outcome.exit == Exit::Failed && outcome.err.contains(message), "{outcome:?}");
        }
        let outcome = fixture.run(NEW, &forget_command("loki/old"));
        assert!(outcome.exit == Exit::Success && outcome.out.contains("41 records"), "{outcome:?}");
        assert_eq!(destination(&fixture.run(NEW, &stats(Format::Json)).json(), "logs", "loki/old"), &Value::Null);
    });
    let dropped = telemetry.dropped_by_rule(Signal::Logs, &Default::default());
    assert_eq!(dropped.get(DropRule::Forget.name()), Some(&41));
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_with_another_directory_is_not_mistaken_for_the_lock_holder() {
    let mut holder = TestGateway::new();
    let mut other = TestGateway::new();
    let held = holder.fill().await;
    let (storage, _, _open) = serving(&mut other, ", auth: none", NEW).await;
    holder.more = other.more.clone();
    // One process acts as both gateways, so write a different PID into the first lock file.
    std::fs::write(holder.storage().join("lock"), "1\n").unwrap();
    let outcome = tokio::task::block_in_place(|| holder.run(NEW, &forget_command("loki/old")));
    assert_eq!(outcome.exit, Exit::Unavailable);
    assert!(outcome.err.contains("locked by process 1:") && outcome.err.contains("instead"), "{}", outcome.err);
    let outcome = tokio::task::block_in_place(|| other.run(NEW, &stats(Format::Text)));
    assert_eq!(outcome.exit, Exit::Success, "auth: none needs no token");
    held.close();
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn over_https_only_the_configured_certificate_is_trusted() {
    let mut fixture = TestGateway::new();
    let pem = |name: &str| fixture.dir.path().join(name);
    for name in ["a", "b"] {
        let generated = rcgen::generate_simple_self_signed(vec!["elsewhere.example".to_owned()]).unwrap();
        std::fs::write(pem(&format!("{name}.crt")), generated.cert.pem()).unwrap();
        std::fs::write(pem(&format!("{name}.key")), generated.signing_key.serialize_pem()).unwrap();
    }
    let cert = pem("a.crt");
    let key = pem("a.key");
    let tls = format!(", tls: {{ cert_file: '{}', key_file: '{}' }}", cert.display(), key.display());
    let (storage, _, _open) = serving(&mut fixture, &tls, NEW).await;
    let outcome = tokio::task::block_in_place(|| fixture.run(NEW, &stats(Format::Text)));
    assert_eq!((outcome.exit, outcome.err.as_str()), (Exit::Success, ""));
    std::fs::copy(fixture.dir.path().join("b.crt"), &cert).unwrap();
    let outcome = tokio::task::block_in_place(|| fixture.run(NEW, &stats(Format::Text)));
    assert_eq!(outcome.exit, Exit::Unavailable);
    assert!(outcome.err.contains("certificate differs"), "{}", outcome.err);
    let mut mutual = fixture.loaded(NEW);
    mutual.config.http.auth = Auth::Mtls;
    let outcome = tokio::task::block_in_place(|| run_command(&mutual, &stats(Format::Text)));
    assert!(outcome.exit == Exit::Unavailable && outcome.err.contains("client certificate"), "{}", outcome.err);
    storage.close();
}
