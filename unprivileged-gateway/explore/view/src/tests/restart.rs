//! Tests that the figures of the services are rebuilt from the WAL when the gateway starts.

use super::*;
use config::{Config, FakeEnvironment, Request, load};
use model::envelope::FrameKind;
use model::signal::Signal;
use store::Storage;
use store::intake::IncomingFrame;
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns, unix_ms};
use tokio_util::sync::CancellationToken;

const CLIENT: i32 = 3;

fn config(directory: &std::path::Path) -> Config {
    let file = directory.join("gateway.yaml");
    let storage = directory.join("wal");
    let sections = "local_view: { window: 5m }\nservice_graph: { peer_attributes: [ partner ] }";
    let text = format!("storage: {{ path: '{}', max: 64MiB, shards: 2 }}\n{sections}", storage.display());
    std::fs::write(&file, text).unwrap();
    let loaded = load(&Request { files: vec![file], ..Request::default() }, &FakeEnvironment::default());
    loaded.unwrap_or_else(|e| panic!("{e}")).config
}

/// Stores a trace of `orders` that was received `age_s` seconds ago. Its spans have failed, so that the trend of errors
/// counts them.
async fn store_trace(storage: &Storage, age_s: u64, spans: Vec<Span>) {
    let status = Some(Status { code: 2, ..Status::default() });
    let end_time_unix_nano = now_ns() - age_s * SECOND;
    let start_time_unix_nano = end_time_unix_nano - SECOND;
    let failed = |span| Span { status: status.clone(), start_time_unix_nano, end_time_unix_nano, ..span };
    let spans: Vec<Span> = spans.into_iter().map(failed).collect();
    // The sender's address chooses the shard.
    let intake_meta =
        IntakeMetadata { peer: format!("10.0.0.{}", age_s / 10), ..intake_meta(now_ns() - age_s * SECOND) };
    let items = spans.len() as u32;
    let resource = Some(Resource { attributes: attributes(&[("service.name", "orders")]), ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }];
    let body = vec![TracesData { resource_spans }.encode_to_vec().into()];
    let signal = Signal::Traces;
    let kind = FrameKind::OtlpTraces;
    let source = Source::OtlpGrpc;
    storage
        .intake
        .append_and_sync(IncomingFrame { signal, kind, items, intake_meta, body, source, origin: None })
        .await
        .unwrap();
}

#[tokio::test]
async fn requests_and_calls_in_the_window_are_counted_once_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path());
    let request = |trace, name: &str| Span { name: name.into(), ..span(trace, 1, 0, 0, 10) };
    let call = Span { kind: CLIENT, attributes: attributes(&[("partner", "bank")]), ..span(3, 2, 1, 0, 5) };
    let before = Storage::open(&config, Telemetry::new()).unwrap();
    store_trace(&before, 600, vec![request(1, "too old")]).await;
    store_trace(&before, 120, vec![request(2, "before")]).await;
    store_trace(&before, 20, vec![request(3, "before"), call]).await;
    let is_in_window = |shard: &store::SignalLog| {
        crate::seek::first_since(&shard.log, now_ns() - 300 * SECOND) < shard.log.stats().synced_seq
    };
    assert!(before.store.shards(Signal::Traces).iter().all(is_in_window), "each shard should have a recent trace");
    before.close();
    drop(before);

    // The listeners may store a request before the readers start.
    let storage = Storage::open(&config, Telemetry::new()).unwrap();
    let view = View::new(64 << 20, Duration::from_secs(900));
    store_trace(&storage, 0, vec![request(4, "after")]).await;
    let config = Arc::new(arc_swap::ArcSwap::from_pointee(config));
    let readers = reader::Readers::new(
        config,
        storage.store.clone(),
        storage.derived.clone(),
        Some(view.clone()),
        Default::default(),
    );

    // The second round is a restart of the component, which must not count the window again.
    let mut expected = vec!["after", "before"];
    for (id, route) in [(5, "last"), (6, "resumed")] {
        let stop = CancellationToken::new();
        let threads: Vec<_> = readers.tasks(&stop).into_iter().map(component::Task::spawn_thread).collect();
        store_trace(&storage, 0, vec![request(id, route)]).await;
        let page = testkit::eventually("the last request is counted", Duration::from_secs(30), || {
            service_page(&view, "orders", route, unix_ms()).ok()
        });

        expected.push(route);
        let mut routes: Vec<&str> = page.routes.iter().map(|route| &*route.name).collect();
        routes.sort_unstable();
        assert_eq!((&routes, page.summary.error_trend.iter().sum()), (&expected, expected.len() as u64 + 1));
        assert_eq!(page.calls.iter().map(|call| &*call.to.name).collect::<Vec<_>>(), ["bank"]);

        stop.cancel();
        for thread in threads {
            thread.join().unwrap();
        }
    }
    storage.close();
}
