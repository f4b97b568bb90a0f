//! Turns messages into stored records, grouped by stream and sender so that each group can become one frame.
//!
//! A *stream* is the messages with one set of labels. A message is *cut* if its end is missing.

use super::SettingsError;
use super::clock::{Clock, MessageTime};
use super::message::Message;
use super::parse::parse;
use super::streams::{Header, Placed, Stream, Streams};
use crate::listener::notices::Notices;
use config::SyslogReceiver;
use encoding_rs::Encoding;
use logs::parse::Failure;
use logs::record::{Fields, Record, stored};
use logs::time::Reference;
use process::{Pairs, Tally};
use std::borrow::Cow;
use std::net::IpAddr;
use std::panic::catch_unwind;
use std::sync::Arc;

/// The estimated memory of a group and its frame, without the records.
const GROUP_OVERHEAD_BYTES: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// The address that messages come from.
pub(super) struct Sender {
    address: IpAddr,
    transport: Transport,
    text: String,
}

impl Sender {
    pub(super) fn new(address: IpAddr, transport: Transport) -> Sender {
        Sender { address, transport, text: address.to_canonical().to_string() }
    }

    pub(super) fn address(&self) -> IpAddr {
        self.address
    }
}

/// The records of one stream and sender.
pub(super) struct StreamRecords {
    pub(super) labels: Arc<Pairs>,
    pub(super) sender: IpAddr,
    pub(super) transport: Transport,
    pub(super) body: Vec<u8>,
    pub(super) records: u32,
    /// The size of the messages as they were sent.
    pub(super) message_bytes: u64,
}

impl StreamRecords {
    pub(super) fn new(labels: &Arc<Pairs>, sender: IpAddr, transport: Transport) -> StreamRecords {
        StreamRecords { labels: labels.clone(), sender, transport, body: Vec::new(), records: 0, message_bytes: 0 }
    }

    fn is_from(&self, sender: &Sender) -> bool {
        self.sender == sender.address && self.transport == sender.transport
    }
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

    /// Returns the index of the stream's latest group if that is in this batch and from `sender`, or else adds a group.
    #[inline]
    fn find_or_add_group(&mut self, batch_number: u64, stream: &mut Stream, sender: &Sender) -> usize {
        if let Some((number, index)) = stream.group
            && number == batch_number
            && self.groups[index].is_from(sender)
        {
            return index;
        }
        let index = self.groups.len();
        self.groups.push(StreamRecords::new(&stream.labels, sender.address, sender.transport));
        self.bytes += GROUP_OVERHEAD_BYTES;
        stream.group = Some((batch_number, index));
        index
    }

    #[inline]
    fn write_record(&mut self, group_index: usize, record: &Record<'_>, message_bytes: usize) {
        let group = &mut self.groups[group_index];
        let before = group.body.len();
        stored::write(&mut group.body, record);
        self.bytes += group.body.len() - before;
        group.records += 1;
        group.message_bytes += message_bytes as u64;
    }
}

pub(super) struct Encoder {
    pub(super) flags_times_of_receipt: bool,
    /// The section and its `relabel`, as the counters name them.
    rule: Arc<str>,
    drop_rule: Arc<str>,
    streams: Streams,
    clock: Clock,
    encoding: Option<&'static Encoding>,
    notices: Notices,
    batch: Batch,
    /// Streams outlive batches. This number shows whether the group that a stream remembers is in the current one.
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
            flags_times_of_receipt: false,
            rule: section.into(),
            drop_rule: format!("{section}.relabel").into(),
            streams: Streams::new(config).map_err(SettingsError::Relabel)?,
            clock: Clock::new(config.time, zone),
            encoding: config.encoding(),
            notices: Notices::new(section),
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
        let trimmed = &bytes[..=last];
        let whole = str::from_utf8(trimmed).map_or_else(|_| self.decode(trimmed, is_cut, sender), Cow::from);
        // One thread reads all senders of a listener, so a panic of the parser must not end it.
        let message = catch_unwind(|| parse(&whole));
        let message = message.unwrap_or_else(|_| Message { text: &whole, ..Message::default() });

        self.add_parsed(&message, bytes.len(), is_cut, sender, now);
    }

    /// Finds the stream, the time and the metadata of a message, and adds its record to the batch.
    #[inline]
    fn add_parsed(&mut self, message: &Message<'_>, message_bytes: usize, is_cut: bool, sender: &Sender, now: u64) {
        let Encoder { rule, batch, metadata, .. } = self;
        metadata.clear();
        message.write_data(metadata, &mut self.name);
        let header = header(message, sender);
        // `demoted` has the labels that exceed a limit of the streams.
        let Some(Placed { stream, is_label, demoted }) = self.streams.place(&header, metadata, now) else {
            batch.tally.count_drops(&self.drop_rule, 1);
            return;
        };

        let time = self.clock.time_of(message, now, &mut stream.has_right_zone);
        let is_time_wrong = time == MessageTime::Wrong;
        let at = match time {
            MessageTime::Valid(at) => at,
            MessageTime::Unused | MessageTime::Wrong => now,
        };

        // Whatever is not a label of the stream is kept as metadata.
        add_header_fields(metadata, &header, &is_label);
        add_metadata(metadata, "sequence", message.sequence);
        if is_time_wrong {
            add_metadata(metadata, "original_timestamp", message.time_text);
        }
        for (name, value) in &demoted {
            add_metadata(metadata, name, value);
        }

        let failures = [
            (message.priority.is_none() && message.time.is_none(), Failure::Format),
            (is_time_wrong, Failure::Time),
            (!demoted.is_empty(), Failure::LabelValues),
            (is_cut, Failure::Limit),
        ];
        for (has_failed, why) in failures {
            if has_failed {
                batch.tally.fail(rule, why);
            }
        }

        let record = Record {
            at: stream.timeline.place(Some(at), Reference::of_receipt(now)),
            has_time_of_receipt: self.flags_times_of_receipt && !matches!(time, MessageTime::Valid(_)),
            text: message.text.as_bytes().into(),
            cut: is_cut,
            parsed_level: message.level(),
            metadata: metadata.borrowed(),
            ..Record::default()
        };
        let group_index = batch.find_or_add_group(self.batch_number, stream, sender);
        batch.write_record(group_index, &record, message_bytes);
    }

    /// Decodes a message that is not valid UTF-8.
    #[cold]
    fn decode<'a>(&mut self, bytes: &'a [u8], is_cut: bool, sender: &Sender) -> Cow<'a, str> {
        // The cut may have split the last character of a message in UTF-8.
        if is_cut && str::from_utf8(bytes).is_err_and(|error| error.error_len().is_none()) {
            return String::from_utf8_lossy(bytes);
        }
        let (text, has_replaced) = self.encoding.unwrap_or(encoding_rs::UTF_8).decode_without_bom_handling(bytes);
        if has_replaced {
            self.batch.tally.fail(&self.rule, Failure::Encoding);
            let problem = "replacing bytes of a message that are invalid; set `encoding` to that of the sender";
            self.notices.warn(sender.address, problem);
        }
        text
    }
}

/// Adds the fields of the header that are not labels.
#[inline]
fn add_header_fields(metadata: &mut Fields<'static>, header: &Header<'_>, is_label: &[bool]) {
    for (index, name) in SyslogReceiver::FIELDS.into_iter().enumerate() {
        if !is_label[index] {
            add_metadata(metadata, name, header[index]);
        }
    }
}

#[inline]
fn add_metadata(metadata: &mut Fields<'static>, name: &str, value: &str) {
    if !value.is_empty() {
        metadata.set_if_absent(name.as_bytes(), value.as_bytes());
    }
}

/// A message without a host name is attributed to the address that it comes from.
fn header<'a>(message: &'a Message<'_>, sender: &'a Sender) -> Header<'a> {
    let Message { hostname, app_name, proc_id, msg_id, .. } = message;
    let hostname = if hostname.is_empty() { sender.text.as_str() } else { hostname };
    [hostname, app_name, proc_id, msg_id, message.severity(), message.facility(), &sender.text]
}
