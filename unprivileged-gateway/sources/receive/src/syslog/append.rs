//! Appends the batches of a listener to the WAL, without waiting for one sync before the next batch.
//!
//! A batch that the WAL refuses is retried, and nothing is read meanwhile. Records count as accepted after their sync.
//!
//! The threads that read the sockets fill the batch of the [`Collector`], which pauses them when the WAL lacks
//! [`Room`]. If a stage joins the lines of a stream, its messages wait in a [`Joining`] as *open* records, and return
//! to a batch when they are complete.

use super::SOURCE;
use super::batch::{Batch, StreamRecords, Transport};
use super::collector::{Collector, Room};
use super::join::Joining;
use model::envelope::IntakeMetadata;
use model::signal::Signal;
use process::Pairs;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::intake::{FrameSink, Refusal, RefusalClass};
use store::received::ReceivedLogs;
use store::{Intake, PUSH_REFUSED_FROM, Receipt, SCRAPE_SKIPPED_FROM, Store};
use telemetry::{Telemetry, now_ns};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How long a batch is filled. Each stream of a batch is a frame, which costs as much as dozens of messages.
const GATHER: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The `rule` under which messages are counted that were read and could not be stored.
const NOT_STORED: &str = "syslog_not_stored";

pub(super) struct Appender {
    /// The name of the source, as conditions see it.
    source: String,
    section: String,
    collector: Arc<Collector>,
    intake: Intake,
    telemetry: Telemetry,
}

/// A frame that waits for its sync.
struct Appended {
    /// This is `None` if the stages have dropped every record.
    receipt: Option<Receipt>,
    records: u32,
    message_bytes: u64,
}

impl Appender {
    pub(super) fn new(
        name: &str,
        section: &str,
        collector: Arc<Collector>,
        intake: Intake,
        telemetry: Telemetry,
    ) -> Self {
        // Create the counter, so that it is exported before the first loss.
        telemetry.dropped(Signal::Logs, NOT_STORED, 0);
        Appender { source: format!("syslog/{name}"), section: section.to_owned(), collector, intake, telemetry }
    }

    /// Runs until the messages that were added before `reading_ended` was cancelled are synced. When `give_up` has
    /// resolved, a batch that is refused is dropped.
    pub(super) async fn run(self, reading_ended: &CancellationToken, give_up: impl Future<Output = ()> + Clone) {
        let mut syncs = JoinSet::new();
        let mut joining = [Transport::Udp, Transport::Tcp].map(|transport| Joining::new(transport, Instant::now()));
        loop {
            let room = self.wal_room();
            self.collector.set_wal_room(room);
            // While the WAL is short of room or a record is open, this loop keeps checking it.
            let may_idle = room == Room::Ample && joining.iter().all(Joining::is_empty);
            let gathered = reading_ended.run_until_cancelled(self.gather(may_idle)).await;
            let is_last = gathered.is_none();

            let mut batch = self.collector.take_batch();
            for open in &mut joining {
                open.tick(Instant::now(), GATHER, room);
            }
            self.move_to_joining(&mut batch, &mut joining);
            batch.groups.extend(joining.iter_mut().flat_map(|open| open.take(is_last)));

            let appended = self.append(batch, &give_up).await;
            if !appended.is_empty() {
                syncs.spawn(count_when_synced(appended, self.intake.store().clone(), self.telemetry.clone()));
            }
            // Free the tasks that have finished.
            while syncs.try_join_next().is_some() {}
            if is_last {
                break;
            }
        }
        while syncs.join_next().await.is_some() {}
    }

    /// Waits until the batch is full, for at most [`GATHER`]. With `may_idle`, it waits for a first message before.
    async fn gather(&self, may_idle: bool) {
        if may_idle {
            self.collector.begun.notified().await;
        }
        let _ = tokio::time::timeout(GATHER, self.collector.full.notified()).await;
    }

    /// Moves the messages that are to be joined out of a batch. `joining` is indexed by [`Transport`].
    fn move_to_joining(&self, batch: &mut Batch, joining: &mut [Joining; 2]) {
        let intake_meta = IntakeMetadata { source: self.source.clone(), ..IntakeMetadata::default() };
        let logs = ReceivedLogs::new(&self.intake, SOURCE, intake_meta);
        batch.groups.retain(|group| {
            let Some(multiline) = logs.multiline(&group.labels) else { return true };
            joining[group.transport as usize].add(group, &multiline);
            false
        });
    }

    /// Rates how full the WAL is. The reserve begins where other listeners refuse requests, and ends where scrapes are
    /// skipped too.
    fn wal_room(&self) -> Room {
        let fill_level = self.intake.store().space().pressure(Signal::Logs.name()).fraction;
        if !self.intake.serves(Signal::Logs) {
            return Room::None;
        }
        match fill_level {
            ..PUSH_REFUSED_FROM => Room::Ample,
            ..SCRAPE_SKIPPED_FROM => Room::Reserve,
            _ => Room::None,
        }
    }

    async fn append(&self, batch: Batch, give_up: &(impl Future<Output = ()> + Clone)) -> Vec<Appended> {
        // Messages that were dropped while the batch was filled need no sync, so they count as accepted now.
        self.telemetry.accepted(SOURCE, Signal::Logs, batch.tally.dropped_total().into(), 0);
        self.intake.count_processed(&batch.tally, Signal::Logs);
        let received_at = now_ns();
        let mut appended = Vec::with_capacity(batch.groups.len());
        let mut lost_records = 0;
        let mut first_refusal = None;
        for StreamRecords { labels, sender, body, records, message_bytes, .. } in batch.groups {
            let peer = sender.to_canonical().to_string();
            let source = self.source.clone();
            let intake_meta = IntakeMetadata { received_at, peer, source, ..IntakeMetadata::default() };
            let mut logs = ReceivedLogs::new(&self.intake, SOURCE, intake_meta);
            logs.add_stored(Pairs::clone(&labels), vec![body.into()], records);
            match self.append_until(&mut logs, give_up).await {
                Ok(receipt) => appended.push(Appended { receipt, records, message_bytes }),
                Err(refusal) => {
                    lost_records += u64::from(records);
                    first_refusal.get_or_insert(refusal);
                }
            }
        }

        if let Some(refusal) = first_refusal {
            tracing::error!(listener = self.section, records = lost_records, "dropping syslog messages: {refusal}");
            self.telemetry.dropped(Signal::Logs, NOT_STORED, lost_records);
        }
        appended
    }

    /// Retries an append until it succeeds, the frame proves invalid, or `give_up` resolves.
    async fn append_until(
        &self,
        logs: &mut ReceivedLogs,
        give_up: &(impl Future<Output = ()> + Clone),
    ) -> Result<Option<Receipt>, Refusal> {
        loop {
            let refusal = match logs.append(&self.intake) {
                Err(refusal) if refusal.class != RefusalClass::Invalid => refusal,
                result => return result,
            };
            self.collector.set_wal_room(Room::None);
            tokio::select! {
                biased;
                () = give_up.clone() => return Err(refusal),
                // Syslog senders do not retry, so the refused append is repeated here after a delay.
                () = sleep(RETRY_DELAY) => {}
            }
        }
    }
}

/// The WAL logs a sync that fails, so it is only counted here.
async fn count_when_synced(appended: Vec<Appended>, store: Store, telemetry: Telemetry) {
    for Appended { receipt, records, message_bytes } in appended {
        let is_synced = match receipt {
            Some(receipt) => store.wait_synced(receipt).await.is_ok(),
            None => true,
        };
        if is_synced {
            telemetry.accepted(SOURCE, Signal::Logs, records.into(), message_bytes);
        } else {
            telemetry.dropped(Signal::Logs, NOT_STORED, records.into());
        }
    }
}
