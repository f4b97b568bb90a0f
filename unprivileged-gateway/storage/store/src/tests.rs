//! Tests of the rules that concern a whole store. The store has a simulated disk, and commits only when it is told to.

use crate::backlog::Backlog;
use crate::incoming::{IncomingFrame, RefusalReason};
use crate::reader::router::Router;
use crate::reader::stall::StallWatch;
use crate::{Counts, CursorStep, Ledger, Outcome, QuarantineItem, SignalLog, Storage, SubmitResult};
use config::Config;
use futures_util::FutureExt;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use model::wire::put_bytes;
use process::route::Target;
use serde_json::{Value, json};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use telemetry::Telemetry;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;
use wal::simulated_volume::SimulatedVolume;
use wal::{DestinationId, Directory, Epoch, FileKey, FrameOrigin, NodeId};

/// Returns a configuration with OTLP destinations that have these names, and `settings` in addition to an endpoint.
pub(crate) fn config(names: &[&str], mut settings: Value) -> Config {
    settings["endpoint"] = "http://127.0.0.1:1".into();
    let destinations: Value = names.iter().map(|name| (*name, settings.clone())).collect();
    let mut config =
        Config { send: serde_json::from_value(json!({ "otlp": destinations })).unwrap(), ..Config::default() };
    config.storage.max = 4 << 20;
    config.storage.shards = 1;
    config.storage.compress = false;
    config
}

pub(crate) fn open_on(volume: &SimulatedVolume, config: &Config) -> Storage {
    let directory =
        Directory::simulated(volume.clone(), NodeId([1; 16]), Epoch { counter: 1, random: fastrand::u64(..) });
    Storage::simulated(directory, config, Telemetry::new()).unwrap()
}

fn open(config: &Config) -> Storage {
    open_on(&SimulatedVolume::new(1), config)
}

fn id(name: &str) -> DestinationId {
    DestinationId::new("otlp", name)
}

pub(crate) fn shard(storage: &Storage, signal: Signal) -> &SignalLog {
    &storage.store.shards(signal)[0]
}

fn ledger(storage: &Storage, signal: Signal) -> Arc<Ledger> {
    shard(storage, signal).ledger(&id("a")).unwrap()
}

pub(crate) fn request(signal: Signal, body: Vec<u8>) -> IncomingFrame {
    let kind = if signal == Signal::Logs { FrameKind::OtlpLogs } else { FrameKind::OtlpTraces };
    let intake_meta = IntakeMetadata::default();
    IncomingFrame {
        signal,
        kind,
        items: 1,
        intake_meta,
        body: vec![body.into()],
        source: Source::OtlpHttp,
        origin: None,
    }
}

fn store_frame(storage: &Storage, frame: &IncomingFrame) {
    storage.intake.append(frame, None).unwrap();
    shard(storage, frame.signal).committer.commit_now();
}

/// Returns the beginning of a line of a pod in `namespace`.
fn unfinished_line(namespace: &str, number: u8) -> IncomingFrame {
    let text = "2026-01-01T00:00:00.000000007Z stdout P begun\n";
    let path = format!("{namespace}_web_0d1c2b3a-0000-4000-8000-00000000abcd/app/0.log");
    let file = FileRef { root: "pods".into(), path, id: [number; 16], ..FileRef::default() };
    let origin =
        FrameOrigin::LogBytes { file: FileKey { id: file.id, generation: 0 }, offset: 0, len: text.len() as u64 };
    IncomingFrame {
        kind: FrameKind::LogChunk,
        intake_meta: IntakeMetadata { received_at: 1, file: Some(file), ..IntakeMetadata::default() },
        source: Source::Probe,
        origin: Some(origin),
        ..request(Signal::Logs, text.into())
    }
}

/// Returns a request with one log record for each namespace.
fn logs_of(namespaces: &[&str]) -> IncomingFrame {
    let field = |number, content: &[u8]| {
        let mut message = Vec::new();
        put_bytes(&mut message, number, content);
        message
    };
    let resource_logs = |namespace: &&str| {
        let attribute = [field(1, b"k8s.namespace.name"), field(2, &field(1, namespace.as_bytes()))].concat();
        let record = field(5, &field(1, b"line"));
        field(1, &[field(1, &field(1, &attribute)), field(2, &field(2, &record))].concat())
    };
    request(Signal::Logs, namespaces.iter().flat_map(resource_logs).collect())
}

/// Returns a store whose destination has a tenant for each namespace, and its router.
fn with_tenants() -> (Storage, Arc<Router>) {
    let config = config(&["a"], json!({ "tenant": { "from": ["namespace"], "default": "others" } }));
    let (_, destination) = config.send.all().next().unwrap();
    let router = Router::new(&id("a"), &destination.routing(), &FileLabels::default(), Signal::Logs).unwrap().unwrap();
    (open(&config), Arc::new(router))
}

#[test]
fn a_duplicate_is_acknowledged_only_once_its_original_is_synced() {
    let storage = open(&config(&["a"], json!({})));
    storage.intake.append(&unfinished_line("shop", 1), None).unwrap();
    let mut retry = pin!(storage.intake.append_and_sync(unfinished_line("shop", 1)));
    assert_eq!(retry.as_mut().now_or_never(), None);
    shard(&storage, Signal::Logs).committer.commit_now();
    assert_eq!(retry.now_or_never(), Some(Ok(SubmitResult::Duplicate)));
}

#[test]
fn a_reader_that_was_replaced_moves_nothing() {
    let storage = open(&config(&["a"], json!({})));
    store_frame(&storage, &logs_of(&["shop"]));
    let ledger = ledger(&storage, Signal::Logs);
    let readings = [ledger.begin_reading(), ledger.begin_reading()];
    let mut step = CursorStep { counts: Counts::of(Outcome::Sent, 1), ..CursorStep::default() };
    step.extend(2, 1);
    let sent_after = |reading: crate::Reading| {
        reading.pass(&step, 2);
        ledger.snapshot(storage.store.shards(Signal::Logs), &Default::default()).sent
    };
    assert_eq!(readings.map(sent_after), [0, 1]);
}

#[test]
fn a_stall_is_noticed_in_a_signal_after_those_that_have_no_backlog() {
    let storage = open(&config(&["a"], json!({})));
    store_frame(&storage, &request(Signal::Traces, vec![0; 10]));
    let mut watch = StallWatch::new(storage.store, id("a"), Duration::from_secs(60));
    assert_eq!(watch.check(), None);
    telemetry::clock::simulate(telemetry::now() + Duration::from_secs(61), telemetry::now_ns());
    assert_eq!(watch.check().unwrap(), "it has made no attempt for 61 s: 1 records of traces wait");
}

#[tokio::test(start_paused = true)]
async fn a_disk_error_does_not_count_as_a_full_quarantine() {
    let volume = SimulatedVolume::new(1);
    let storage = open_on(&volume, &config(&["a"], json!({})));
    volume.directory("quarantine").set_read_only(true);
    let item = QuarantineItem::new(&id("a"), Signal::Logs, 1, "refused", "no", "otlp").with_payload("x".into(), 1);
    let items = [item];
    let ledger = ledger(&storage, Signal::Logs);
    let backlog = Backlog::new(&storage.store, ledger.clone(), Default::default(), CancellationToken::new());
    let mut keeping = pin!(backlog.quarantine(&items, 1));
    assert_eq!(keeping.as_mut().now_or_never(), None);
    storage.store.quarantine().committer().commit_now();
    assert_eq!(keeping.now_or_never(), None, "the item should wait for the disk");
    assert!(ledger.health().last_error.unwrap().text.starts_with("quarantine: "));
}

#[test]
fn a_backlog_that_is_handed_over_is_not_for_the_destinations_that_only_the_successor_has() {
    let storage = open(&config(&["a", "b"], json!({})));
    let incoming = storage.store.admit(Signal::Logs, &[id("a")]).unwrap();
    assert_eq!(incoming.done(0), [id("b").delivered()]);
}

#[test]
fn a_destination_without_intake_takes_a_backlog_and_no_new_records() {
    let storage = open(&config(&["a"], json!({ "intake": false })));
    for (sender, source) in [(1, Source::HandOver), (2, Source::Edge)] {
        let node = wal::NodeId([sender; 16]);
        let epoch = wal::Epoch { counter: 1, random: 7 };
        storage.store.begin_relay(Signal::Logs, node, epoch, 0, 0).unwrap();
        let codec = wal::Codec::Raw;
        let frame = crate::Relayed {
            node,
            epoch,
            seq: 0,
            items: 1,
            codec,
            raw_len: 1,
            hops: 1,
            done: &[],
            payload: b"x",
            is_ahead: false,
        };
        assert!(storage.intake.relay(Signal::Logs, source, &frame).unwrap());
    }
    store_frame(&storage, &request(Signal::Logs, vec![0]));
    let frames = shard(&storage, Signal::Logs).log.reader(0).read(usize::MAX).unwrap().frames;
    assert_eq!(frames.iter().map(|frame| frame.is_done(&id("a"))).collect::<Vec<_>>(), [false, true, true]);
}

#[test]
fn an_unconfigured_destination_loses_only_what_no_configured_one_keeps() {
    let storage = open(&config(&["a", "gone"], json!({})));
    storage.reconfigure(&config(&["a"], json!({})));
    for _ in 0..40 {
        store_frame(&storage, &request(Signal::Logs, vec![0; 20 << 10]));
    }
    let log = &shard(&storage, Signal::Logs).log;
    log.advance(&id("a"), 3, 2, 3);
    storage.store.limit_unconfigured(Signal::Logs, 2.0);
    assert_eq!(log.waiting(&id("gone")).items, 38);
}

#[test]
fn a_new_shard_also_keeps_records_for_a_destination_that_is_not_configured_now() {
    let volume = SimulatedVolume::new(1);
    open_on(&volume, &config(&["a", "gone"], json!({}))).close();
    let mut config = config(&["a"], json!({}));
    config.storage.shards = 2;
    assert_eq!(open_on(&volume, &config).store.shards(Signal::Logs)[1].log.unconfigured(), [id("gone")]);
}

#[test]
fn at_most_applies_to_the_sum_of_all_signals() {
    let mut config = config(&["a"], json!({ "at_most": "100KiB" }));
    config.storage.max = 64 << 20;
    let storage = open(&config);
    for signal in [Signal::Logs, Signal::Traces].repeat(4) {
        store_frame(&storage, &request(signal, vec![0; 20 << 10]));
    }
    crate::watch::check_destinations(&storage.releases, &config);
    assert!(ledger(&storage, Signal::Logs).floor() > 1);
}

#[test]
fn a_request_is_refused_only_if_all_of_its_tenants_are() {
    let (storage, router) = with_tenants();
    shard(&storage, Signal::Logs).refuse_tenants(&id("a"), &router, ["full".to_owned()].into());
    let refusal = |namespaces| storage.intake.append(&logs_of(namespaces), None).err().map(|refusal| refusal.reason);
    assert_eq!(refusal(&["full", "full"]), Some(RefusalReason::TenantFull));
    assert_eq!((refusal(&["full", "shop"]), refusal(&["shop"])), (None, None));
}

#[test]
fn the_lines_that_one_frame_closes_go_to_the_tenants_of_their_own_files() {
    let (storage, router) = with_tenants();
    let mut late = logs_of(&["late"]);
    late.intake_meta.received_at = 60_000_000_000;
    for frame in [unfinished_line("shop", 1), unfinished_line("bank", 2), late] {
        store_frame(&storage, &frame);
    }
    let frames = shard(&storage, Signal::Logs).log.reader(0).read(usize::MAX).unwrap().frames;
    let parts = router.split(&frames, &mut LineAssembler::new(1 << 20, 1 << 20));
    assert!(parts.into_keys().eq(["bank", "late", "shop"].map(|name| Target::Tenant(name.to_owned()))));
}

#[test]
fn unwanted_spans_are_passed_over_although_the_cursor_is_below_the_previous_floor() {
    let mut config = config(&["a"], json!({ "signals": ["traces"], "where": { "service": "wanted" } }));
    config.storage.max = 32 << 20;
    let storage = open(&config);
    // These are the fields from the name of a span up to the request.
    let mut body = vec![b'x'; 200_000];
    for field in [5, 2, 2, 1] {
        let inner = std::mem::take(&mut body);
        put_bytes(&mut body, field, &inner);
    }

    for fill_level in [0.6, 0.8] {
        while storage.store.space().pressure("traces").fraction < fill_level {
            store_frame(&storage, &request(Signal::Traces, body.clone()));
        }
        crate::watch::check_destinations(&storage.releases, &config);

        let end = shard(&storage, Signal::Traces).log.stats().synced_seq;
        assert_eq!(ledger(&storage, Signal::Traces).floor(), end, "at the fill level {fill_level}");
    }
}

#[test]
fn the_wait_for_relayed_frames_ends_when_their_commit_fails() {
    let volume = SimulatedVolume::new(1);
    let storage = open_on(&volume, &config(&["a"], json!({})));
    let node = NodeId([2; 16]);
    let epoch = Epoch { counter: 1, random: 7 };
    storage.store.begin_relay(Signal::Logs, node, epoch, 0, 0).unwrap();
    let frame = crate::Relayed {
        node,
        epoch,
        seq: 0,
        items: 1,
        codec: wal::Codec::Raw,
        raw_len: 1,
        hops: 1,
        done: &[],
        payload: b"x",
        is_ahead: false,
    };
    assert!(storage.intake.relay(Signal::Logs, Source::Edge, &frame).unwrap());
    let mut stored = pin!(storage.store.stored_up_to(Signal::Logs, node));
    assert_eq!(stored.as_mut().now_or_never(), None);

    volume.directory("logs").set_read_only(true);
    shard(&storage, Signal::Logs).committer.commit_now();
    assert_eq!(stored.now_or_never(), Some(0));
}

#[test]
fn a_retiring_sampler_passes_damage_at_the_end_of_the_wal() {
    let policies = json!([{ "name": "all", "type": "always_sample" }]);
    let mut config = config(&["a"], json!({ "tail_sampling": { "policies": policies } }));
    // The WAL keeps no frames in memory, so they are read from the disk.
    config.memory.budget = 0;
    let storage = open(&config);
    store_frame(&storage, &request(Signal::Traces, vec![0; 10]));
    let traces = shard(&storage, Signal::Traces);
    let disk = storage.store.directory().volume().disk("traces");
    for name in disk.list().unwrap() {
        disk.remove(&name).unwrap();
    }
    assert!(traces.log.reader(0).read(usize::MAX).unwrap().frames.is_empty(), "the frame should be unreadable");

    let cursor = crate::sampler_cursor::cursor_of(&id("a"));
    assert!(storage.releases.keep_undecided(traces, &cursor));
    assert_eq!(traces.log.cursor(&cursor).unwrap().seq, traces.log.stats().synced_seq);
}

#[test]
fn saving_an_empty_state_removes_the_sums_of_an_earlier_version() {
    let volume = SimulatedVolume::new(1);
    let storage = open_on(&volume, &config(&["a"], json!({})));
    let disk = volume.directory("");
    disk.write_durable("summed.bin", b"stale");
    storage.derived.save();
    assert_eq!((disk.content("summed.bin"), disk.content("derived.bin")), (None, None));
}
