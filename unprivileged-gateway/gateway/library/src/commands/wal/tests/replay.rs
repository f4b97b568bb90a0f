//! Tests of replay and purge, with every format of quarantined item and with backends that reject them at first.

use super::*;
use deliver::replay::retained::{self, TimeRange};
use loadgen::sink::fault::Fault;
use loadgen::sink::series::identity;
use loadgen::sink::{self, Sink};
use model::drop_rule::DropRule;
use std::io::Write as _;

fn replay(destination: Option<&str>, id: Option<u64>) -> WalCommand {
    WalCommand::Quarantine(QuarantineCommand::Replay {
        destination: destination.map(str::to_owned),
        id,
        all_nodes: false,
    })
}

/// Returns a `WriteRequest` with one series and one sample.
fn series() -> Vec<u8> {
    let label = |name: &str, value: &str| {
        let mut label = Vec::new();
        wire::put_bytes(&mut label, 1, name.as_bytes());
        wire::put_bytes(&mut label, 2, value.as_bytes());
        label
    };
    let mut series = Vec::new();
    let mut request = Vec::new();
    wire::put_bytes(&mut series, 1, &label("__name__", "up"));
    wire::put_bytes(&mut series, 2, &[0x09, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f, 0x10, 0x07]);
    wire::put_bytes(&mut request, 1, &series);
    request
}

/// Returns a pprof profile with a period and no samples.
fn profile() -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&[0x60, 1]).unwrap();
    gzip.finish().unwrap()
}

fn quarantine_item(to: &str, signal: Signal, format: &str, labels: &str, bytes: Vec<u8>) -> QuarantineItem {
    let (kind, name) = to.split_once('/').unwrap();
    let id = DestinationId::new(kind, name);
    QuarantineItem::new(&id, signal, 1, "refused", "no", format)
        .with_labels(labels.to_owned())
        .with_payload(bytes.into(), 1)
}

async fn backends() -> (Sink, String) {
    let any = Some(([127, 0, 0, 1], 0).into());
    let options = sink::Options {
        settings: loadgen::sink::settings::Settings::accept_all(),
        loki: any,
        otlp_http: any,
        pyroscope: any,
        remote_write: any,
        keep: 100,
        ..Default::default()
    };
    let sink = Sink::start(options).await.unwrap();
    let at = |listener: Option<std::net::SocketAddr>| format!("http://{}", listener.unwrap());
    let send = format!(
        "send:\n  loki: {{ logs: {{ url: '{}/loki/api/v1/push' }} }}\n  otlp: {{ tempo: {{ endpoint: '{}', protocol: \
         http, signals: [ traces ] }} }}\n  pyroscope: {{ p: {{ url: '{}' }} }}\n  remote_write: {{ prom: {{ url: \
         '{}/api/v1/write' }} }}\n",
        at(sink.loki),
        at(sink.otlp_http),
        at(sink.pyroscope),
        at(sink.remote_write),
    );
    (sink, send)
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_delivers_items_that_are_now_accepted_and_keeps_the_rest() {
    let (sink, send) = backends().await;
    let mut fixture = TestGateway::new();
    let (storage, _, _open) = serving(&mut fixture, "", &send).await;
    let raw_frame =
        [&envelope::header(FrameKind::OtlpLogs, &IntakeMetadata::default()), &request(2).encode_to_vec()[..]].concat();
    let labels = "{__name__=\"process_cpu\", service_name=\"a \\\"b\\\"\"}";
    let items = [
        quarantine_item("loki/logs", Signal::Logs, "loki", "{app=\"a\"}", push().to_vec()),
        quarantine_item("loki/logs", Signal::Logs, "otlp", "{app=\"pod\"}", request(1).encode_to_vec()),
        quarantine_item("loki/gone", Signal::Logs, "loki", "{app=\"a\"}", push().to_vec()),
        quarantine_item("loki/logs", Signal::Logs, "frame", "", raw_frame),
        quarantine_item("otlp/tempo", Signal::Traces, "otlp", "", spans()),
        quarantine_item("remote_write/prom", Signal::Metrics, "series", "{__name__=\"up\"}", series()),
        quarantine_item("pyroscope/p", Signal::Profiles, "pprof", labels, profile()),
    ];
    for item in &items {
        storage.store.quarantine().store(item).await.unwrap();
    }
    let total = |fixture: &TestGateway| fixture.run(&send, &list()).json()["total"].as_u64().unwrap();

    sink.fault(Fault { status: Some(400), ..Fault::default() });
    let outcome = tokio::task::block_in_place(|| fixture.run(&send, &replay(None, None)));
    assert_eq!((outcome.exit, outcome.err.as_str()), (Exit::Failed, ""), "{outcome:?}");
    assert!(
        outcome.out.contains("loki/logs: 3 rejected again, 0 not tried; still in quarantine: HTTP 400"),
        "{}",
        outcome.out
    );
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let outcome = tokio::task::block_in_place(|| fixture.run(&send, &replay(Some("loki/logs"), None)));
    assert!(
        outcome.out.contains("loki/logs: 0 rejected again, 3 not tried; still in quarantine: HTTP 503"),
        "{}",
        outcome.out
    );
    assert_eq!(tokio::task::block_in_place(|| total(&fixture)), 7);

    sink.fault(Fault::default());
    tokio::task::block_in_place(|| {
        let second = fixture.run(&send, &list()).json()["items"][5]["id"].as_u64();
        let outcome = fixture.run(&send, &replay(None, second));
        assert_eq!((outcome.exit, outcome.out.as_str()), (Exit::Success, "loki/logs: sent 1 item (1 record)\n"));
        assert_eq!(total(&fixture), 6);
        assert_eq!(
            fixture.run(&send, &replay(None, second)).out,
            "no quarantined record matches\n",
            "the item is marked as delivered"
        );
        let outcome = fixture.run(&send, &replay(None, None));
        assert_eq!(outcome.exit, Exit::Failed);
        assert!(
            outcome.out.contains("loki/gone: 0 rejected again, 1 not tried")
                && outcome.out.contains("not in the configuration"),
            "{}",
            outcome.out
        );
        assert_eq!(total(&fixture), 1);
        let left = fixture.run(&send, &export_quarantine()).lines();
        assert_eq!((left.len(), &left[0]["destination"]), (1, &"loki/gone".into()));
    });

    let lines = sink.recent();
    let seen = |line: &str| lines.iter().find(|entry| entry["line"] == line).map(|entry| entry["labels"].clone());
    assert_eq!(seen("hello"), Some("{app=\"a\"}".into()), "the rejected push is sent unchanged");
    assert_eq!(seen("line 3"), Some("{app=\"pod\"}".into()), "the record is sent to its original stream");
    assert!(seen("line 4").is_some(), "a raw WAL frame can be replayed");
    assert!(lines.iter().any(|entry| entry["lane"] == "otlp_traces"), "{lines:?}");
    assert_eq!(sink.series(|series| series.at(identity([("__name__", "up")].into_iter()), 7)), Some(1f64.to_bits()));
    let profiles = sink.profiles();
    assert!(format!("{profiles:?}").contains("a \\\"b\\\""), "{profiles:?}");
    storage.close();
}

fn purge(destination: Option<&str>, id: Option<u64>, yes: bool) -> WalCommand {
    WalCommand::Quarantine(QuarantineCommand::Purge {
        destination: destination.map(str::to_owned),
        id,
        yes,
        all_nodes: false,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_deletes_only_when_confirmed_with_and_without_a_gateway() {
    let mut fixture = TestGateway::new();
    fixture.filled().await;
    let total = |fixture: &TestGateway| fixture.run(NEW, &list()).json()["total"].as_u64().unwrap();
    let purges = |fixture: &TestGateway, id, records: &str| {
        let before = total(fixture);
        let shown = fixture.run(NEW, &purge(None, Some(id), false));
        assert!(shown.out.contains(&format!("loki/logs: would delete {records} of logs")), "{shown:?}");
        assert_eq!((shown.exit, total(fixture)), (Exit::Failed, before));
        let other = fixture.run(NEW, &purge(Some("loki/other"), None, true));
        assert_eq!((other.exit, other.out.as_str()), (Exit::Success, "no quarantined record matches\n"));
        let done = fixture.run(NEW, &purge(Some("loki/logs"), Some(id), true));
        assert!(done.out.contains(&format!("loki/logs: deleted {records} of logs")) && done.err.is_empty(), "{done:?}");
        assert_eq!((done.exit, total(fixture)), (Exit::Success, before - 1));
        assert_eq!(fixture.run(NEW, &show(id)).exit, Exit::Failed);
        assert_eq!(fixture.run(NEW, &export_quarantine()).lines().len() as u64, before - 1);
    };
    tokio::task::block_in_place(|| {
        purges(&fixture, 2, "2 records");
        let outcome = fixture.run(NEW, &replay(None, None));
        assert!(outcome.exit == Exit::Unavailable && outcome.err.contains("start it"), "{outcome:?}");
    });
    let (storage, telemetry, _open) = serving(&mut fixture, "", NEW).await;
    tokio::task::block_in_place(|| purges(&fixture, 1, "1 record"));
    let dropped = telemetry.dropped_by_rule(Signal::Logs, &Default::default());
    assert_eq!((dropped.get(DropRule::Purged.name()), storage.store.quarantine().kept()), (Some(&1), 1));
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn retained_records_are_replayed_from_the_given_time() {
    let (sink, send) = backends().await;
    let mut fixture = TestGateway::new();
    let (storage, _, _open) = serving(&mut fixture, "", &send).await;
    for i in 0..10 {
        append(&storage, request(i).encode_to_vec().into(), 2).await;
    }
    let middle = now_ns();
    for i in 10..20 {
        append(&storage, request(i).encode_to_vec().into(), 2).await;
    }
    // The records are retained even after they have been delivered.
    let log = &storage.store.log(Signal::Logs).unwrap().log;
    log.advance(&DestinationId::new("loki", "logs"), 21, 40, 21);
    let replay_retained =
        |to: &str| WalCommand::Replay { destination: to.to_owned(), since: None, until: None, signal: None };
    let arrived = |sink: &Sink| sink.report(false).listeners.get("loki").map_or(0, |listener| listener.records);
    tokio::task::block_in_place(|| {
        let outcome = fixture.run(&send, &replay_retained("loki/logs"));
        assert!(
            outcome.exit == Exit::Success
                && outcome.out.contains("loki/logs: 40 records of logs sent, 0 records rejected"),
            "{outcome:?}"
        );
        assert_eq!(arrived(&sink), 40);
        for (to, why) in [("remote_write/prom", "out of order"), ("loki/none", "not in the configuration")] {
            let outcome = fixture.run(&send, &replay_retained(to));
            assert!(outcome.exit == Exit::Failed && outcome.err.contains(why), "{outcome:?}");
        }
    });
    let config = fixture.loaded(&send).config;
    let span = TimeRange { from: middle, to: u64::MAX };
    let row =
        retained::replay(&storage.store, &config, None, &DestinationId::new("loki", "logs"), Signal::Logs, span).await;
    let row = row.map_err(|e| e.to_string());
    assert_eq!((row.map(|row| row.sent), arrived(&sink)), (Ok(20), 60));
    sink.fault(Fault { status: Some(400), ..Fault::default() });
    let outcome = tokio::task::block_in_place(|| fixture.run(&send, &replay_retained("loki/logs")));
    assert!(
        outcome.exit == Exit::Failed && outcome.out.contains("0 records of logs sent, 40 records rejected"),
        "{outcome:?}"
    );
    assert_eq!(
        (arrived(&sink), storage.store.quarantine().kept()),
        (60, 0),
        "records that are still in the WAL are not quarantined"
    );
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quarantine_empties_whatever_the_replay_order() {
    let (_sink, send) = backends().await;
    let mut fixture = TestGateway::new();
    let (storage, _, _open) = serving(&mut fixture, "", &send).await;
    for _ in 0..3 {
        let item = quarantine_item("loki/logs", Signal::Logs, "loki", "{app=\"a\"}", push().to_vec());
        storage.store.quarantine().store(&item).await.unwrap();
    }
    for (id, kept) in [(Some(3), 2), (Some(1), 1), (None, 0)] {
        let outcome = tokio::task::block_in_place(|| fixture.run(&send, &replay(None, id)));
        assert_eq!((outcome.exit, storage.store.quarantine().kept()), (Exit::Success, kept), "{id:?}: {outcome:?}");
    }
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn items_follow_their_destination_through_renames_and_a_reuse_of_the_name() {
    let (sink, _) = backends().await;
    let url = format!("url: 'http://{}/loki/api/v1/push'", sink.loki.unwrap());
    let loki = |name: &str, was: &str| format!("send: {{ loki: {{ {name}: {{ {url}, {was} }} }} }}\n");
    let item = |to: &str| quarantine_item(to, Signal::Logs, "loki", "{app=\"a\"}", push().to_vec());
    let mut fixture = TestGateway::new();
    let (storage, _) = fixture.store(&loki("a", ""));
    storage.store.quarantine().store(&item("loki/a")).await.unwrap();
    storage.reconfigure(&fixture.loaded(&loki("b", "was: a")).config);
    storage.store.quarantine().store(&item("loki/b")).await.unwrap();
    storage.reconfigure(&fixture.loaded(&loki("c", "was: b")).config);
    // The old name is reused for another backend.
    storage.store.quarantine().store(&item("loki/a")).await.unwrap();
    storage.store.quarantine().store(&item("loki/flood").with_payload(vec![7; 100 << 10].into(), 1)).await.unwrap();
    storage.close();
    drop(storage);

    let send = loki("c", "");
    let names = |fixture: &TestGateway| {
        let names = |items: &[Value]| items.iter().map(|item| item["destination"].to_string()).collect::<Vec<_>>();
        let mut listed = names(fixture.run(&send, &list()).json()["items"].as_array().unwrap());
        listed.reverse();
        assert_eq!(listed, names(&fixture.run(&send, &export_quarantine()).lines()));
        listed.join(" ").replace('"', "")
    };
    tokio::task::block_in_place(|| {
        assert_eq!(names(&fixture), "loki/c loki/c loki/a loki/flood");
        assert!(fixture.run(&send, &show(1)).out.contains("loki/c"));
        // This purge frees enough space to trigger compaction, which copies the other items.
        assert_eq!(fixture.run(&send, &purge(Some("loki/flood"), None, true)).exit, Exit::Success);
        assert_eq!((names(&fixture), fixture.run(&send, &show(1)).exit), ("loki/c loki/c loki/a".into(), Exit::Failed));
    });
    let send = loki("d", "was: c");
    let (storage, _, _open) = serving(&mut fixture, "", &send).await;
    tokio::task::block_in_place(|| {
        assert_eq!(fixture.run(&send, &replay(Some("loki/d"), None)).out, "loki/d: sent 2 items (2 records)\n");
        assert_eq!(fixture.run(&send, &list()).json()["items"][0]["destination"], "loki/a");
    });
    storage.close();
}
