//! Divides and settles requests with the help of the [`crate::sieve`].
//!
//! The sieve remembers which streams the destination accepts. To *sift* a request is to move the other, *doubtful*
//! streams into a request of their own. Each further request costs *tokens*, which pushed requests earn.

use crate::backlog::BacklogKey;
use crate::entry::{Entry, Sifted};
use crate::sieve::{HALVING_TOKENS, key_of};
use crate::{Cause, Engine, Fate, Invalid, Record, Request};
use std::time::Instant;

/// An accepted half earns this many tokens.
const REFUND_TOKENS: i64 = 4;
/// Two times that differ by more than this may get different verdicts from the destination.
const OLDER_BY_S: u64 = 60;
/// One stream is remembered for each this many bytes of the engine's window.
const WINDOW_BYTES_PER_STREAM: usize = 8;

// The numbers of the two parts of a request, for `Request::partition`.
const TRUSTED: usize = 0;
const DOUBTFUL: usize = 1;

/// Assigns the records that are much older than the newest one to the doubtful part. Returns `None` if there are none.
fn parts_by_age(records: &[Record]) -> Option<Vec<usize>> {
    let newest_s = records.iter().map(|record| record.time_s).max()?;
    let part_of: Vec<usize> =
        records.iter().map(|record| if record.time_s + OLDER_BY_S < newest_s { DOUBTFUL } else { TRUSTED }).collect();
    if part_of.contains(&DOUBTFUL) { Some(part_of) } else { None }
}

/// What the sieve has done with a refused request.
pub(crate) enum Sifting<R> {
    Split,
    Settled(R, Fate),
    /// The destination has stored nothing, and the request must be searched like any other.
    Unchanged(Box<Entry<R>>),
}

impl<R: Request> Engine<R> {
    /// Moves the streams that are not known to be accepted out of an entry. Returns whether it was split.
    pub(crate) fn sift(&mut self, key: BacklogKey, now: Instant) -> bool {
        let Some(entry) = self.backlog.entries.get_mut(&key) else { return false };
        if entry.sifted != Sifted::No {
            return false;
        }
        self.sieve.advance_period(now);
        if !self.sieve.is_active() {
            return false;
        }

        let records = entry.request.records();
        let mut part_of = Vec::with_capacity(records.len());
        for record in &records {
            let is_accepted = self.sieve.renew_if_accepted(record);
            part_of.push(if is_accepted { TRUSTED } else { DOUBTFUL });
        }
        if let Some(accepted) = part_of.iter().position(|part| *part == TRUSTED) {
            self.sieve.usual_time_s = Some(records[accepted].time_s);
        }
        let has_doubtful = part_of.contains(&DOUBTFUL);
        entry.sifted = if has_doubtful { Sifted::Doubtful } else { Sifted::Accepted };
        if !has_doubtful || !part_of.contains(&TRUSTED) {
            return false;
        }

        let Some(parts) = entry.request.partition(&part_of, 2) else { return false };
        let Some(entry) = self.backlog.remove(key) else { return false };
        self.sieve.spend(1);
        for (part, sifted) in parts.into_iter().zip([Sifted::Accepted, Sifted::Doubtful]) {
            self.backlog.insert(key, Entry { sifted, ..entry.part(part) });
        }
        true
    }

    /// Remembers the streams of an accepted request, as far as there is room.
    pub(crate) fn sift_accepted(&mut self, entry: &Entry<R>, now: Instant) {
        if entry.sifted == Sifted::Accepted {
            return;
        }
        self.sieve.advance_period(now);
        if !self.sieve.is_active() {
            return;
        }

        self.sieve.earn(if entry.sifted == Sifted::Half { REFUND_TOKENS } else { 0 });
        let records = entry.request.records();
        self.sieve.usual_time_s = records.first().map(|record| record.time_s);
        let remembered = self.sieve.accepted.len() + self.sieve.accepted_earlier.len();
        let room = (self.options.window_bytes / WINDOW_BYTES_PER_STREAM).saturating_sub(remembered);
        self.sieve.accepted.extend(records.iter().map(key_of).take(room));
    }

    /// Whether a refusal for the time of one record applies to all, because they have the same source and time.
    fn are_all_refused_for_time(&self, records: &[Record], why: Invalid) -> bool {
        let first = records.first().copied().unwrap_or_default();
        // Prometheus also calls a sample too old that is only older than the last one of its own series.
        let is_unusual = self.sieve.usual_time_s.is_some_and(|usual| usual.abs_diff(first.time_s) > OLDER_BY_S);
        let is_time_refused = first.time_s > 0 && (why.is_rest_stored || is_unusual);
        is_time_refused && records.iter().all(|record| record.source == first.source && record.time_s == first.time_s)
    }

    /// Rejects a request if all of its records are invalid. Otherwise splits it by age or in halves, while tokens last.
    pub(crate) fn sift_refused(&mut self, key: BacklogKey, entry: Entry<R>, why: Invalid, now: Instant) -> Sifting<R> {
        let is_of_time = why.cause == Cause::Time;
        // The sieve handles two cases: the valid records were stored, or records were refused for their time.
        if !why.is_rest_stored && !is_of_time {
            return Sifting::Unchanged(Box::new(entry));
        }
        let records = entry.request.records();
        self.sieve.refused(&records, now);

        if records.len() <= 1 || (is_of_time && self.are_all_refused_for_time(&records, why)) {
            return Sifting::Settled(entry.request, Fate::Rejected);
        }

        if is_of_time
            && self.sieve.tokens > 0
            && let Some(part_of) = parts_by_age(&records)
            && let Some(parts) = entry.request.partition(&part_of, 2)
        {
            self.sieve.spend(2);
            for part in parts {
                self.backlog.insert(key, Entry { sifted: Sifted::Doubtful, ..entry.part(part) });
            }
            return Sifting::Split;
        }

        if !why.is_rest_stored {
            return Sifting::Unchanged(Box::new(entry));
        }
        // The valid records are stored already. Halving only finds out which ones were not, so it may be skipped.
        if self.sieve.is_spent || entry.is_single() {
            return Sifting::Settled(entry.request, Fate::Unconfirmed);
        }
        self.sieve.spend(HALVING_TOKENS);
        self.backlog.insert_halves(key, Entry { sifted: Sifted::Half, ..entry }, &records);
        Sifting::Split
    }
}
