//! Stores a batch of messages in the WAL, and those that cannot be decoded in the quarantine.
//!
//! Each OTLP message becomes a frame, like a request. The log records of other messages share their frames. If those
//! cannot be stored together, each message is tried alone, so that only those at fault are quarantined.

use super::SOURCE;
use super::lines::{LineDecoder, Streams};
use crate::listener::body::RequestMemory;
use crate::listener::errors::RequestError;
use crate::otlp::json;
use crate::otlp::request::{Validated, kinds_of, validate};
use config::{KafkaSource, MessageEncoding};
use futures_util::future::join_all;
use http::StatusCode;
use kafka::Incoming;
use kafka::batch::BATCH_BYTES_MAX;
use metrics::relabel::RuleError;
use model::envelope::IntakeMetadata;
use model::signal::Signal;
use std::collections::HashSet;
use std::sync::Arc;
use store::Intake;
use store::budget::Budget;
use store::intake::{FrameSink, IncomingFrame};
use store::quarantine::{ItemFormat, QuarantineItem};
use store::received::ReceivedLogs;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, Unit};
use telemetry::{Telemetry, now_ns};
use wal::DestinationId;

const BATCH_BYTES_USUAL: u64 = 4 << 20;
/// The part of the memory budget that a batch may have. Its decoded form can be several times as large.
const BUDGET_DIVISOR: u64 = 16;
/// Reading pauses at this fill level of the WAL. Kafka keeps its messages, so the rest is left to other senders.
const PAUSED_FROM: f64 = 0.6;
/// It takes the place of a destination's kind in the quarantine.
const QUARANTINE_KIND: &str = "receive.kafka";

/// The topic, the partition and the offset of a message.
pub(super) type Place = (Arc<str>, i32, i64);

fn place_of(message: &Incoming) -> Place {
    (message.topic.clone(), message.partition, message.offset)
}

pub(super) struct Writer {
    name: String,
    signal: Signal,
    encoding: MessageEncoding,
    lines: LineDecoder,
    /// The name under which the records that `relabel` drops are counted.
    drop_rule: Arc<str>,
    intake: Intake,
    budget: Budget,
}

impl Writer {
    pub(super) fn new(
        name: &str,
        source: &KafkaSource,
        signal: Signal,
        intake: Intake,
        budget: Budget,
    ) -> Result<Writer, String> {
        let section = KafkaSource::section(name);
        let mut lines = LineDecoder::new(source).map_err(|RuleError { why, .. }| format!("{section}: {why}"))?;
        lines.flags_times_of_receipt = intake.store().unset_clock().is_enabled();
        let drop_rule = format!("{section}.relabel").into();
        Ok(Writer { name: name.to_owned(), signal, encoding: source.encoding, lines, drop_rule, intake, budget })
    }

    fn telemetry(&self) -> &Telemetry {
        self.intake.store().telemetry()
    }

    /// Returns the size at which a batch is full.
    pub(super) fn batch_bytes(&self) -> usize {
        BATCH_BYTES_USUAL.min(self.budget.limit() / BUDGET_DIVISOR) as usize
    }

    /// The error says why nothing should be stored now.
    pub(super) fn check_room(&self) -> Result<(), String> {
        let signal = self.signal;
        if !self.intake.serves(signal) {
            return Err(format!("{signal} have no destination"));
        }
        if self.intake.store().space().pressure(signal.name()).fraction >= PAUSED_FROM {
            return Err(format!("the {signal} WAL is more than {:.0} % full", PAUSED_FROM * 100.0));
        }
        Ok(())
    }

    /// Resolves when every message is synced. After an error, which says why, the caller must try again later.
    /// `stored` has the messages that earlier attempts have stored.
    pub(super) async fn store(&self, batch: &[Incoming], stored: &mut HashSet<Place>) -> Result<(), String> {
        self.check_room()?;
        if !self.encoding.is_otlp() && stored.is_empty() && batch.iter().all(|it| it.batch_error.is_none()) {
            match self.store_lines(batch).await {
                Ok(()) => return Ok(()),
                Err(error) if error.retry_after().is_some() => return Err(error.message()),
                Err(_) => {}
            }
        }

        let unstored = Vec::from_iter(batch.iter().filter(|it| stored.is_empty() || !stored.contains(&place_of(it))));
        // The futures run in order up to their syncs, so the frames keep the order of the messages.
        let results = join_all(unstored.iter().map(|message| self.store_or_quarantine(message))).await;
        let Some(why) = results.iter().find_map(|result| result.as_ref().err()) else { return Ok(()) };

        let succeeded = unstored.into_iter().zip(&results).filter(|(_, result)| result.is_ok());
        stored.extend(succeeded.map(|(message, _)| place_of(message)));
        Err(why.clone())
    }

    async fn store_or_quarantine(&self, message: &Incoming) -> Result<(), String> {
        let result = match &message.batch_error {
            Some(why) => Err(RequestError::TooLarge(why.clone())),
            None if self.encoding.is_otlp() => self.store_otlp(message).await,
            None => self.store_lines(std::slice::from_ref(message)).await,
        };
        match result {
            Ok(()) => Ok(()),
            Err(error) if error.retry_after().is_some() => Err(error.message()),
            Err(error) => self.quarantine(message, &error).await,
        }
    }

    fn intake_meta(&self) -> IntakeMetadata {
        IntakeMetadata { received_at: now_ns(), source: KafkaSource::source_name(&self.name), ..Default::default() }
    }

    /// If only some records are invalid, the others are stored before the error is returned.
    async fn store_otlp(&self, message: &Incoming) -> Result<(), RequestError> {
        let signal = self.signal;
        let (kind, request_kind, _) = kinds_of(signal).expect("a source has no topics of profiles");
        let mut memory = RequestMemory::new(&self.budget);
        let mut bytes = message.value.clone();
        let length = bytes.len() as u64;
        memory.grow(length).await?;

        let mut repair = None;
        if self.encoding == MessageEncoding::OtlpJson && !bytes.is_empty() {
            memory.grow((length * json::GROWTH_MAX).min(BATCH_BYTES_MAX as u64)).await?;
            let (protobuf, json_repair) = json::convert(signal, &bytes, BATCH_BYTES_MAX)?;
            (bytes, repair) = (protobuf.into(), json_repair);
        }
        let Validated { items, bytes, repair } =
            validate(kind, request_kind, bytes, repair, BATCH_BYTES_MAX, &mut memory).await?;
        if items == 0 && !is_empty_request(&message.value, &bytes, request_kind) {
            return Err(RequestError::Malformed(format!("it has no {signal} in OTLP")));
        }

        if items > 0 {
            memory.shrink_to(length + bytes.len() as u64);
            let intake_meta = self.intake_meta();
            let frame =
                IncomingFrame { signal, kind, items, intake_meta, body: vec![bytes], source: SOURCE, origin: None };
            self.intake.accept(frame).await.map_err(|refusal| RequestError::Refused(refusal, items))?;
            self.telemetry().accepted(SOURCE, signal, items.into(), length);
        }
        match repair.map_or(0, |repair| repair.malformed + repair.without_id) {
            0 => Ok(()),
            skipped => {
                Err(RequestError::Malformed(format!("{skipped} of its records are invalid, and {items} stored")))
            }
        }
    }

    async fn store_lines(&self, messages: &[Incoming]) -> Result<(), RequestError> {
        let bytes: u64 = messages.iter().map(|message| message.value.len() as u64).sum();
        let mut memory = RequestMemory::new(&self.budget);
        memory.grow(messages.iter().map(|message| self.lines.memory_for(message)).sum()).await?;

        let intake_meta = self.intake_meta();
        let Streams { streams, dropped } = self.lines.decode(messages, intake_meta.received_at)?;
        let mut logs = ReceivedLogs::new(&self.intake, SOURCE, intake_meta);
        for stream in streams {
            logs.add_stored(stream.labels, vec![stream.body.into()], stream.records);
        }
        logs.dropped(&self.drop_rule, dropped);

        let records = logs.records();
        logs.accept(&self.intake).await.map_err(|refusal| RequestError::Refused(refusal, records))?;
        self.telemetry().accepted(SOURCE, Signal::Logs, records.into(), bytes);
        Ok(())
    }

    async fn quarantine(&self, message: &Incoming, error: &RequestError) -> Result<(), String> {
        let Incoming { topic, partition, offset, .. } = message;
        // This text does not quote the message, which no stage has seen.
        let why = error.explanation(StatusCode::BAD_REQUEST).message;
        let text = format!("the message at offset {offset} of {topic}, partition {partition}, cannot be read: {why}");
        let id = DestinationId::new(QUARANTINE_KIND, &self.name);
        let item = QuarantineItem::new(&id, self.signal, 0, error.reason(), &text, ItemFormat::Message.name())
            .with_labels(format!("topic={topic} partition={partition} offset={offset}"))
            .with_payload(message.value.clone(), 1);
        self.intake.store().quarantine().store(&item).await.map_err(|refusal| refusal.message)?;

        self.telemetry().refused(SOURCE, self.signal, error.reason(), 1);
        let remedy = "Check the producer and the source's `encoding`. A new `group` then reads the topic again.";
        let finding = Finding::new(Kind::MessagesInvalid, KafkaSource::section(&self.name), text, remedy);
        self.telemetry().problems().note(finding.costing(1, Unit::MessagesAffected), EVENT_LIFETIME);
        Ok(())
    }
}

/// Whether a message without records is an empty request. Readers of OTLP ignore unknown fields, so they find no error
/// in other JSON, or in some texts.
fn is_empty_request(message: &[u8], protobuf: &[u8], kind: model::otlp::RequestKind) -> bool {
    let has_resources = model::divide::messages(protobuf, &[model::proto::otlp::request::RESOURCE_GROUPS]).next();
    let is_named = memchr::memmem::find(message, kind.json_name().as_bytes());
    has_resources.is_some() || is_named.is_some() || matches!(message.trim_ascii(), b"" | b"{}")
}
