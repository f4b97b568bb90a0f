//! Renders the structured metadata of a line of a file: that of its file, its own, its IDs and its level.
//!
//! Most lines have a few plain names that the file does not have, and their pairs are appended directly. Any other line
//! takes the general path, which sanitises names and lets the line's pairs override the file's.

use crate::level::{self, LEVELS};
use crate::loki::metadata::{MetadataLevel, name_hash, plain_pair};
use crate::loki::severity::LEVEL;
use crate::record::{Record, is_equal};
use model::hex;
use model::metadata_names::metadata_name;
use model::proto::loki::{entry_adapter, label_pair_adapter};
use model::wire::{is_text, len_key};
use std::sync::LazyLock;

const TRACE_ID: &str = "trace_id";
const SPAN_ID: &str = "span_id";
/// The maximum number of names that are remembered as plain.
const PLAIN_NAMES_MAX: usize = 32;

/// The rendered pair for each of [`LEVELS`].
static LEVEL_PAIRS: LazyLock<[Vec<u8>; LEVELS.len()]> = LazyLock::new(|| {
    LEVELS.map(|level| {
        let mut pair = Vec::new();
        plain_pair(&mut pair, LEVEL, level.as_bytes());
        pair
    })
});

/// The metadata that the lines of a stream share.
pub(super) struct SharedMetadata {
    shared: MetadataLevel,
    /// Whether the limits leave space for the level of each line.
    has_level: bool,
    /// Whether the file has metadata with the name of an ID or of the level.
    has_reserved_name: bool,
    /// Names of lines' metadata that need no sanitising and occur nowhere else in an entry.
    plain_names: Vec<Box<[u8]>>,
}

impl SharedMetadata {
    pub(super) fn new(shared: MetadataLevel, has_level: bool) -> SharedMetadata {
        let has_reserved_name = [LEVEL, TRACE_ID, SPAN_ID].iter().any(|name| has_name(&shared, name.as_bytes()));
        SharedMetadata { shared, has_level, has_reserved_name, plain_names: Vec::new() }
    }

    /// Returns the size that Loki's rate limits count for a line's pairs, given the result of [`Self::append`].
    #[inline]
    pub(super) fn counted_bytes(&self, line: &Record<'_>, appended: Option<(usize, usize)>) -> usize {
        let level_bytes = || line.level().map_or(0, |level| LEVEL.len() + level.len());
        appended.map_or(self.shared.size, |(_, size)| size.saturating_sub(level_bytes()))
    }

    /// Appends the pairs of a line. Returns their number and size if the line has pairs of its own, which may exceed
    /// the limits.
    #[inline]
    pub(super) fn append(&mut self, out: &mut Vec<u8>, line: &Record<'_>) -> Option<(usize, usize)> {
        let start = out.len();
        out.extend_from_slice(&self.shared.rendered);
        if line.metadata.is_empty() && line.trace_id.is_none() && line.span_id.is_none() {
            if let Some(level) = line.level().filter(|_| self.has_level) {
                out.extend_from_slice(&LEVEL_PAIRS[level::index(level)]);
            }
            return None;
        }
        self.append_plain(out, line).or_else(|| {
            out.truncate(start);
            Some(self.append_any(out, line))
        })
    }

    #[inline]
    fn append_plain(&mut self, out: &mut Vec<u8>, line: &Record<'_>) -> Option<(usize, usize)> {
        let mut entries = self.shared.entries();
        let mut size = self.shared.size;
        let mut append = |name: &[u8], value: &[u8]| {
            entries += 1;
            size = size + name.len() + value.len();
            // Each length then takes one byte.
            let len = u8::try_from(4 + name.len() + value.len()).ok().filter(|len| *len < 128)?;
            out.extend_from_slice(&[
                len_key(entry_adapter::STRUCTURED_METADATA),
                len,
                len_key(label_pair_adapter::NAME),
                name.len() as u8,
            ]);
            out.extend_from_slice(name);
            out.extend_from_slice(&[len_key(label_pair_adapter::VALUE), value.len() as u8]);
            out.extend_from_slice(value);
            Some(())
        };
        if self.has_reserved_name {
            return None;
        }
        for (name, value) in line.metadata.pairs() {
            (self.is_plain(name) && is_text(value)).then(|| append(name, value))??;
        }
        line.trace_id
            .iter()
            .try_for_each(|id| append(TRACE_ID.as_bytes(), hex::Buffer::<_>::new().format(id).as_bytes()))?;
        line.span_id
            .iter()
            .try_for_each(|id| append(SPAN_ID.as_bytes(), hex::Buffer::<_>::new().format(id).as_bytes()))?;
        line.level().iter().try_for_each(|level| append(LEVEL.as_bytes(), level.as_bytes()))?;
        Some((entries, size))
    }

    #[inline]
    fn is_plain(&mut self, name: &[u8]) -> bool {
        if self.plain_names.iter().any(|known| is_equal(known, name)) {
            return true;
        }
        let is_reserved = [LEVEL, TRACE_ID, SPAN_ID].iter().any(|reserved| reserved.as_bytes() == name);
        let is_plain = metadata_name(name) == name && !is_reserved && !has_name(&self.shared, name);
        if is_plain && self.plain_names.len() < PLAIN_NAMES_MAX {
            self.plain_names.push(name.into());
        }
        is_plain
    }

    fn append_any(&self, out: &mut Vec<u8>, line: &Record<'_>) -> (usize, usize) {
        let mut own = MetadataLevel::default();
        for (name, value) in line.metadata.iter() {
            own.plain(&String::from_utf8_lossy(&metadata_name(name.as_bytes())), value.as_bytes());
        }
        if let Some(id) = &line.trace_id {
            own.plain(TRACE_ID, hex::Buffer::<_>::new().format(id).as_bytes());
        }
        if let Some(id) = &line.span_id {
            own.plain(SPAN_ID, hex::Buffer::<_>::new().format(id).as_bytes());
        }
        if let Some(level) = &line.level() {
            own.plain(LEVEL, level.as_bytes());
        }
        own.deduplicate();
        let shared = if self.shared.overridden_by(&own) { &self.shared.without(&own) } else { &self.shared };
        out.extend_from_slice(&shared.rendered);
        out.extend_from_slice(&own.rendered);
        (shared.entries() + own.entries(), shared.size + own.size)
    }
}

fn has_name(metadata: &MetadataLevel, name: &[u8]) -> bool {
    metadata.names.contains(name_hash(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loki::metadata::pairs;

    #[test]
    fn the_pairs_of_a_line_are_sanitised_and_override_those_of_its_file() {
        let long = "x".repeat(200);
        let table: [(&[(&str, &str)], &str); 4] = [
            (&[("user", "ann")], "filename=a.log user=ann"),
            (&[("a.b", "1"), ("a_b", "2"), ("filename", "b.log")], "a_b=2 filename=b.log"),
            (&[("span_id", "mine")], "filename=a.log"),
            (&[("user", &long)], &format!("filename=a.log user={long}")),
        ];
        let mut file = MetadataLevel::default();
        file.plain("filename", b"a.log");
        let mut shared = SharedMetadata::new(file, true);
        for (own, expected) in table {
            let mut line = Record { span_id: Some([0x1f; 8]), parsed_level: Some("warn"), ..Record::default() };
            for (name, value) in own {
                line.metadata.set(name.as_bytes(), value.as_bytes());
            }
            let mut out = Vec::new();
            let counted = shared.append(&mut out, &line);
            let found: Vec<String> = pairs(&out)
                .map(|(name, value, _)| format!("{}={}", name.escape_ascii(), value.escape_ascii()))
                .collect();
            assert_eq!(found.join(" "), format!("{expected} span_id=1f1f1f1f1f1f1f1f detected_level=warn"));
            assert_eq!(counted, Some((found.len(), found.concat().len() - found.len())));
        }
    }
}
