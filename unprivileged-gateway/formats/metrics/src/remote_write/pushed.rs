//! Splits a record that was received by remote write. Unlike a scrape, it may hold a series several times, and
//! exemplars without their samples.
//!
//! Invariant: no part holds two entries of a series, and the entries of a series keep their order.
//!
//! Limitation: protocol 2 carries an exemplar only with a sample. An exemplar without one is buffered until the next
//! sample of its series. The buffer is lost at a restart, and cleared when it exceeds [`WAITING_BYTES_MAX`].

use super::{Encoder, Protocol, SplitOptions, SplitRecord, summarize};
use model::Malformed;
use model::proto::remote_write::write_request;
use model::wire::{self, Fields, Value, WireError};
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_64;

const SPLIT_OPTIONS: SplitOptions = SplitOptions { once: true, late: false };
const WAITING_BYTES_MAX: usize = 2 << 20;
/// The memory that a series in [`WaitingExemplars`] needs in addition to its exemplars.
const ENTRY_BYTES: usize = 64;

/// Encoded exemplars, by the hash of their series.
#[derive(Default)]
pub(super) struct WaitingExemplars {
    by_series: HashMap<u64, Vec<u8>>,
    bytes: usize,
}

impl WaitingExemplars {
    fn add(&mut self, series: u64, exemplars: &[u8]) {
        let waiting = self.by_series.entry(series).or_default();
        self.bytes += exemplars.len() + if waiting.is_empty() { ENTRY_BYTES } else { 0 };
        waiting.extend_from_slice(exemplars);
    }

    fn take(&mut self, series: u64) -> Option<Vec<u8>> {
        let exemplars = self.by_series.remove(&series)?;
        self.bytes -= exemplars.len() + ENTRY_BYTES;
        Some(exemplars)
    }
}

/// A `prometheus.TimeSeries` of the record.
struct SeriesEntry<'a> {
    /// The number of earlier entries of the same series.
    round: u32,
    hash: u64,
    content: &'a [u8],
}

impl Encoder {
    /// Splits a record that was received by remote write. Fails if it is malformed; none of it may be sent then.
    pub fn split_pushed(&mut self, record: &[u8]) -> Result<SplitRecord, Malformed> {
        // The sender chose to send custom buckets, so they are forwarded even to a receiver of protocol 1.
        self.sends_custom_buckets = true;
        if self.options.protocol == Protocol::Two {
            self.symbols.begin(record);
        }
        let mut split = SplitRecord::default();
        let outcome = self.entries(record).and_then(|entries| self.put_entries(&entries, &mut split));
        self.close(&mut split);
        if self.exemplars.bytes > WAITING_BYTES_MAX {
            self.exemplars = WaitingExemplars::default();
        }
        outcome.map(|()| split).map_err(|error| Malformed { part: "remote-write request", what: error.text(), at: 0 })
    }

    /// Lists the first entry of every series, then the second ones, and so on, which needs the fewest parts.
    fn entries<'a>(&mut self, record: &'a [u8]) -> Result<Vec<SeriesEntry<'a>>, WireError> {
        let mut entries = Vec::new();
        let mut rounds = HashMap::<u64, u32>::new();
        let mut without_samples = Vec::new();
        let mut fields = Fields(record);
        loop {
            let before = fields.0;
            match fields.next().transpose()? {
                None => break,
                Some((write_request::TIMESERIES, Value::Bytes(content))) => {
                    let summary = summarize(self.histogram_rules(), content)?;
                    let (labels, points) = content.split_at(summary.labels_end);
                    let hash = xxh3_64(labels);
                    if summary.tally.items() > 0 || summary.dropped_histograms.is_some() {
                        let round = *rounds.entry(hash).and_modify(|round| *round += 1).or_default();
                        entries.push(SeriesEntry { round, hash, content });
                    } else if summary.tally.exemplars > 0 {
                        self.exemplars.add(hash, points);
                        without_samples.push(SeriesEntry { round: 0, hash, content: labels });
                    }
                }
                Some(field) => {
                    let whole = &before[..before.len() - fields.0.len()];
                    self.field(field, whole, SPLIT_OPTIONS, &mut SplitRecord::default())?;
                }
            }
        }
        if self.options.protocol == Protocol::One {
            entries.extend(without_samples.into_iter().filter(|entry| rounds.insert(entry.hash, 0).is_none()));
        }
        entries.sort_by_key(|entry| entry.round);
        Ok(entries)
    }

    fn put_entries(&mut self, entries: &[SeriesEntry<'_>], split: &mut SplitRecord) -> Result<(), WireError> {
        let mut whole = Vec::new();
        for entry in entries {
            let exemplars = self.exemplars.take(entry.hash).unwrap_or_default();
            whole.clear();
            whole.push(wire::len_key(write_request::TIMESERIES));
            wire::put_varint(&mut whole, (entry.content.len() + exemplars.len()) as u64);
            let content_at = whole.len();
            whole.extend_from_slice(entry.content);
            whole.extend_from_slice(&exemplars);
            self.series(&whole[content_at..], &whole, SPLIT_OPTIONS, split)?;
        }
        Ok(())
    }
}
