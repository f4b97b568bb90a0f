//! Builds the labels of a series from OTLP attributes.
//!
//! The point overrides the scope, which overrides the resource, and an empty value removes a label. As in Prometheus,
//! attributes that map to the same label are joined with `;` in name order. Labels are sorted for each point.

use crate::series::{LABEL_BYTES_MAX, LABELS_MAX};
use model::any_value::{Any, EncodeError, key_value, text};
use model::labels::NAME;
use model::metric_names::put_label;
use model::otlp;
use model::proto::remote_write::{label, time_series};
use model::wire::{len_key, put_bytes, put_varint, varint_len};

/// Two labels are reserved for `__name__` and for `le` or `quantile`.
const OWN_LABELS_MAX: usize = LABELS_MAX - 2;

/// The offsets in the text of the attribute name, the label name, the value, and the end of the value.
#[derive(Clone, Copy, Debug)]
struct Pair {
    /// This equals `name` if the label does not come from an attribute.
    key: u32,
    name: u32,
    value: u32,
    end: u32,
}

#[derive(Debug, Default)]
pub(super) struct LabelBuilder {
    text: Vec<u8>,
    pairs: Vec<Pair>,
    /// The effective `pairs`, sorted by name.
    sorted: Vec<Pair>,
    /// The encoded form of `sorted`, with the end offset of each label. All series of a point reuse it.
    written: Vec<u8>,
    ends: Vec<usize>,
}

/// The end of a layer of labels: resource, scope or point.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LayerEnd {
    text: usize,
    pairs: usize,
}

/// Metric names come in two parts, so that `_bucket` need not be concatenated for each series.
pub(super) type Name<'a> = (&'a str, &'static str);

impl LabelBuilder {
    pub(super) fn mark(&self) -> LayerEnd {
        LayerEnd { text: self.text.len(), pairs: self.pairs.len() }
    }

    /// Removes everything added after the mark.
    pub(super) fn back_to(&mut self, mark: LayerEnd) {
        self.text.truncate(mark.text);
        self.pairs.truncate(mark.pairs);
    }

    /// Adds a label whose name is already sanitised. An empty value is ignored.
    pub(super) fn set(&mut self, name: impl AsRef<[u8]>, value: &[u8]) {
        if value.is_empty() {
            return;
        }
        let from = self.text.len();
        self.text.extend_from_slice(name.as_ref());
        let middle = self.text.len();
        self.text.extend_from_slice(value);
        self.pairs.push(self.pair([from, from, middle]));
    }

    /// Adds a label, or appends the value after a `;` if the label already has another one.
    pub(super) fn join(&mut self, name: &str, value: &[u8]) {
        let earlier = self.pairs.iter().rfind(|pair| self.name(**pair) == name.as_bytes());
        match earlier.map(|pair| self.value(*pair)).filter(|earlier| !earlier.is_empty() && *earlier != value) {
            Some(earlier) => self.set(name, &[earlier, b";", value].concat()),
            None => self.set(name, value),
        }
    }

    /// Returns the names and values that resulted from the last [`LabelBuilder::sort_and_dedup`].
    pub(super) fn labels(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.sorted.iter().map(|pair| (self.name(*pair), self.value(*pair)))
    }

    /// Adds an OTLP `KeyValue`, with its name sanitised and its value formatted as text.
    pub(super) fn attribute(&mut self, kv: &[u8]) -> Result<(), EncodeError> {
        match self.plain_attribute(kv) {
            Err(EncodeError::DuplicateField) => self.plain_attribute(&otlp::merged_attribute(kv)?),
            result => result,
        }
    }

    fn plain_attribute(&mut self, kv: &[u8]) -> Result<(), EncodeError> {
        let (key, value) = key_value(kv)?;
        let from = self.text.len();
        self.text.extend_from_slice(key);
        let name = self.text.len();
        put_label(&mut self.text, key);
        let middle = self.text.len();
        let written = Any::parse(value).and_then(|any| text(&mut self.text, any, LABEL_BYTES_MAX));
        if written.is_err() || key.is_empty() {
            self.text.truncate(from);
            return written;
        }
        self.pairs.push(self.pair([from, name, middle]));
        Ok(())
    }

    /// Returns the pair that ends where the text ends.
    fn pair(&self, [key, name, value]: [usize; 3]) -> Pair {
        // Requests are capped far below 4 GiB.
        let [key, name, value, end] =
            [key, name, value, self.text.len()].map(|at| u32::try_from(at).unwrap_or(u32::MAX));
        Pair { key, name, value, end }
    }

    fn key(&self, pair: Pair) -> &[u8] {
        self.text.get(pair.key as usize..pair.name as usize).unwrap_or_default()
    }

    fn name(&self, pair: Pair) -> &[u8] {
        self.text.get(pair.name as usize..pair.value as usize).unwrap_or_default()
    }

    fn value(&self, pair: Pair) -> &[u8] {
        self.text.get(pair.value as usize..pair.end as usize).unwrap_or_default()
    }

    /// Sorts the labels and keeps one per name. Returns `false` if they exceed the limits of receivers.
    pub(super) fn sort_and_dedup(&mut self) -> bool {
        self.resolve();
        self.write();
        let is_long = self.sorted.iter().any(|pair| (pair.end - pair.name) as usize > LABEL_BYTES_MAX);
        !is_long && self.sorted.len() <= OWN_LABELS_MAX
    }

    /// Like [`LabelBuilder::sort_and_dedup`], but truncates long values and skips the last labels if there are too
    /// many. The labels named in `kept` are never skipped.
    pub(super) fn sort_and_cut(&mut self, kept: &[&str]) {
        self.resolve();
        let mut sorted = std::mem::take(&mut self.sorted);
        let mut remaining = OWN_LABELS_MAX - kept.len();
        sorted.retain_mut(|pair| {
            let length = cut(self.value(*pair), LABEL_BYTES_MAX.saturating_sub(self.name(*pair).len())).len();
            pair.end = pair.value + length as u32;
            if kept.iter().any(|name| name.as_bytes() == self.name(*pair)) {
                return true;
            }
            let fits = length > 0 && remaining > 0;
            remaining -= usize::from(fits);
            fits
        });
        self.sorted = sorted;
        self.write();
    }

    /// Truncates the sorted values to `bytes_max`, except those of the labels named in `kept`.
    pub(super) fn cut_sorted(&mut self, bytes_max: usize, kept: &[&str]) {
        let mut sorted = std::mem::take(&mut self.sorted);
        let mut has_changed = false;
        for pair in &mut sorted {
            if self.value(*pair).len() > bytes_max && !kept.iter().any(|name| name.as_bytes() == self.name(*pair)) {
                pair.end = pair.value + cut(self.value(*pair), bytes_max).len() as u32;
                has_changed = true;
            }
        }
        self.sorted = sorted;
        if has_changed {
            self.write();
        }
    }

    fn resolve(&mut self) {
        let mut sorted = std::mem::take(&mut self.sorted);
        sorted.clear();
        sorted.extend_from_slice(&self.pairs);
        // The sort is stable, so the last of several equal names stays last.
        sorted.sort_by(|a, b| self.name(*a).cmp(self.name(*b)));
        let mut kept = 0;
        let mut at = 0;
        while let Some(&first) = sorted.get(at) {
            let more = sorted[at + 1..].iter().take_while(|next| self.name(**next) == self.name(first)).count();
            let pair = if more == 0 { first } else { self.joined(&mut sorted[at..=at + more]) };
            if pair.value < pair.end && self.name(pair) != NAME.as_bytes() {
                sorted[kept] = pair;
                kept += 1;
            }
            at += more + 1;
        }
        sorted.truncate(kept);
        self.sorted = sorted;
    }

    /// Joins several pairs that have the same label name. Of two attributes with the same name, the later one wins.
    #[cold]
    fn joined(&mut self, same: &mut [Pair]) -> Pair {
        let last = same[same.len() - 1];
        if self.key(last).is_empty() {
            return last;
        }
        same.sort_by(|a, b| self.key(*a).cmp(self.key(*b)));
        let name = self.text.len();
        self.text.extend_from_within(last.name as usize..last.value as usize);
        let value = self.text.len();
        for (at, pair) in same.iter().enumerate() {
            if self.key(*pair).is_empty() || same.get(at + 1).is_some_and(|next| self.key(*next) == self.key(*pair)) {
                continue;
            }
            if self.text.len() > value {
                self.text.push(b';');
            }
            self.text.extend_from_within(pair.value as usize..pair.end as usize);
        }
        self.pair([name, name, value])
    }

    fn write(&mut self) {
        let mut written = std::mem::take(&mut self.written);
        let mut ends = std::mem::take(&mut self.ends);
        written.clear();
        ends.clear();
        ends.extend(self.sorted.iter().map(|pair| {
            put_pair(&mut written, self.name(*pair), self.value(*pair), b"");
            written.len()
        }));
        self.written = written;
        self.ends = ends;
    }

    /// Returns the size that [`LabelBuilder::put`] writes, excluding the metric name and the extra label.
    pub(super) fn bytes(&self) -> usize {
        self.written.len()
    }

    /// Writes the result of [`LabelBuilder::sort_and_dedup`] as labels, with the metric's name and `more` in
    /// sorted order. `more` replaces a label of its name, which must sort after `__name__`.
    pub(super) fn put(&self, out: &mut Vec<u8>, name: Name<'_>, more: Option<(&str, &str)>) {
        let (first, second) = name;
        let position_of = |name: &str| self.sorted.partition_point(|pair| self.name(*pair) < name.as_bytes());
        let end = |pairs: usize| pairs.checked_sub(1).and_then(|last| self.ends.get(last)).copied().unwrap_or(0);
        let labels = |from: usize, to: usize| self.written.get(end(from)..end(to)).unwrap_or_default();
        let name = position_of(NAME);
        out.extend_from_slice(labels(0, name));
        put_pair(out, NAME.as_bytes(), first.as_bytes(), second.as_bytes());
        let Some((own, value)) = more else { return out.extend_from_slice(labels(name, self.sorted.len())) };
        let at = position_of(own);
        let covered = self.sorted.get(at).is_some_and(|pair| self.name(*pair) == own.as_bytes());
        out.extend_from_slice(labels(name, at));
        put_pair(out, own.as_bytes(), value.as_bytes(), b"");
        out.extend_from_slice(labels(at + usize::from(covered), self.sorted.len()));
    }

    /// Writes only the result of [`LabelBuilder::sort_and_dedup`] as labels.
    pub(super) fn put_bare(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.written);
    }

    /// Returns the number of characters in all names and values.
    pub(super) fn characters(&self) -> usize {
        let count = |bytes: &[u8]| bytes.iter().filter(|byte| **byte & 0xc0 != 0x80).count();
        self.sorted.iter().map(|pair| count(self.name(*pair)) + count(self.value(*pair))).sum()
    }
}

/// Truncates a text to at most `max` bytes at a character boundary.
pub(super) fn cut(text: &[u8], max: usize) -> &[u8] {
    let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    &text[..(0..=max.min(text.len())).rfind(is_boundary).unwrap_or(0)]
}

/// Appends a `prometheus.Label` whose value is given in two parts.
fn put_pair(out: &mut Vec<u8>, name: &[u8], first: &[u8], second: &[u8]) {
    let value = first.len() + second.len();
    let size = 2 + varint_len(name.len() as u64) + name.len() + varint_len(value as u64) + value;
    out.push(len_key(time_series::LABELS));
    put_varint(out, size as u64);
    put_bytes(out, label::NAME, name);
    out.push(len_key(label::VALUE));
    put_varint(out, value as u64);
    out.extend_from_slice(first);
    out.extend_from_slice(second);
}
