//! Polls a batch of messages, has it stored, and only then commits its offsets.
//!
//! While a batch cannot be stored, the consumer is paused and still polled, so that it stays in its group. librdkafka
//! fetches the next messages during a sync, so one batch at a time is fast enough.

use super::health::HealthWatch;
use super::writer::Writer;
use kafka::{Consumer, Incoming};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

/// How long a batch is filled after its first message. Each batch costs one sync.
const GATHER: Duration = Duration::from_millis(100);
/// How long a poll waits for a first message, and so for how long a stop may go unnoticed.
const IDLE_POLL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The estimated memory of a message beyond its key and its value.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

pub(super) struct Reader {
    writer: Writer,
    health: Arc<HealthWatch>,
    stop: CancellationToken,
    /// The consumer must not be called within it. It is `None` only while this is dropped.
    runtime: Option<Runtime>,
}

impl Drop for Reader {
    /// A reader that never starts is dropped within another runtime, where it must not block.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Reader {
    pub(super) fn new(writer: Writer, health: Arc<HealthWatch>, stop: CancellationToken) -> io::Result<Reader> {
        Ok(Reader { writer, health, stop, runtime: Some(Builder::new_current_thread().enable_time().build()?) })
    }

    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("only a dropped reader has no runtime").block_on(future)
    }

    /// Returns early if the source is stopped.
    pub(super) fn sleep(&self, duration: Duration) {
        self.block_on(async { drop(tokio::time::timeout(duration, self.stop.cancelled()).await) });
    }

    /// Runs until the source is stopped, or the consumer has become unusable.
    pub(super) fn run(&self, consumer: &mut dyn Consumer) -> Result<(), kafka::Error> {
        let mut batch = Vec::new();
        while !self.stop.is_cancelled() {
            self.gather(consumer, &mut batch)?;
            self.store(consumer, &mut batch)?;
        }
        Ok(())
    }

    fn gather(&self, consumer: &mut dyn Consumer, batch: &mut Vec<Incoming>) -> Result<(), kafka::Error> {
        consumer.poll(batch, IDLE_POLL)?;
        let deadline = Instant::now() + GATHER;
        let (mut counted, mut bytes) = (0, 0);
        while let Some(added) = batch.get(counted..).filter(|_| !batch.is_empty()) {
            bytes += added.iter().map(|it| it.key.len() + it.value.len() + MESSAGE_OVERHEAD_BYTES).sum::<usize>();
            counted = batch.len();

            let left = deadline.saturating_duration_since(Instant::now());
            if bytes >= self.writer.batch_bytes() || left.is_zero() {
                break;
            }
            // librdkafka counts in whole milliseconds, and would not wait for a fraction.
            consumer.poll(batch, left + Duration::from_millis(1))?;
        }
        Ok(())
    }

    /// Returns when the batch is stored and committed, when a rebalance has taken it, or when the source is stopped.
    fn store(&self, consumer: &mut dyn Consumer, batch: &mut Vec<Incoming>) -> Result<(), kafka::Error> {
        // A retry omits the messages that are stored already. They are known by their place, because a rebalance can
        // replace the batch.
        let mut stored = Default::default();
        while !batch.is_empty() {
            let Err(why) = self.block_on(self.writer.store(batch, &mut stored)) else {
                consumer.commit(batch);
                batch.clear();
                self.health.set_paused(None);
                break;
            };
            self.health.set_paused(Some(&why));
            consumer.set_paused(true);
            if self.stop.is_cancelled() {
                return Ok(());
            }
            consumer.poll(batch, RETRY_DELAY)?;
        }

        consumer.set_paused(false);
        if batch.is_empty() && self.writer.check_room().is_ok() {
            self.health.set_paused(None);
        }
        Ok(())
    }
}
