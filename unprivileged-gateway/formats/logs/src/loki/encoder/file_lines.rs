//! Adds lines of files to a push, by a shorter path than that of OTLP records.
//!
//! A file's labels and metadata are rendered once and reused for its lines. The cache does not affect the output.

use super::Encoder;
use super::line_metadata::SharedMetadata;
use crate::cri::Stream;
use crate::file::LogFileInfo;
use crate::loki::distinct_times::LineHash;
use crate::loki::entry::{cut, patch_timestamp, reserve_timestamp};
use crate::loki::label::Labels;
use crate::loki::metadata::MetadataLevel;
use crate::loki::{LimitViolation, Limits, Options, fit, label, metadata, resource};
use crate::record::{Line, is_equal};
use model::metadata_names::metadata_name;
use model::proto::loki::{entry_adapter, stream_adapter};
use model::wire::{close, is_text, open, put_bytes};
use std::sync::Arc;

/// The number of stream headers that stay cached for earlier chunks.
const HEADERS_KEPT: usize = 3;
/// The maximum number of cached stream headers. A chunk needs one for each stream and each set of labels of its lines.
const HEADERS_MAX: usize = 256;

#[derive(Debug)]
pub enum LineAdded {
    /// The line is in the push. `cut` is set if it was truncated.
    Entry { cut: bool },
    /// The line exceeds a limit, so it is not in the push and must be quarantined.
    Refused(RefusedLine),
}

#[derive(Debug)]
pub struct RefusedLine {
    /// Loki's name for the limit.
    pub reason: &'static str,
    pub detail: String,
    pub labels: Arc<str>,
}

/// The encoded labels and metadata that the lines of one file and stream with the same labels share.
pub(super) struct FileStreamHeader {
    source: Arc<LogFileInfo>,
    stream: Option<Stream>,
    /// The encoded labels of the line itself.
    own_labels: Box<[u8]>,
    labels: Arc<str>,
    hash: u64,
    metadata: SharedMetadata,
    violation: Option<LimitViolation>,
}

impl Encoder {
    /// Adds one line of a file. The line format option applies only to OTLP records.
    pub fn add_line(&mut self, line: &Line<'_>) -> LineAdded {
        let header_index = self.header(line);
        let Some(FileStreamHeader { labels, hash, violation, .. }) = self.file_headers.get(header_index) else {
            return LineAdded::Entry { cut: false };
        };
        if let Some(LimitViolation { reason, detail }) = violation.clone() {
            return LineAdded::Refused(RefusedLine { reason, detail, labels: labels.clone() });
        }
        let index = match self.by_labels.get(hash) {
            Some(&index) if self.streams.get(index).is_some_and(|stream| stream.labels == *labels) => index,
            _ => self.stream(&labels.clone(), *hash),
        };
        let Encoder { options, streams, snappy, bytes, file_headers, times, .. } = self;
        let (Some(stream), Some(header)) = (streams.get_mut(index), file_headers.get_mut(header_index)) else {
            return LineAdded::Entry { cut: false };
        };
        let before = stream.entries.len();
        let WrittenLine { counted_bytes, hash, cut } =
            entry(&mut stream.entries, line, &mut header.metadata, &options.limits);
        *bytes += stream.entries.len() - before;
        let at = times.place(&mut stream.entries[before..], header.hash, hash, line.at);
        stream.added(at, counted_bytes, self.block_bytes, snappy);
        LineAdded::Entry { cut }
    }

    /// Returns the index of the line's stream header, which is rendered if it is not cached.
    fn header(&mut self, line: &Line<'_>) -> usize {
        let is_match = |header: &FileStreamHeader| {
            header.stream == line.stream
                && is_equal(&header.own_labels, line.labels.as_bytes())
                && (Arc::ptr_eq(&header.source, &line.source) || header.source == line.source)
        };
        if let Some(cached) = self.file_headers.iter().rposition(is_match) {
            // The next line is probably from the same chunk, and is then found by pointer comparison.
            if !Arc::ptr_eq(&self.file_headers[cached].source, &line.source) {
                self.file_headers[cached].source = line.source.clone();
            }
            return cached;
        }
        let is_earlier = |header: &&FileStreamHeader| !Arc::ptr_eq(&header.source, &line.source);
        let earlier = self.file_headers.iter().take_while(is_earlier).count();
        let is_full = self.file_headers.len() >= HEADERS_MAX;
        self.file_headers.drain(..earlier.saturating_sub(HEADERS_KEPT).max(is_full.into()));
        self.file_headers.push(render_header(line, &self.options));
        self.file_headers.len() - 1
    }
}

fn render_header(line: &Line<'_>, options: &Options) -> FileStreamHeader {
    let (pairs, shared) = options.files.of_line(line);
    let mut labels = Labels::default();
    for (name, value) in &pairs {
        labels.set(&label::label_name(name), value.as_bytes());
    }
    labels.add_external(&options.external_labels);
    let (labels, violation) = labels.finish(&options.limits);
    let mut metadata = MetadataLevel::default();
    for (name, value) in &shared {
        metadata.plain(&String::from_utf8_lossy(&metadata_name(name.as_bytes())), value.as_bytes());
    }
    metadata.deduplicate();
    // Reserve space for the line's level.
    let limits = Limits {
        metadata_entries: options.limits.metadata_entries.saturating_sub(1),
        metadata_bytes: options.limits.metadata_bytes.saturating_sub(LEVEL_BYTES),
        ..options.limits.clone()
    };
    let has_level = options.limits.metadata_entries > 0 && options.limits.metadata_bytes >= LEVEL_BYTES;
    if metadata.entries() > limits.metadata_entries || metadata.size > limits.metadata_bytes {
        let all = std::mem::take(&mut metadata);
        let pairs = metadata::pairs(&all.rendered).map(|(name, value, _)| (name, value)).collect();
        for (name, value) in fit::fitting(pairs, &limits) {
            metadata.plain(&String::from_utf8_lossy(name), &value);
        }
    }
    let hash = resource::labels_hash(&labels);
    FileStreamHeader {
        source: line.source.clone(),
        stream: line.stream,
        own_labels: line.labels.as_bytes().into(),
        labels: labels.into(),
        hash,
        metadata: SharedMetadata::new(metadata, has_level),
        violation,
    }
}

/// The maximum size of the name and value of a line's level.
const LEVEL_BYTES: usize = 24;

struct WrittenLine {
    /// See [`crate::loki::Amount::counted_bytes`].
    counted_bytes: usize,
    hash: LineHash,
    /// Whether the line was truncated.
    cut: bool,
}

/// Appends the entry of a line.
fn entry(out: &mut Vec<u8>, line: &Line<'_>, metadata: &mut SharedMetadata, limits: &Limits) -> WrittenLine {
    let before = out.len();
    let max = limits.line_bytes;
    let start = open(out, stream_adapter::ENTRIES);
    let time = reserve_timestamp(out);
    let mut was_cut = line.cut;
    let hash = if line.text.len() <= max && is_text(&line.text) {
        put_bytes(out, entry_adapter::LINE, &line.text);
        LineHash::of(&line.text)
    } else {
        let at = open(out, entry_adapter::LINE);
        out.extend_from_slice(String::from_utf8_lossy(&line.text).as_bytes());
        was_cut |= cut(out, at, max);
        let hash = LineHash::of(&out[at..]);
        close(out, at);
        hash
    };
    let counted = metadata.append(out, line);
    patch_timestamp(out, time, line.at);
    close(out, start);
    if counted.is_some_and(|(entries, size)| entries > limits.metadata_entries || size > limits.metadata_bytes) {
        fit::fit(out, before, limits);
    }
    WrittenLine { counted_bytes: line.text.len().min(max) + metadata.counted_bytes(line, counted), hash, cut: was_cut }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loki::{self, Packing, Push};
    use crate::record::Record;
    use model::envelope::FileRef;
    use std::borrow::Cow;

    const PATH: &str = "shop_cart_0d1c2b3a-0000-4000-8000-00000000abcd/web/0.log";

    fn source(root: &str, path: &str) -> Arc<LogFileInfo> {
        let enrichment = [("app".to_owned(), "cart".to_owned()), ("k8s.node.name".to_owned(), "n1".to_owned())];
        Arc::new(LogFileInfo::new(&FileRef { root: root.into(), path: path.into(), ..FileRef::default() }, &enrichment))
    }

    fn line<'a>(source: &Arc<LogFileInfo>, at: u64, text: &'a [u8]) -> Line<'a> {
        let stream = (source.root == "pods").then_some(Stream::Stdout);
        Line { source: source.clone(), record: Record { at, stream, text: Cow::Borrowed(text), ..Record::default() } }
    }

    fn encoder(line: loki::LineFormat, line_bytes: usize) -> Encoder {
        let external_labels = vec![("cluster".to_owned(), "c1".to_owned())];
        let limits = loki::Limits { line_bytes, ..loki::Limits::default() };
        Encoder::new(Options { external_labels, line, limits, ..Options::default() })
    }

    fn raw(push: &Push) -> String {
        let raw = snap::raw::Decoder::new().decompress_vec(&push.body).unwrap();
        String::from_utf8_lossy(&raw).into_owned()
    }

    #[test]
    fn line_is_sent_unchanged_with_its_labels() {
        for form in [loki::LineFormat::Body, loki::LineFormat::AlloyJson] {
            let mut encoder = encoder(form, 1000);
            let pod = source("pods", PATH);
            assert!(matches!(encoder.add_line(&line(&pod, 7, b"level=warn x")), LineAdded::Entry { cut: false }));
            assert!(matches!(
                encoder.add_line(&line(&source("sys", "/x"), 8, b"y\xff")),
                LineAdded::Entry { cut: false }
            ));
            let pushes = encoder.finish(&Packing::default());
            assert_eq!(pushes[0].entries, 2);
            let labels = concat!(
                r#"{app="cart", cluster="c1", container="web", job="shop/web", "#,
                r#"namespace="shop", pod="cart", stream="stdout"}"#
            );
            // The largest stream comes last.
            assert_eq!(pushes[0].streams, [r#"{cluster="c1", filename="/x", job="sys"}"#, labels]);
            let raw = raw(&pushes[0]);
            for part in ["level=warn x", "filename", PATH, "k8s_node_name", "detected_level", "warn", "y\u{fffd}"] {
                assert!(raw.contains(part), "{part} in {raw:?}");
            }
        }
    }

    #[test]
    fn labels_of_a_line_choose_its_stream_and_its_metadata_is_fitted_to_the_limits() {
        let limits = loki::Limits { metadata_bytes: 100, ..loki::Limits::default() };
        let mut encoder = Encoder::new(Options { limits, ..encoder(loki::LineFormat::Body, 1000).options });
        let file = source("sys", "/x");
        for code in ["200", "500", "200"] {
            let mut line = line(&file, 7, b"x");
            line.record.labels.set(b"code", code.as_bytes());
            line.record.labels.set(b"filename", b"");
            line.record.metadata.set(b"long", &[b'y'; 500]);
            encoder.add_line(&line);
        }
        let push = encoder.finish(&Packing::default()).remove(0);
        assert_eq!(push.streams, [500, 200].map(|code| format!(r#"{{cluster="c1", code="{code}", job="sys"}}"#)));
        assert!(raw(&push).contains("y...[cut]") && !raw(&push).contains(&"y".repeat(100)));
    }

    #[test]
    fn long_line_is_truncated_at_a_character_boundary_with_a_marker() {
        let mut encoder = encoder(loki::LineFormat::Body, 20);
        let text = "é".repeat(30);
        let file = source("sys", "/x");
        assert!(matches!(encoder.add_line(&line(&file, 7, text.as_bytes())), LineAdded::Entry { cut: true }));
        assert!(matches!(encoder.add_line(&line(&file, 7, b"12345678901234567890")), LineAdded::Entry { cut: false }));
        let raw = raw(&encoder.finish(&Packing::default())[0]);
        assert!(
            raw.contains("éééééé...[cut]") && !raw.contains("ééééééé") && raw.contains("12345678901234567890"),
            "{raw:?}"
        );
    }

    #[test]
    fn line_is_rejected_if_its_file_name_exceeds_the_label_limit() {
        let mut encoder = encoder(loki::LineFormat::Body, 1000);
        let added = encoder.add_line(&line(&source("sys", &"p".repeat(3000)), 7, b"x"));
        let LineAdded::Refused(refused) = added else { panic!("{added:?}") };
        assert_eq!(refused.reason, "label_value_too_long");
        assert!(encoder.finish(&Packing::default()).is_empty());
    }

    #[test]
    fn more_files_than_cached_headers_give_the_same_bytes() {
        let files: Vec<_> = (0..9).map(|i| source("sys", &format!("/{i}"))).collect();
        let run = |order: &[usize]| {
            let mut encoder = encoder(loki::LineFormat::Body, 1000);
            for &i in order {
                encoder.add_line(&line(&files[i], i as u64, b"x"));
            }
            encoder.finish(&Packing::default()).remove(0).body
        };
        let order = [0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 8, 1];
        assert_eq!(run(&order), run(&order));
    }
}
