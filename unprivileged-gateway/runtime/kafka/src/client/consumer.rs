//! Reads topics as a member of a consumer group.
//!
//! Invariant: librdkafka commits only the offsets that [`Consumer::commit`] has given it. It does so periodically, and
//! before it gives up a partition.
//!
//! Every rebalance revokes all partitions, which is the only protocol that Event Hubs and older programs share.

use super::context::Context;
use super::monitor::Monitor;
use super::{errors, offsets, settings};
use crate::batch::{BATCH_BYTES_MAX, SUBSTITUTE_KEY};
use crate::{Consumer, Error, Event, Incoming, Subscription};
use bytes::Bytes;
use config::{KafkaAccess, StartAt};
use parking_lot::Mutex;
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The usual maximum of a response. A larger batch is still fetched, alone.
const FETCH_BYTES: usize = 2 << 20;
/// librdkafka fetches no more while this much waits to be polled.
const QUEUED_KIB: usize = 4 << 10;
/// The facility under which librdkafka warns that it has skipped to the oldest message.
const OFFSET_RESET: &str = "OFFSET";

/// Joins the group in the background. `report` is called on other threads too.
pub fn consumer(
    access: &KafkaAccess,
    subscription: Subscription,
    report: Box<dyn Fn(Event) + Send + Sync>,
) -> Result<Box<dyn Consumer>, Error> {
    let session_ms = subscription.session_timeout.as_millis();
    let mut properties = settings::connection(access)?;
    properties
        .set("group.id", &subscription.group)
        .set("group.protocol", "classic")
        .set("partition.assignment.strategy", "roundrobin,range")
        .set("session.timeout.ms", session_ms.to_string())
        .set("heartbeat.interval.ms", (session_ms / 3).min(3_000).to_string())
        .set("enable.auto.offset.store", "false")
        // Event Hubs allows four commits of a partition per second.
        .set("auto.commit.interval.ms", "300")
        // After an expiry, the oldest message is the next one. `from: now` is applied only to a group without offsets.
        .set("auto.offset.reset", "earliest")
        .set("fetch.max.bytes", FETCH_BYTES.to_string())
        .set("receive.message.max.bytes", (BATCH_BYTES_MAX + FETCH_BYTES).to_string())
        .set("queued.max.messages.kbytes", QUEUED_KIB.to_string())
        .set("queued.min.messages", "20000")
        .set("fetch.queue.backoff.ms", "10")
        // A postponed batch is fetched again after this time.
        .set("fetch.error.backoff.ms", "100");

    let group = Group {
        context: Context::new(access),
        subscription,
        report,
        is_paused: AtomicBool::new(false),
        was_revoked: AtomicBool::new(false),
        refusal: Mutex::default(),
    };
    let client: Arc<BaseConsumer<Group>> = Arc::new(properties.create_with_context(group).map_err(errors::setup)?);
    let topics = Vec::from_iter(client.context().subscription.topics.iter().map(String::as_str));
    client.subscribe(&topics).map_err(errors::setup)?;

    let state = client.context().clone();
    let observe = move |client: &BaseConsumer<Group>| {
        let mut health = super::monitor::health(client, &state.context, &state.subscription.topics);
        if health.errors.is_empty() {
            health.errors.extend(state.refusal.lock().clone());
        }
        (state.report)(Event::Health(health));
    };
    let monitor = Monitor::start(Arc::downgrade(&client), observe).map_err(errors::setup)?;
    Ok(Box::new(Member { _monitor: monitor, client, last_topic: Arc::default() }))
}

/// The state that librdkafka's callbacks share with the member.
struct Group {
    context: Context,
    subscription: Subscription,
    report: Box<dyn Fn(Event) + Send + Sync>,
    is_paused: AtomicBool,
    was_revoked: AtomicBool,
    /// An error that librdkafka reports only once, although it lasts. The next assignment or message ends it.
    refusal: Mutex<Option<Error>>,
}

impl Group {
    fn apply_pause(&self, client: &BaseConsumer<Group>, partitions: &TopicPartitionList) {
        let is_paused = self.is_paused.load(Ordering::Relaxed);
        let result = if is_paused { client.pause(partitions) } else { client.resume(partitions) };
        if let Err(error) = result {
            tracing::warn!(%error, is_paused, "failed to pause or resume the partitions of Kafka");
        }
    }
}

impl ClientContext for Group {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        if facility == OFFSET_RESET {
            // The text begins with the name of a thread.
            let text = text.split_once("]: ").map_or(text, |(_, rest)| rest);
            (self.report)(Event::OffsetsExpired(self.context.masked(text)));
        }
        self.context.log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        use RDKafkaErrorCode as Code;
        if let Some(
            code @ (Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::InconsistentGroupProtocol
            | Code::InvalidSessionTimeout
            | Code::UnsupportedCompressionType),
        ) = error.rdkafka_error_code()
        {
            *self.refusal.lock() = Some(errors::classify(code, self.context.masked(reason)));
        }
        self.context.error(error, reason);
    }

    fn generate_oauth_token(&self, settings: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.context.generate_oauth_token(settings)
    }
}

impl ConsumerContext for Group {
    fn pre_rebalance(&self, client: &BaseConsumer<Group>, rebalance: &Rebalance<'_>) {
        let Rebalance::Assign(partitions) = rebalance else {
            return self.was_revoked.store(true, Ordering::Relaxed);
        };
        *self.refusal.lock() = None;
        if self.subscription.from == StartAt::Now
            && let Err(error) = offsets::start_new_topics_at_end(client, partitions)
        {
            tracing::warn!(%error, "failed to find the end of a topic; a new group starts at its oldest message");
        }
    }

    /// A partition keeps its pause while it belongs to another member, so both states must be applied.
    fn post_rebalance(&self, client: &BaseConsumer<Group>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance {
            self.apply_pause(client, partitions);
        }
    }

    /// A commit that fails is repeated with the next one, and costs only duplicates.
    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        if let Err(error) = result {
            tracing::debug!(%error, "failed to commit offsets to Kafka");
        }
    }
}

struct Member {
    /// It is dropped first, so that the client closes on this thread.
    _monitor: Monitor,
    client: Arc<BaseConsumer<Group>>,
    /// Consecutive messages share the name of their topic.
    last_topic: Arc<str>,
}

impl Consumer for Member {
    fn poll(&mut self, unstored: &mut Vec<Incoming>, timeout: Duration) -> Result<(), Error> {
        let polled = self.client.poll(timeout);
        let group = self.client.context();
        if group.was_revoked.swap(false, Ordering::Relaxed) {
            unstored.clear();
        }

        match polled {
            Some(Ok(message)) => {
                if unstored.is_empty() {
                    *group.refusal.lock() = None;
                }
                if *self.last_topic != *message.topic() {
                    self.last_topic = message.topic().into();
                }
                unstored.push(incoming(&message, self.last_topic.clone()));
                Ok(())
            }
            Some(Err(KafkaError::MessageConsumptionFatal(code))) => Err(group.context.explain(code, None)),
            // librdkafka retries after any other error, and the context has seen it.
            Some(Err(_)) | None => Ok(()),
        }
    }

    fn set_paused(&mut self, is_paused: bool) {
        let group = self.client.context();
        if group.is_paused.swap(is_paused, Ordering::Relaxed) != is_paused
            && let Ok(partitions) = self.client.assignment()
        {
            group.apply_pause(&self.client, &partitions);
        }
    }

    fn commit(&mut self, stored: &[Incoming]) {
        // Of several offsets of a partition, the map keeps the last.
        let next: BTreeMap<_, _> = stored.iter().map(|it| ((&it.topic, it.partition), it.offset + 1)).collect();
        let mut offsets = TopicPartitionList::new();
        let stored = next.into_iter().try_for_each(|((topic, partition), offset)| {
            offsets.add_partition_offset(topic, partition, Offset::Offset(offset))
        });
        if let Err(error) = stored.and_then(|()| self.client.store_offsets(&offsets)) {
            tracing::debug!(%error, "failed to note offsets, so their messages may be read again");
        }
    }
}

fn incoming(message: &BorrowedMessage<'_>, topic: Arc<str>) -> Incoming {
    let key = message.key().unwrap_or_default();
    Incoming {
        topic,
        partition: message.partition(),
        offset: message.offset(),
        time_ms: message.timestamp().to_millis().and_then(|ms| u64::try_from(ms).ok()),
        key: Bytes::copy_from_slice(key),
        value: Bytes::copy_from_slice(message.payload().unwrap_or_default()),
        batch_error: key.strip_prefix(SUBSTITUTE_KEY).map(|text| String::from_utf8_lossy(text).into_owned()),
    }
}
