//! Connects the reader of Kubernetes events to the WAL.
//!
//! One gateway is elected with a Kubernetes Lease to read the events. A *position* says how far it has read, and is
//! saved in that Lease. The WAL saves it too: the entries of a batch are followed by an empty frame for each position,
//! in the same group commit. That frame uses the mechanism for cursors of the systemd journal. So a gateway that
//! restarts knows its last batch even if the Lease does not.

use component::{Component, PrepareError, Prepared, Role, Task};
use config::Config;
use discovery::kubernetes::Status;
use discovery::kubernetes::events::{Entry, EventReader, EventSink, Timing};
use logs::record::Record;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::collections::BTreeMap;
use store::intake::{IncomingFrame, Refusal};
use store::received::ReceivedLogs;
use store::{AppendResult, Intake, destinations_of};
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns};
use tokio_util::sync::CancellationToken;
use wal::{FrameOrigin, Stream};

/// The default of the label `job`.
const JOB: &str = "kubernetes-events";

/// The reader of Kubernetes events, and its election.
#[derive(PartialEq)]
pub(crate) struct EventSettings {
    kubernetes: config::Kubernetes,
    events: config::Events,
    /// The value of `node.name`.
    node: String,
}

impl EventSettings {
    pub(crate) fn of(config: &Config) -> Option<EventSettings> {
        let logs = config.logs.as_ref()?;
        if destinations_of(config, Signal::Logs).is_empty() {
            return None;
        }
        let kubernetes = config.kubernetes.clone()?;
        Some(EventSettings { kubernetes, events: logs.events.clone()?, node: config.node.name.clone() })
    }
}

impl Component for EventSettings {
    type Services = (Intake, Status);
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "logs.events".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::Events]
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let (intake, status) = services.clone();
        let mut labels = self.events.labels.clone();
        labels.entry("job".to_owned()).or_insert_with(|| JOB.to_owned());
        labels.retain(|_, value| !value.is_empty());

        let reader = EventReader {
            kubernetes: self.kubernetes.clone(),
            settings: self.events.clone(),
            identity: format!("{}_{}", self.node, intake.store().directory().node()),
            sink: WalSink { telemetry: intake.store().telemetry().clone(), intake, labels },
            status,
            timing: Timing::default(),
        };
        let stop = stop.clone();
        let work = async move {
            // The reader returns at once outside of Kubernetes, but a task that ends early counts as failed.
            reader.run(stop.clone()).await;
            stop.cancelled().await;
        };
        Ok(Task::shared(work).into())
    }
}

struct WalSink {
    intake: Intake,
    telemetry: Telemetry,
    labels: BTreeMap<String, String>,
}

impl WalSink {
    async fn append_and_sync(&self, entries: &[Entry], positions: &[(String, u64)]) -> Result<(), Refusal> {
        let received_at = now_ns();
        let name = Source::Events.name();
        let intake_meta = IntakeMetadata { received_at, peer: name.into(), source: name.into(), ..Default::default() };

        let mut by_namespace: BTreeMap<&str, Vec<Record<'_>>> = BTreeMap::new();
        for Entry { namespace, at, level, line } in entries {
            let at = at.unwrap_or(received_at);
            let text = line.as_bytes().into();
            let record = Record { at, text, parsed_level: Some(level), ..Record::default() };
            by_namespace.entry(namespace).or_default().push(record);
        }

        let mut logs = ReceivedLogs::new(&self.intake, Source::Events, intake_meta.clone());
        for (namespace, records) in by_namespace {
            let namespace_label = ("namespace".to_owned(), namespace.to_owned());
            logs.add(self.labels.clone().into_iter().chain([namespace_label]).collect(), records);
        }
        let mut last_receipt = logs.append(&self.intake)?;

        for (key, position) in positions {
            let frame = self.position_frame(key, *position, &intake_meta);
            // If the WAL refuses only this frame, the entries are stored, and the Lease still gets the position.
            if let Ok(AppendResult::New(receipt)) = self.intake.append(&frame, last_receipt) {
                last_receipt = Some(receipt);
            }
        }
        match last_receipt {
            Some(receipt) => self.intake.store().wait_synced(receipt).await,
            None => Ok(()),
        }
    }

    /// Returns an empty frame that stores `position` as the cursor of the stream for `key`.
    fn position_frame(&self, key: &str, position: u64, intake_meta: &IntakeMetadata) -> IncomingFrame {
        let journal = stream_id(key);
        // The frame takes the stream's next sequence number, so that it does not count as a duplicate.
        let watermark =
            self.intake.store().log(Signal::Logs).and_then(|logs| logs.log.watermark(&Stream::Journal(journal)));
        let seq = watermark.and_then(|watermark| watermark.contiguous_end()).unwrap_or(0);
        IncomingFrame {
            signal: Signal::Logs,
            kind: FrameKind::OtlpLogs,
            items: 0,
            intake_meta: intake_meta.clone(),
            body: Vec::new(),
            source: Source::Events,
            origin: Some(FrameOrigin::Journal { journal, seq, cursor: position.to_string() }),
        }
    }
}

impl EventSink for WalSink {
    type Error = Refusal;

    async fn store(&self, entries: &[Entry], positions: &[(String, u64)]) -> Result<(), Refusal> {
        let count = entries.len() as u64;
        let bytes = entries.iter().map(|entry| entry.line.len() as u64).sum();
        let stored = self.append_and_sync(entries, positions).await;
        match &stored {
            Ok(()) => self.telemetry.accepted(Source::Events, Signal::Logs, count, bytes),
            Err(refusal) => self.telemetry.refused(Source::Events, Signal::Logs, refusal.reason.name(), count),
        }
        stored
    }

    fn stored_position(&self, key: &str) -> Option<u64> {
        self.intake.store().synced_watermark(Signal::Logs, &Stream::Journal(stream_id(key)))?.text.parse().ok()
    }
}

fn stream_id(key: &str) -> [u8; 16] {
    xxhash_rust::xxh3::xxh3_128(key.as_bytes()).to_le_bytes()
}
