//! Writes messages to one topic, and waits until all in-sync replicas have them.
//!
//! librdkafka's queue holds only the messages that a caller is waiting for. Its own retries repeat no message, because
//! it is idempotent. After a failure the client is replaced, so that the next attempt reads the credentials again and
//! knows the topic as it is then.

use super::context::Context;
use super::{errors, settings};
use crate::{Error, Outgoing, Producer, ProducerOptions};
use config::{KafkaAccess, KafkaCompression};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// librdkafka looks for messages that have timed out once per second.
const TIMEOUT_SCAN: Duration = Duration::from_secs(2);

/// It connects when the first messages are sent.
pub fn producer(access: KafkaAccess, options: ProducerOptions) -> Result<Box<dyn Producer>, Error> {
    Ok(Box::new(TopicProducer { access, options, client: Mutex::default() }))
}

struct TopicProducer {
    access: KafkaAccess,
    options: ProducerOptions,
    client: Mutex<Option<Arc<Client>>>,
}

/// The producer is `None` only while it is dropped.
struct Client(Option<ThreadedProducer<Reports>>);

impl Drop for Client {
    /// Closing waits for librdkafka's threads, one of which may be resolving a name.
    fn drop(&mut self) {
        let producer = self.0.take();
        // If there is no thread, the producer is dropped here.
        let _ = std::thread::Builder::new().name("kafka-close".into()).spawn(|| drop(producer));
    }
}

/// The messages of one call, until each has been confirmed or has failed.
struct Pending {
    unreported: AtomicUsize,
    first_error: Mutex<Option<RDKafkaErrorCode>>,
    all_reported: Notify,
}

impl Pending {
    fn report(&self, error: Option<&KafkaError>) {
        if let Some(error) = error {
            self.first_error.lock().get_or_insert(error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail));
        }
        if self.unreported.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.all_reported.notify_one();
        }
    }
}

struct Reports(Context);

impl ClientContext for Reports {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.0.log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.0.error(error, reason);
    }

    fn generate_oauth_token(&self, settings: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.0.generate_oauth_token(settings)
    }
}

impl ProducerContext for Reports {
    type DeliveryOpaque = Arc<Pending>;

    fn delivery(&self, result: &DeliveryResult<'_>, pending: Arc<Pending>) {
        pending.report(result.as_ref().err().map(|(error, _)| error));
    }
}

impl TopicProducer {
    fn client(&self) -> Result<Arc<Client>, Error> {
        let mut current = self.client.lock();
        if let Some(client) = &*current {
            return Ok(client.clone());
        }

        let ProducerOptions { compression, batch_bytes, has_small_messages, .. } = self.options;
        let codec = match compression {
            KafkaCompression::None => "none",
            KafkaCompression::Gzip => "gzip",
            KafkaCompression::Snappy => "snappy",
            KafkaCompression::Lz4 => "lz4",
            KafkaCompression::Zstd => "zstd",
        };
        let timeout_ms = self.access.common.timeout.as_millis().to_string();
        let mut properties = settings::connection(&self.access)?;
        properties
            .set("acks", "all")
            .set("enable.idempotence", "true")
            .set("message.timeout.ms", &timeout_ms)
            .set("request.timeout.ms", &timeout_ms)
            .set("message.max.bytes", batch_bytes.to_string())
            .set("batch.size", batch_bytes.to_string())
            .set("batch.num.messages", if has_small_messages { "100000" } else { "1" })
            .set("linger.ms", if has_small_messages { "5" } else { "0" })
            // A burst of large messages would otherwise go to one partition.
            .set("sticky.partitioning.linger.ms", if has_small_messages { "10" } else { "0" })
            // The caller bounds what it sends at a time.
            .set("queue.buffering.max.messages", "0")
            .set("compression.codec", codec)
            // The OpenTelemetry Collector chooses the same partition for a key.
            .set("partitioner", "fnv1a_random")
            // A topic that the broker does not create is reported as missing after this time.
            .set("topic.metadata.propagation.max.ms", "2000");

        let producer = properties.create_with_context(Reports(Context::new(&self.access))).map_err(errors::setup)?;
        Ok(current.insert(Arc::new(Client(Some(producer)))).clone())
    }

    async fn send_with(&self, producer: &ThreadedProducer<Reports>, messages: Vec<Outgoing>) -> Result<(), Error> {
        let pending = Arc::new(Pending {
            unreported: AtomicUsize::new(messages.len()),
            first_error: Mutex::default(),
            all_reported: Notify::new(),
        });
        let topic = &self.options.topic;
        for Outgoing { key, value } in messages {
            let mut record = BaseRecord::<[u8], [u8], _>::with_opaque_to(topic, pending.clone()).payload(&value);
            record.key = key.as_deref();
            if let Err((error, _)) = producer.send(record) {
                pending.report(Some(&error));
            }
        }

        let timeout = self.access.common.timeout + TIMEOUT_SCAN;
        let code = match tokio::time::timeout(timeout, pending.all_reported.notified()).await {
            Ok(()) => *pending.first_error.lock(),
            Err(_) => Some(RDKafkaErrorCode::MessageTimedOut),
        };
        let Some(code) = code else { return Ok(()) };
        let code = producer.client().fatal_error().map_or(code, |(fatal, _)| fatal);
        Err(producer.context().0.explain(code, Some(topic)))
    }
}

impl Producer for TopicProducer {
    fn send(&self, messages: Vec<Outgoing>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if messages.is_empty() {
                return Ok(());
            }
            let client = self.client()?;
            let producer = client.0.as_ref().expect("only a dropped client has no producer");
            let result = self.send_with(producer, messages).await;

            if matches!(result, Err(Error::Unavailable(_) | Error::Refused(_))) {
                self.client.lock().take_if(|current| Arc::ptr_eq(current, &client));
            }
            result
        })
    }
}
