//! Writes and reads messages of Kafka through librdkafka, for `send.kafka` and `receive.kafka` (ADR 59).
//!
//! This crate knows brokers, credentials, groups and offsets, and nothing about records. Without the feature
//! `librdkafka` it has the same interface, and every client fails with [`Error::NotBuiltIn`].
//!
//! Invariants: no thread runs before a client is used. The text of an error contains no secret.
//!
//! # Where to start
//!
//! - `client/settings.rs` turns the configuration into librdkafka's properties, and `client/context.rs` gives it
//!   tokens.
//! - `client/producer.rs` writes. `client/consumer.rs` reads, and `client/monitor.rs` measures its lag.
//! - `batch.rs` bounds the memory of compressed messages.

pub mod batch;
#[cfg(feature = "librdkafka")]
mod client;
mod interface;

#[cfg(feature = "librdkafka")]
pub use client::{check, consumer, producer};
pub use interface::{
    Consumer, Error, Event, Health, Incoming, Lag, Outgoing, Producer, ProducerOptions, Subscription, TopicState,
};
#[cfg(not(feature = "librdkafka"))]
pub use not_built_in::{check, consumer, producer};

pub const IS_BUILT_IN: bool = cfg!(feature = "librdkafka");

#[cfg(not(feature = "librdkafka"))]
mod not_built_in {
    use crate::{Consumer, Error, Event, Producer, ProducerOptions, Subscription, TopicState};
    use config::KafkaAccess;

    pub fn producer(_: KafkaAccess, _: ProducerOptions) -> Result<Box<dyn Producer>, Error> {
        Err(Error::NotBuiltIn)
    }

    pub fn consumer(
        _: &KafkaAccess,
        _: Subscription,
        _: Box<dyn Fn(Event) + Send + Sync>,
    ) -> Result<Box<dyn Consumer>, Error> {
        Err(Error::NotBuiltIn)
    }

    pub async fn check(_: KafkaAccess, _: Vec<String>, _: Option<String>) -> Result<Vec<TopicState>, Error> {
        Err(Error::NotBuiltIn)
    }
}
