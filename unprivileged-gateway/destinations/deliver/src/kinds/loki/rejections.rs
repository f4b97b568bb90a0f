//! Finds the entries that Loki has rejected or may have dropped, and decides how to send them again.

use crate::encoder::{Named, Remedy};
use crate::push::{Form, Push, Unconfirmed, source_of};
use crate::response::{Response, is_binary};
use logs::loki::push_response::{self, NO_METADATA, STREAM_LIMIT, STREAM_RATE, TOO_FAR_BEHIND};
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
                remedy = Remedy::Again;
            }
            NO_METADATA => {
                let without = select(Change { without_metadata: true, ..Change::default() })?;
                if without.raw_bytes < entries.raw_bytes {
                    entries = without;
                    remedy = Remedy::Reduced;
                }
            }
            _ => {}
        }
        let push = push.with_entries(entries, *is_late || matches!(remedy, Remedy::Again));
        // Loki writes a line for each entry.
        named.push(Named { push, numbers, remedy, reason, text: text.lines().next().unwrap_or_default().to_owned() });
    }
    if named.is_empty() { None } else { Some(named) }
}

/// Whether a response says that Loki stores nothing of the tenant, because of `block_ingestion_until`.
pub(super) fn is_blocked(response: &Response) -> bool {
    response.status == Status::Http(260) || response.message.contains("ingestion blocked")
}

/// Returns the entries that are not in `named`, so that they are sent again.
pub(super) fn other_entries(push: &Push, named: &[Named]) -> Option<Named> {
    let pushed = Pushed::read(&push.body)?;
    let is_other = |number: &usize| named.iter().all(|named| !named.numbers.contains(number));
    let numbers: BTreeSet<usize> = (0..pushed.entries()).filter(is_other).collect();
    let entries = pushed.select(Change::default(), |number| numbers.contains(&number))?;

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
    let numbers: BTreeSet<usize> = numbers.filter(|n| named.iter().all(|named| !named.numbers.contains(n))).collect();
    let push = push.with_entries(pushed.select(Change::default(), |number| numbers.contains(&number))?, false);
    let text = "Loki limits streams, and reports that only for the last stream of a push".to_owned();
    Some(Named { push, numbers, remedy: Remedy::Slower(Throttle::default()), reason: STREAM_RATE, text })
}

/// Whether Loki may have limited a stream silently. It reports a limit only for the last stream of a push.
fn is_doubtful(push: &Push, labels: &str, is_rate_limited: bool, is_count_limited: bool) -> bool {
    let Unconfirmed { by_rate, by_count, .. } = &*push.unconfirmed;
    let may_be_limited = (is_rate_limited && by_rate.contains(&source_of(labels)))
        || (is_count_limited && by_count.contains(&source_of(labels)));
    may_be_limited && push.streams.last().is_some_and(|last| last != labels)
}
