//! Turns messages into stored records, grouped by stream and sender so that each group can become one frame.

use super::SettingsError;
use super::message::Message;
use super::streams::{Header, Placed, Streams};
use config::{SyslogReceiver, TimeSource};
use logs::parse::Failure;
use logs::record::{Fields, Record, stored};
use logs::time::{Reference, TimeZone, Written};
use model::otlp::EARLIEST_NS;
use process::{Pairs, Tally};
use std::borrow::Cow;
use std::net::IpAddr;
use std::panic::catch_unwind;
use std::sync::Arc;

/// The estimated memory of a group and its frame, without the records.
const GROUP_OVERHEAD_BYTES: usize = 512;
const SECOND_NS: u64 = 1_000_000_000;
/// An older time without a year comes from a clock that was never set. Loki would reject it by default.
const YEARLESS_AGE_NS_MAX: u64 = 7 * 86_400 * SECOND_NS;

/// The address that messages come from.
pub(super) struct Sender {
    address: IpAddr,
    text: String,
}

impl Sender {
    pub(super) fn new(address: IpAddr) -> Sender {
        Sender { address, text: address.to_canonical().to_string() }
    }

    pub(super) fn address(&self) -> IpAddr {
        self.address
    }
}

/// The records of one stream and sender.
pub(super) struct StreamRecords {
    pub(super) labels: Arc<Pairs>,
    pub(super) sender: IpAddr,
    pub(super) body: Vec<u8>,
    pub(super) records: u32,
    /// The size of the messages as they were sent.
    pub(super) message_bytes: u64,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) groups: Vec<StreamRecords>,
    /// The messages that `relabel` has dropped, and those that did not get all that the settings ask for.
    pub(super) tally: Tally,
    /// The estimated memory of the groups.
    pub(super) bytes: usize,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.tally.dropped.is_empty()
    }
}

pub(super) struct Encoder {
    /// The section and its `relabel`, as the counters name them.
    rule: Arc<str>,
    drop_rule: Arc<str>,
    streams: Streams,
    clock: Clock,
    batch: Batch,
    batch_number: u64,
    /// These buffers keep their allocations from one message to the next.
    metadata: Fields<'static>,
    name: Vec<u8>,
}

impl Encoder {
    /// Fails if the settings are invalid, which the check of the configuration has reported already.
    pub(super) fn new(section: &str, config: &SyslogReceiver) -> Result<Encoder, SettingsError> {
        let zone = config.zone().ok_or(SettingsError::UnknownZone)?;
        Ok(Encoder {
            rule: section.into(),
            drop_rule: format!("{section}.relabel").into(),
            streams: Streams::new(config).map_err(SettingsError::Relabel)?,
            clock: Clock { source: config.time, zone, last: None },
            batch: Batch::default(),
            batch_number: 0,
            metadata: Fields::default(),
            name: Vec::new(),
        })
    }

    pub(super) fn batch(&self) -> &Batch {
        &self.batch
    }

    pub(super) fn take_batch(&mut self) -> Batch {
        self.batch_number += 1;
        std::mem::take(&mut self.batch)
    }

    /// Adds one message, unless it is empty. `now` is the time of receipt in Unix nanoseconds.
    pub(super) fn add(&mut self, bytes: &[u8], is_cut: bool, sender: &Sender, now: u64) {
        let Some(last) = bytes.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r' | 0)) else { return };
        let whole =
            str::from_utf8(&bytes[..=last]).map_or_else(|_| String::from_utf8_lossy(&bytes[..=last]), Cow::from);
        // One thread reads all senders of a listener, so a panic of the parser must not end it.
        let message = catch_unwind(|| Message::parse(&whole));
        let message = message.unwrap_or_else(|_| Message { text: &whole, ..Message::default() });
        let Encoder { rule, batch, metadata, .. } = self;
        metadata.clear();
        message.write_data(metadata, &mut self.name);
        let header = header(&message, sender);
        let Some(Placed { stream, is_label, demoted }) = self.streams.place(&header, metadata, now) else {
            return batch.tally.count_drops(&self.drop_rule, 1);
        };

        let (own_time, is_time_wrong) = self.clock.time_of(&message, now);
        let fields = SyslogReceiver::FIELDS.into_iter().zip(header).zip(is_label);
        let fields = fields.filter(|(_, is_label)| !is_label).map(|(field, _)| field);
        let others = [
            ("sequence", message.sequence),
            ("original_timestamp", if is_time_wrong { message.time_text } else { "" }),
        ];
        let demoted_fields = demoted.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in fields.chain(others).chain(demoted_fields).filter(|(_, value)| !value.is_empty()) {
            metadata.set_if_absent(name.as_bytes(), value.as_bytes());
        }
        let failures = [
            (message.priority.is_none(), Failure::Format),
            (is_time_wrong, Failure::Time),
            (!demoted.is_empty(), Failure::LabelValues),
            (is_cut, Failure::Limit),
        ];
        for (_, why) in failures.into_iter().filter(|(has_failed, _)| *has_failed) {
            batch.tally.fail(rule, why);
        }

        let record = Record {
            at: stream.timeline.place(own_time.or(Some(now)), reference(now)),
            text: message.text.as_bytes().into(),
            cut: is_cut,
            parsed_level: message.level(),
            metadata: metadata.borrowed(),
            ..Record::default()
        };
        let is_open =
            |(number, at): &(u64, usize)| *number == self.batch_number && batch.groups[*at].sender == sender.address;
        let (_, at) = stream.group.filter(is_open).unwrap_or_else(|| {
            let labels = stream.labels.clone();
            let sender = sender.address;
            batch.groups.push(StreamRecords { labels, sender, body: Vec::new(), records: 0, message_bytes: 0 });
            batch.bytes += GROUP_OVERHEAD_BYTES;
            (self.batch_number, batch.groups.len() - 1)
        });
        stream.group = Some((self.batch_number, at));
        let group = &mut batch.groups[at];
        let before = group.body.len();
        stored::write(&mut group.body, &record);
        batch.bytes += group.body.len() - before;
        group.records += 1;
        group.message_bytes += bytes.len() as u64;
    }
}

/// A message without a host name is attributed to the address that it comes from.
fn header<'a>(message: &'a Message<'_>, sender: &'a Sender) -> Header<'a> {
    let Message { hostname, app_name, proc_id, msg_id, .. } = message;
    let hostname = if hostname.is_empty() { sender.text.as_str() } else { hostname };
    [hostname, app_name, proc_id, msg_id, message.severity(), message.facility(), &sender.text]
}

fn reference(now: u64) -> Reference {
    Reference { at: now, is_of_writing: false, received_at: now }
}

/// Completes the times of messages with a year and a zone.
struct Clock {
    source: TimeSource,
    zone: TimeZone,
    /// The last time that was written, the second of its receipt, and its result. Most messages repeat it.
    last: Option<(Written, u64, Option<u64>)>,
}

impl Clock {
    /// Returns the message's own time if that is to be used, and whether it has one that cannot be right.
    #[inline]
    fn time_of(&mut self, message: &Message<'_>, now: u64) -> (Option<u64>, bool) {
        if self.source == TimeSource::Receipt || message.time_text.is_empty() {
            return (None, false);
        }
        let at = message.time.and_then(|written| match self.last {
            Some((last, second, at)) if second == now / SECOND_NS && last == written => at,
            _ => {
                let earliest = if written.has_year() { EARLIEST_NS } else { now.saturating_sub(YEARLESS_AGE_NS_MAX) };
                let at = written.resolve(Some(&self.zone), &self.zone, reference(now)).filter(|at| *at >= earliest);
                self.last = Some((written, now / SECOND_NS, at));
                at
            }
        });
        (at, at.is_none())
    }
}
