//! Asks the brokers every few seconds whether a consumer's topics exist, and how far behind it is.
//!
//! librdkafka's own statistics learn the end of a partition only from fetches, so they would freeze during a pause.

use super::context::Context;
use super::offsets::{self, TIMEOUT};
use crate::{Error, Health, Lag, TopicState};
use model::pattern::{Budget, Search};
use rdkafka::Offset;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use std::io;
use std::sync::Weak;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

/// A thread that runs until this is dropped.
pub(super) struct Monitor(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Monitor {
    pub(super) fn start<T: Send + Sync + 'static>(
        client: Weak<T>,
        observe: impl Fn(&T) + Send + 'static,
    ) -> io::Result<Monitor> {
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout)
                && let Some(client) = client.upgrade()
            {
                observe(&client);
            }
        };
        Ok(Monitor(Some((stop, thread::Builder::new().name("kafka-monitor".into()).spawn(run)?))))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // A panic has been printed already.
            let _ = thread.join();
        }
    }
}

pub(super) fn health<C: ConsumerContext>(client: &BaseConsumer<C>, context: &Context, topics: &[String]) -> Health {
    let mut health = Health::default();
    for topic in topics.iter().filter(|topic| !topic.starts_with('^')) {
        match topic_state(client, context, topic) {
            Ok(TopicState { partitions: Some(_), .. }) => {}
            Ok(_) => health.errors.push(context.explain(RDKafkaErrorCode::UnknownTopicOrPartition, Some(topic))),
            Err(error @ Error::Refused(_)) if !health.errors.contains(&error) => health.errors.push(error),
            // The requests for the other topics would time out too.
            Err(error) => return Health { errors: vec![error], lags: Vec::new() },
        }
    }

    // Listing all topics is costly, and a member that has partitions has found some.
    if health.errors.is_empty() && client.assignment().is_ok_and(|assigned| assigned.count() == 0) {
        health.errors.extend(expect_matches(client, context, topics).err());
    }
    match lags(client) {
        Ok(lags) => health.lags = lags,
        Err(error) if health.errors.is_empty() => health.errors.push(explain(context, &error, None)),
        Err(_) => {}
    }
    health
}

/// Fails if one of the regular expressions among `topics` matches no topic.
pub(super) fn expect_matches<C: ConsumerContext>(
    client: &BaseConsumer<C>,
    context: &Context,
    topics: &[String],
) -> Result<(), Error> {
    let expressions = Vec::from_iter(topics.iter().filter(|topic| topic.starts_with('^')));
    if expressions.is_empty() {
        return Ok(());
    }

    let metadata = client.fetch_metadata(None, TIMEOUT).map_err(|error| explain(context, &error, None))?;
    for expression in expressions {
        let search = Search::new(expression, &mut Budget::default()).map_err(super::errors::setup)?;
        if !metadata.topics().iter().any(|topic| search.is_match(topic.name().as_bytes())) {
            return Err(Error::Refused(format!("`{expression}` matches no topic that this user may read; correct it")));
        }
    }
    Ok(())
}

fn explain(context: &Context, error: &KafkaError, topic: Option<&str>) -> Error {
    context.explain(error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail), topic)
}

pub(super) fn topic_state<C: ConsumerContext>(
    client: &BaseConsumer<C>,
    context: &Context,
    topic: &str,
) -> Result<TopicState, Error> {
    let metadata = client.fetch_metadata(Some(topic), TIMEOUT).map_err(|error| explain(context, &error, None))?;
    let partitions = match metadata.topics().first().map(|found| (found, found.error().map(RDKafkaErrorCode::from))) {
        Some((found, None)) => Some(found.partitions().len()),
        None | Some((_, Some(RDKafkaErrorCode::UnknownTopicOrPartition))) => None,
        Some((_, Some(code))) => return Err(context.explain(code, Some(topic))),
    };
    Ok(TopicState { name: topic.to_owned(), partitions })
}

fn lags<C: ConsumerContext>(client: &BaseConsumer<C>) -> KafkaResult<Vec<Lag>> {
    let assigned = client.assignment()?;
    if assigned.count() == 0 {
        return Ok(Vec::new());
    }

    let ends = offsets::known(&offsets::limits(client, &assigned, Offset::End)?);
    let mut positions = offsets::known(&client.position()?);
    // librdkafka knows a position only after the partition's first message.
    if positions.len() < ends.len() {
        let committed = offsets::known(&client.committed_offsets(assigned.clone(), TIMEOUT)?);
        for (partition, oldest) in offsets::known(&offsets::limits(client, &assigned, Offset::Beginning)?) {
            let position = committed.get(&partition).map_or(oldest, |committed| oldest.max(*committed));
            positions.entry(partition).or_insert(position);
        }
    }

    let mut lags = Vec::new();
    for (key, end) in ends {
        if let Some(&position) = positions.get(&key) {
            lags.push(Lag { topic: key.0, partition: key.1, position, end });
        }
    }
    Ok(lags)
}
