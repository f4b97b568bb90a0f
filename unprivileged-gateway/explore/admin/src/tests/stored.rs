//! A real store with the readers of a local view, from which the routes of lines and spans read.

use super::responses::intake_meta;
use super::*;
use arc_swap::ArcSwap;
use config::{FakeEnvironment, load};
use model::envelope::FrameKind;
use store::Storage;
use store::intake::IncomingFrame;
use view::reader::Readers;

pub(super) struct Stored {
    storage: Storage,
    view: View,
    stop: CancellationToken,
    _directory: tempfile::TempDir,
}

impl Stored {
    pub(super) fn behind(view: &View) -> Stored {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("gateway.yaml");
        let storage = directory.path().join("wal");
        std::fs::write(&file, format!("storage: {{ path: '{}', max: 64MiB }}\nlocal_view: {{}}", storage.display()))
            .unwrap();
        let request = config::Request { files: vec![file], ..Default::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|error| panic!("{error}")).config;

        let storage = Storage::open(&config, Telemetry::new()).unwrap();
        let stop = CancellationToken::new();
        let config = Arc::new(ArcSwap::from_pointee(config));
        for task in Readers::new(
            config,
            storage.store.clone(),
            storage.derived.clone(),
            Some(view.clone()),
            Searcher::default(),
        )
        .tasks(&stop)
        {
            task.spawn_thread();
        }
        Stored { storage, view: view.clone(), stop, _directory: directory }
    }

    /// Stores an OTLP request with this number of records, and waits until the view has seen it.
    pub(super) async fn add(&self, signal: Signal, items: u32, request: Vec<u8>) {
        let seen = || self.view.stats().lines + self.view.stats().spans;
        let expected = seen() + u64::from(items);

        let kind = if signal == Signal::Logs { FrameKind::OtlpLogs } else { FrameKind::OtlpTraces };
        let body = vec![request.into()];
        let source = Source::OtlpGrpc;
        let frame = IncomingFrame { signal, kind, items, intake_meta: intake_meta(), body, source, origin: None };
        self.storage.intake.append_and_sync(frame).await.unwrap();
        testkit::eventually("the view has seen the request", Duration::from_secs(30), || seen() == expected);
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        self.stop.cancel();
        self.storage.close();
    }
}
