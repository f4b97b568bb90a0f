//! Finds the entries that Loki has rejected or may have dropped, and decides how to send them again.
//!
//! A response *names* the entries that it reports as not stored. An entry's *number* is its position in the push.

use crate::encoder::{Named, Remedy};
use crate::push::{Form, Push, Unconfirmed, source_of};
use crate::response::{Response, is_binary};
use logs::loki::push_response::{self, NO_METADATA, Rejected, STREAM_LIMIT, STREAM_RATE, TOO_FAR_BEHIND};
use logs::loki::pushed::{Change, Pushed};
use retry::{Status, Throttle};
use std::collections::BTreeSet;

/// The label of entries that were too far behind the others of their stream. Its value is this gateway's node.
const LATE: &str = "late";

/// Returns the entries that a response names, if any. Loki has then stored the others.
pub(crate) fn named_entries(push: &Push, response: &Response, node: &str) -> Option<Vec<Named>> {
    let (Form::Loki { is_late }, Status::Http(status @ (400 | 429))) = (&push.form, response.status) else {
        return None;
    };
    if response.is_truncated || is_binary(&response.message) {
        return None;
    }

    let pushed = Pushed::read(&push.body)?;
    let mut named = Vec::new();
    for rejected in push_response::rejected(&pushed, &response.message) {
        // A 429 for any reason but these two is the limit of the tenant, whatever streams it mentions.
        if status == 429 && !matches!(rejected.reason, STREAM_RATE | STREAM_LIMIT) {
            return None;
        }

        let (remedy, entries) = choose_remedy(&pushed, &rejected, response, *is_late, node)?;
        let has_late_label = *is_late || matches!(remedy, Remedy::Again);
        named.push(Named {
            push: push.with_entries(entries, has_late_label),
            numbers: rejected.entries,
            remedy,
            reason: rejected.reason,
            // Loki writes a line for each entry.
            text: rejected.text.lines().next().unwrap_or_default().to_owned(),
        });
    }
    if named.is_empty() { None } else { Some(named) }
}

/// Returns the remedy for rejected entries, and the entries in the form that it needs. `is_late` says that they have
/// the label [`LATE`] already.
fn choose_remedy(
    pushed: &Pushed,
    rejected: &Rejected,
    response: &Response,
    is_late: bool,
    node: &str,
) -> Option<(Remedy, logs::loki::Push)> {
    let unchanged = select(pushed, &rejected.entries, Change::default())?;
    match rejected.reason {
        STREAM_LIMIT => {
            Some((Remedy::Later(Throttle { bytes_per_s: None, retry_after: response.retry_after }), unchanged))
        }
        STREAM_RATE => {
            let bytes_per_s = push_response::stream_rate(&response.message);
            Some((Remedy::Slower(Throttle { bytes_per_s, retry_after: response.retry_after }), unchanged))
        }
        TOO_FAR_BEHIND if !is_late => {
            let labelled =
                select(pushed, &rejected.entries, Change { label: Some((LATE, node)), ..Change::default() })?;
            Some((Remedy::Again, labelled))
        }
        NO_METADATA => {
            let reduced = select(pushed, &rejected.entries, Change { without_metadata: true, ..Change::default() })?;
            let had_metadata = reduced.raw_bytes < unchanged.raw_bytes;
            Some(if had_metadata { (Remedy::Reduced, reduced) } else { (Remedy::None, unchanged) })
        }
        _ => Some((Remedy::None, unchanged)),
    }
}

/// Encodes a push with only the entries that have these numbers.
fn select(pushed: &Pushed, numbers: &BTreeSet<usize>, change: Change<'_>) -> Option<logs::loki::Push> {
    pushed.select(change, |number| numbers.contains(&number))
}

fn is_named(named: &[Named], number: usize) -> bool {
    named.iter().any(|entries| entries.numbers.contains(&number))
}

/// Whether a response says that Loki stores nothing of the tenant, because of `block_ingestion_until`.
pub(super) fn is_blocked(response: &Response) -> bool {
    response.status == Status::Http(260) || response.message.contains("ingestion blocked")
}

/// Returns the entries that are not in `named`, so that they are sent again.
pub(super) fn other_entries(push: &Push, named: &[Named]) -> Option<Named> {
    let pushed = Pushed::read(&push.body)?;
    let numbers: BTreeSet<usize> = (0..pushed.entries()).filter(|number| !is_named(named, *number)).collect();
    let entries = select(&pushed, &numbers, Change::default())?;

    let push = push.with_entries(entries, matches!(push.form, Form::Loki { is_late: true }));
    Some(Named { push, numbers, remedy: Remedy::Again, reason: "refused", text: String::new() })
}

/// Returns the entries of [`Push::unconfirmed`] streams that Loki may have dropped, other than those in `named`.
pub(crate) fn unconfirmed_entries(push: &Push, named: &[Named], is_rate_limited: bool) -> Option<Named> {
    let is_count_limited = named.iter().any(|named| named.reason == STREAM_LIMIT);
    let may_be_dropped = |labels: &str| is_doubtful(push, labels, is_rate_limited, is_count_limited);
    if !push.streams.iter().any(|labels| may_be_dropped(labels)) {
        return None;
    }

    let pushed = Pushed::read(&push.body)?;
    let doubtful = pushed.streams().filter(|(labels, ..)| may_be_dropped(labels));
    let numbers = doubtful.flat_map(|(_, first, entries)| first..first + entries.len());
    let numbers: BTreeSet<usize> = numbers.filter(|number| !is_named(named, *number)).collect();
    let push = push.with_entries(select(&pushed, &numbers, Change::default())?, false);
    let text = "Loki limits streams, and reports that only for the last stream of a push".to_owned();
    if is_count_limited {
        return Some(Named { push, numbers, remedy: Remedy::Later(Throttle::default()), reason: STREAM_LIMIT, text });
    }
    Some(Named { push, numbers, remedy: Remedy::Slower(Throttle::default()), reason: STREAM_RATE, text })
}

/// Whether Loki may have limited a stream silently. It reports a limit only for the last stream of a push.
fn is_doubtful(push: &Push, labels: &str, is_rate_limited: bool, is_count_limited: bool) -> bool {
    let Unconfirmed { by_rate, by_count, .. } = &*push.unconfirmed;
    let may_be_limited = (is_rate_limited && by_rate.contains(&source_of(labels)))
        || (is_count_limited && by_count.contains(&source_of(labels)));
    may_be_limited && push.streams.last().is_some_and(|last| last != labels)
}
