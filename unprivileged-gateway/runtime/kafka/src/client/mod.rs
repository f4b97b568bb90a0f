//! The clients, which librdkafka implements.

mod consumer;
mod context;
mod errors;
mod monitor;
mod offsets;
mod producer;
mod settings;

pub use consumer::consumer;
pub use producer::producer;

use crate::{Error, TopicState};
use config::KafkaAccess;
use context::Context;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use std::time::{Duration, Instant};

/// How long a check waits for the brokers.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// Between two attempts, a check serves the requests for tokens and learns of errors.
const CHECK_ATTEMPT: Duration = Duration::from_secs(1);

/// Asks the brokers about topics, and whether the offsets of `group` may be read. It creates and joins nothing. A
/// regular expression has no state, but must match some topic.
pub async fn check(access: KafkaAccess, topics: Vec<String>, group: Option<String>) -> Result<Vec<TopicState>, Error> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // The thread is not awaited, because the client can take long to close.
    let ask = move || match CheckClient::new(&access, group) {
        Ok(client) => drop(sender.send(client.check(&topics))),
        Err(error) => drop(sender.send(Err(error))),
    };
    std::thread::Builder::new().name("kafka-check".into()).spawn(ask).map_err(errors::setup)?;
    receiver.await.map_err(errors::setup)?
}

struct CheckClient {
    consumer: BaseConsumer<Context>,
    has_group: bool,
    deadline: Instant,
}

impl CheckClient {
    fn new(access: &KafkaAccess, group: Option<String>) -> Result<CheckClient, Error> {
        let mut properties = settings::connection(access)?;
        if let Some(group) = &group {
            properties.set("group.id", group).set("enable.auto.commit", "false");
        }
        let consumer = properties.create_with_context(Context::new(access)).map_err(errors::setup)?;
        Ok(CheckClient { consumer, has_group: group.is_some(), deadline: Instant::now() + CHECK_TIMEOUT })
    }

    fn check(&self, topics: &[String]) -> Result<Vec<TopicState>, Error> {
        let names = || topics.iter().map(String::as_str).filter(|topic| !topic.starts_with('^'));
        self.retry(|| self.consumer.fetch_metadata(names().next(), CHECK_ATTEMPT))?;
        monitor::expect_matches(&self.consumer, self.consumer.context(), topics)?;
        let states: Vec<TopicState> = names()
            .map(|topic| monitor::topic_state(&self.consumer, self.consumer.context(), topic))
            .collect::<Result<_, _>>()?;

        if self.has_group
            && let Some(state) = states.iter().find(|state| state.partitions.is_some())
        {
            let mut partitions = TopicPartitionList::new();
            partitions.add_partition_offset(&state.name, 0, Offset::Invalid).map_err(errors::setup)?;
            let offsets = self.retry(|| self.consumer.committed_offsets(partitions.clone(), CHECK_ATTEMPT));
            // A timeout is no failure, because a new cluster needs longer to elect the coordinator of its first group.
            if let Err(refused @ Error::Refused(_)) = offsets {
                return Err(refused);
            }
        }
        Ok(states)
    }

    fn retry<T>(&self, request: impl Fn() -> rdkafka::error::KafkaResult<T>) -> Result<T, Error> {
        loop {
            while self.consumer.poll(Duration::from_millis(10)).is_some() {}
            let code = match request() {
                Ok(response) => return Ok(response),
                Err(error) => error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail),
            };

            while self.consumer.poll(Duration::from_millis(10)).is_some() {}
            let error = self.consumer.context().explain(code, None);
            if matches!(error, Error::Refused(_)) || Instant::now() >= self.deadline {
                return Err(error);
            }
        }
    }
}
