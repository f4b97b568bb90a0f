//! Delivers logs, traces and metrics to the topics of Kafka or Azure Event Hubs.
//!
//! The delivery loop sees OTLP requests, so splitting, the quarantine and replays work as for OTLP. The connection
//! turns each request into [`messages`], and succeeds when all of them are stored.
//!
//! Limitation: if only some messages of a request fail, the retry repeats the others too.

mod json_lines;
mod messages;
#[cfg(test)]
mod tests;

use super::otlp;
use crate::body::Body;
use crate::connection::{Attempt, CheckError, Checked, Connection};
use crate::destination::{ConnectContext, DeliveryPolicy, Destination, EncoderContext, Encoders, Replay};
use crate::response::Response;
use bytes::Bytes;
use config::{Compression, KafkaAccess, KafkaDestination, KafkaEncoding};
use futures_util::future::BoxFuture;
use kafka::{Outgoing, Producer, ProducerOptions, TopicState};
use messages::{Keys, Layout, Unfit};
use model::divide;
use model::otlp::RequestKind;
use model::quantity::print_size;
use model::signal::Signal;
use net::http::SetupError;
use retry::{Failure, Meaning, Order};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use store::quarantine::ItemFormat;
use tokio::sync::RwLock;
use xxhash_rust::xxh3::xxh3_64;

/// Larger requests are split before they become messages, which bounds the memory of librdkafka's copies.
const REQUEST_BYTES: usize = 4 << 20;

impl Destination for KafkaDestination {
    fn request_format(&self) -> ItemFormat {
        ItemFormat::Otlp
    }

    fn adjust_policy(&self, policy: &mut DeliveryPolicy, signal: Signal) {
        let message_bytes = message_bytes(self);
        policy.retry.request_bytes = REQUEST_BYTES.max(message_bytes);
        if signal == Signal::Metrics {
            policy.retry.order = Order::Strict;
        }
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        Ok(otlp::encoders(self.series, Compression::None, context.signal))
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        let failed = |why: String| SetupError::Other { destination: context.id.to_owned(), why };
        let (kind, keys) = match context.signal {
            Signal::Logs => (RequestKind::Logs, Keys::None),
            Signal::Traces => (RequestKind::Traces, if self.key_by_trace { Keys::TraceId } else { Keys::None }),
            // The samples of a series must stay in order, so those of one gateway share a partition.
            Signal::Metrics => {
                let key = format!("{:016x}", xxh3_64(context.node.as_bytes()));
                (RequestKind::Metrics, Keys::Fixed(key.into()))
            }
            Signal::Profiles => return Err(failed("it cannot send profiles".into())),
        };
        let topic = self.topics.of(context.signal).unwrap_or_default().to_owned();

        let options = ProducerOptions {
            topic: topic.clone(),
            compression: self.compression,
            batch_bytes: message_bytes(self),
            has_small_messages: self.encoding == KafkaEncoding::Json || keys == Keys::TraceId,
        };
        let producer = kafka::producer(self.access(), options).map_err(|error| failed(error.to_string()))?;
        let value_bytes = message_bytes(self) - Outgoing::OVERHEAD_BYTES;
        let layout = Layout { kind, encoding: self.encoding, keys, value_bytes };
        Ok(Arc::new(Topic {
            access: self.access(),
            name: topic,
            layout,
            producer,
            turn: RwLock::default(),
            has_responded: false.into(),
        }))
    }

    fn replay(&self, context: EncoderContext<'_>) -> Result<Replay, SetupError> {
        let encoder = otlp::replay_encoder(self.series, Compression::None, context.signal);
        Ok(Replay { encoder, connection: self.connect(context.for_connection())? })
    }
}

fn message_bytes(to: &KafkaDestination) -> usize {
    usize::try_from(to.limits.message).unwrap_or(usize::MAX)
}

struct Topic {
    access: KafkaAccess,
    name: String,
    layout: Layout,
    producer: Box<dyn Producer>,
    /// A request holds it for writing if its messages must share their batch with no others.
    turn: RwLock<()>,
    /// Whether the last messages were stored.
    has_responded: AtomicBool,
}

impl Topic {
    /// Returns the response, and the size of the messages before compression.
    async fn write(&self, request: &Bytes) -> (Response, u64) {
        let shared_turn = self.turn.read().await;
        let (response, bytes) = self.write_messages(request).await;
        drop(shared_turn);
        if !is_too_large(&response) || divide::record_ids(self.layout.kind, request).len() != 1 {
            return (response, bytes);
        }

        // A broker refuses a whole batch, so only a record that it refuses alone can never fit.
        let _own_turn = self.turn.write().await;
        let (mut response, bytes) = self.write_messages(request).await;
        if is_too_large(&response) {
            response.meaning = Meaning::Invalid("too_large");
        }
        (response, bytes)
    }

    async fn write_messages(&self, request: &Bytes) -> (Response, u64) {
        let messages = match self.layout.messages(request) {
            Ok(messages) => messages,
            Err(Unfit::Request) => {
                return (Response::failure(Failure::TooLarge, "the request has too many messages"), 0);
            }
            Err(Unfit::Record { bytes }) => {
                // The delivery loop takes a rejection for a sign that the backend works.
                if !self.has_responded.load(Relaxed)
                    && let Err(error) = kafka::check(self.access.clone(), vec![self.name.clone()], None).await
                {
                    return (response_to(error), 0);
                }
                let (size, topic) = (print_size(bytes as u64), &self.name);
                let text = format!(
                    "a record of {size} does not fit into a message of the topic {topic}; raise `limits.message` and \
                     the topic's `max.message.bytes`"
                );
                return (invalid("too_large", &text), 0);
            }
        };

        let bytes = messages.iter().map(|message| message.value.len() as u64).sum();
        let sent = self.producer.send(messages).await;
        self.has_responded.store(sent.is_ok(), Relaxed);
        (sent.map_or_else(response_to, |()| Response::stored()), bytes)
    }

    async fn ask_broker(&self) -> Result<Checked, CheckError> {
        let refused = |response: String| CheckError::Refused { response, hint: String::new() };
        let states = kafka::check(self.access.clone(), vec![self.name.clone()], None).await;
        let states = states.map_err(|error| refused(error.to_string()))?;

        let (topic, address) = (&self.name, self.access.address());
        match states[..] {
            [TopicState { partitions: Some(_), .. }] => Ok(Checked::Found(format!("{address} has the topic {topic}"))),
            _ => Err(refused(format!(
                "{address} has no topic {topic}; create it, unless the broker does so at the first message"
            ))),
        }
    }
}

fn response_to(error: kafka::Error) -> Response {
    match error {
        kafka::Error::Invalid(text) => invalid("invalid", &text),
        kafka::Error::TooLarge(text) => Response::failure(Failure::TooLarge, &text),
        kafka::Error::Refused(text) => Response::failure(Failure::Refused, &text),
        kafka::Error::Unavailable(text) => Response::failure(Failure::Unavailable, &text),
        kafka::Error::Setup(_) | kafka::Error::NotBuiltIn => {
            Response::failure(Failure::Unreachable, &error.to_string())
        }
    }
}

fn is_too_large(response: &Response) -> bool {
    response.meaning == Meaning::Failed(Failure::TooLarge)
}

fn invalid(reason: &'static str, text: &str) -> Response {
    Response { meaning: Meaning::Invalid(reason), ..Response::failure(Failure::Refused, text) }
}

impl Connection for Topic {
    fn send<'a>(&'a self, body: Body, _: &'a str, _: Attempt) -> BoxFuture<'a, (Response, u64)> {
        Box::pin(async move { self.write(body.bytes()).await })
    }

    fn check(&self) -> BoxFuture<'_, Result<Checked, CheckError>> {
        Box::pin(self.ask_broker())
    }
}
