//! The types through which a source and a destination use a client.

use bytes::Bytes;
use config::{KafkaCompression, StartAt};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "this build has no Kafka; use a released program, or build it with the default features \
         (`make run PROFILE=release`)"
    )]
    NotBuiltIn,
    /// A client cannot be made, for example because a file cannot be read.
    #[error("{0}")]
    Setup(String),
    /// The brokers cannot be reached, or cannot store messages at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// An operator must correct a credential, a right or a topic.
    #[error("{0}")]
    Refused(String),
    /// The topic's limit is lower than [`ProducerOptions::batch_bytes`].
    #[error("{0}")]
    TooLarge(String),
    /// The broker objects to the content of a message.
    #[error("{0}")]
    Invalid(String),
}

#[derive(Clone, Debug)]
pub struct ProducerOptions {
    pub topic: String,
    pub compression: KafkaCompression,
    /// The maximum size of a batch before compression. A message must be smaller by [`Outgoing::OVERHEAD_BYTES`].
    pub batch_bytes: usize,
    /// Whether messages are small, so that several of them should share a batch.
    pub has_small_messages: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Messages with one key keep their order. The others are spread over the partitions.
    pub key: Option<Bytes>,
    pub value: Bytes,
}

impl Outgoing {
    /// An upper bound of the size of the headers of a batch and a message, and of a key.
    pub const OVERHEAD_BYTES: usize = 512;
}

pub trait Producer: Send + Sync {
    /// Resolves when all in-sync replicas have every message, or else within the `timeout`. After an error, some of the
    /// messages may be stored.
    fn send(&self, messages: Vec<Outgoing>) -> BoxFuture<'_, Result<(), Error>>;
}

#[derive(Clone, Debug)]
pub struct Subscription {
    pub group: String,
    /// A name that begins with `^` is a regular expression.
    pub topics: Vec<String>,
    pub from: StartAt,
    pub session_timeout: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incoming {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
    /// The time that the producer or the broker has given it, in Unix milliseconds.
    pub time_ms: Option<u64>,
    pub key: Bytes,
    pub value: Bytes,
    /// If it is set, this stands for a whole batch that cannot be decompressed, and `value` has its compressed bytes.
    pub batch_error: Option<String>,
}

/// A member of a consumer group. Dropping it commits its offsets and leaves the group. All its methods may block, and
/// must not be called within an asynchronous runtime.
pub trait Consumer {
    /// Waits for a message, and adds it to `unstored`. It must be called at least once per minute, also while paused.
    ///
    /// When the group assigns the partitions anew, it clears `unstored`, because those messages are then read again.
    /// After an error the consumer is unusable.
    fn poll(&mut self, unstored: &mut Vec<Incoming>, timeout: Duration) -> Result<(), Error>;

    /// Stops or continues fetching, without leaving the group.
    fn set_paused(&mut self, is_paused: bool);

    /// Lets the group's offsets pass these messages. They must be all that were polled since the last call.
    fn commit(&mut self, stored: &[Incoming]);
}

/// What a consumer reports from its threads.
#[derive(Debug)]
pub enum Event {
    /// It comes every few seconds.
    Health(Health),
    /// The broker has deleted messages that the group had not read. The text names the partition and the offsets.
    OffsetsExpired(String),
}

#[derive(Debug, Default)]
pub struct Health {
    /// Why the consumer, or one of its topics, cannot read.
    pub errors: Vec<Error>,
    /// The partitions that are assigned to this consumer. It is empty if they cannot be measured.
    pub lags: Vec<Lag>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lag {
    pub topic: String,
    pub partition: i32,
    /// The offset of the next message to read.
    pub position: i64,
    /// The offset of the next message to be written.
    pub end: i64,
}

impl Lag {
    pub fn messages(&self) -> u64 {
        u64::try_from(self.end - self.position).unwrap_or(0)
    }
}

/// What a broker says about a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicState {
    pub name: String,
    /// It is `None` if the topic does not exist.
    pub partitions: Option<usize>,
}
