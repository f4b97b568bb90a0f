//! Loki-specific delivery: the encoder's settings, and the handling of entries that Loki rejects. [`stream_rates`]
//! makes sure that Loki reports them.

mod stream_rates;

pub(crate) use stream_rates::StreamRates;

use crate::push::{Form, Push, Unconfirmed, source_of};
use crate::response::{Response, is_binary};
use logs::chunk::FileLabels;
use logs::loki::push_response::{self, NO_METADATA, STREAM_LIMIT, STREAM_RATE, TOO_FAR_BEHIND};
use logs::loki::pushed::{Change, Pushed};
use logs::loki::{Encoder, Options};
use retry::{Failure, Meaning, Override, Status, Throttle};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The uncompressed size of a push. It is large enough to be efficient, and below Loki's limits for a request, an
/// internal message (4 MiB) and a burst.
pub(crate) const PUSH_BYTES: usize = 1 << 20;

/// The label of entries that were too far behind the others of their stream. Its value is this gateway's node.
const LATE: &str = "late";

pub(crate) const OVERRIDES: &[Override] = &[
    // Loki discards everything while its operator blocks ingestion, by default with status 260.
    Override(260..=260, "", Meaning::Failed(Failure::Refused)),
    Override(200..=299, "ingestion blocked", Meaning::Failed(Failure::Refused)),
    Override(500..=500, "normalization for label name", Meaning::Invalid("server_error")),
    Override(500..=500, "label name is empty", Meaning::Invalid("server_error")),
];

/// Entries that Loki has not stored, for one reason.
pub(crate) struct Named {
    /// The entries in the form in which they are to be resent, or unchanged if there is no remedy.
    pub(crate) push: Push,
    /// Their positions in the push that was sent.
    numbers: BTreeSet<usize>,
    pub(crate) remedy: Remedy,
    pub(crate) reason: &'static str,
    /// The part of the response that describes them. It is not masked.
    pub(crate) text: String,
}

pub(crate) enum Remedy {
    None,
    OtherStream,
    WithoutMetadata,
    Slower(Throttle),
}

/// Returns the entries that a response names, if any. Loki has then stored the others.
pub(crate) fn named_entries(push: &Push, response: &Response, node: &str) -> Option<Vec<Named>> {
    let (Form::Loki { is_late }, Status::Http(status @ (400 | 429))) = (&push.form, response.status) else {
        return None;
    };
    let pushed = Pushed::read(&push.body).filter(|_| !is_binary(&response.message))?;
    let mut named = Vec::new();
    for push_response::Rejected { reason, text, entries: numbers } in
        push_response::rejected(&pushed, &response.message)
    {
        let select = |change: Change<'_>| pushed.select(change, |number| numbers.contains(&number));
        let mut entries = select(Change::default())?;
        let mut remedy = Remedy::None;
        match reason {
            STREAM_RATE | STREAM_LIMIT => {
                let bytes_per_s = push_response::stream_rate(&response.message);
                remedy = Remedy::Slower(Throttle { bytes_per_s, retry_after: response.retry_after });
            }
            // Any other 429 is the limit of the tenant, whatever streams it mentions.
            _ if status == 429 => return None,
            TOO_FAR_BEHIND if !is_late => {
                entries = select(Change { label: Some((LATE, node)), ..Change::default() })?;
                remedy = Remedy::OtherStream;
            }
            NO_METADATA => {
                let without = select(Change { without_metadata: true, ..Change::default() })?;
                if without.raw_bytes < entries.raw_bytes {
                    entries = without;
                    remedy = Remedy::WithoutMetadata;
                }
            }
            _ => {}
        }
        let push = push.with_entries(entries, *is_late || matches!(remedy, Remedy::OtherStream));
        // Loki writes a line for each entry.
        named.push(Named { push, numbers, remedy, reason, text: text.lines().next().unwrap_or_default().to_owned() });
    }
    Some(named).filter(|named| !named.is_empty())
}

/// Returns the entries of [`Push::unconfirmed`] streams that Loki may have dropped, other than those in `named`.
pub(crate) fn unconfirmed_entries(push: &Push, named: &[Named], is_rate_limited: bool) -> Option<Named> {
    let is_count_limited = named.iter().any(|named| named.reason == STREAM_LIMIT);
    let is_doubtful = |labels: &str| {
        let Unconfirmed { by_rate, by_count, .. } = &*push.unconfirmed;
        let mut lists = [(is_rate_limited, by_rate), (is_count_limited, by_count)].into_iter();
        lists.any(|(applies, streams)| applies && streams.contains(&source_of(labels)))
            && push.streams.last().is_some_and(|last| last != labels)
    };
    let pushed = push.streams.iter().any(|labels| is_doubtful(labels)).then(|| Pushed::read(&push.body))??;
    let doubtful = pushed.streams().filter(|(labels, ..)| is_doubtful(labels));
    let numbers = doubtful.flat_map(|(_, first, entries)| first..first + entries.len());
    let numbers: BTreeSet<usize> = numbers.filter(|n| named.iter().all(|named| !named.numbers.contains(n))).collect();
    let push = push.with_entries(pushed.select(Change::default(), |number| numbers.contains(&number))?, false);
    let text = "Loki limits streams, and reports that only for the last stream of a push".to_owned();
    Some(Named { push, numbers, remedy: Remedy::Slower(Throttle::default()), reason: STREAM_RATE, text })
}

pub(crate) fn encoder(config: &config::Loki, files: Arc<FileLabels>) -> Encoder {
    let mut encoder = Encoder::new(options(config, files));
    encoder.set_push_bytes(PUSH_BYTES);
    encoder
}

/// Returns the encoder's options. Together with the WAL records, they determine every byte that is sent.
pub fn options(config: &config::Loki, files: Arc<FileLabels>) -> Options {
    Options {
        files,
        external_labels: config.external_labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
        line: match config.line {
            config::LineFormat::Body => logs::loki::LineFormat::Body,
            config::LineFormat::AlloyJson => logs::loki::LineFormat::AlloyJson,
        },
        limits: logs::loki::Limits {
            line_bytes: config.limits.line as usize,
            label_names: config.limits.label_names as usize,
            label_name_bytes: config.limits.label_name as usize,
            label_value_bytes: config.limits.label_value as usize,
            metadata_bytes: config.limits.metadata as usize,
            metadata_entries: config.limits.metadata_entries as usize,
        },
    }
}
