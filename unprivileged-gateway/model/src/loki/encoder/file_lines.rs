//! Adds lines of files to a push, by a shorter path than that of OTLP records.
//!
//! A file's labels and metadata are rendered once and reused for its lines. The cache holds a few files and does not affect the output.

use super::Encoder;
use crate::chunk::LogFileInfo;
use crate::chunk::join::Line;
use crate::chunk::level;
use crate::cri::Stream;
use crate::loki::entry::{ENTRY, cut, patch_timestamp, reserve_timestamp};
use crate::loki::label::Labels;
use crate::loki::metadata::{MetadataLevel, Pair, plain_pair};
use crate::loki::{LimitViolation, Limits, Options, fit, label, metadata, resource};
use crate::wire::{close, is_text, open, put_bytes};
use std::sync::Arc;

/// Stream headers that are cached: a chunk has three at most (stdout, stderr, and lines of neither).
const HEADERS_MAX: usize = 3;

/// What became of a line.
#[derive(Debug)]
pub enum LineAdded {
    /// It is in the push; true: its end was cut off.
    Entry { cut: bool },
    /// It exceeds a limit and is in no push; it belongs in quarantine.
    Refused(RefusedLine),
}

/// Why a line is in no push.
#[derive(Debug)]
pub struct RefusedLine {
    /// Loki's name of the limit.
    pub reason: &'static str,
    pub detail: String,
    pub labels: Arc<str>,
}

/// What all lines of one file and stream have in common, ready to be written.
pub(super) struct FileStreamHeader {
    source: Arc<LogFileInfo>,
    stream: Option<Stream>,
    labels: Arc<str>,
    hash: u64,
    metadata: MetadataLevel,
    /// Whether the limits leave space for the level of each line.
    has_level: bool,
    offence: Option<LimitViolation>,
}

impl Encoder {
    /// Adds one line of a file. It is written as it is, whatever [`super::Line`] is: it has no attributes to put into it.
    pub fn add_line(&mut self, line: &Line<'_>) -> LineAdded {
        let place = self.header(line);
        let Some(FileStreamHeader { labels, hash, offence, .. }) = self.file_headers.get(place) else {
            return LineAdded::Entry { cut: false };
        };
        if let Some(LimitViolation { reason, detail }) = offence.clone() {
            return LineAdded::Refused(RefusedLine { reason, detail, labels: labels.clone() });
        }
        let index = match self.by_labels.get(hash) {
            Some(&index) if self.streams.get(index).is_some_and(|stream| stream.labels == *labels) => index,
            _ => self.stream(&labels.clone(), *hash),
        };
        let Encoder { options, streams, snappy, bytes, file_headers, .. } = self;
        let (Some(stream), Some(header)) = (streams.get_mut(index), file_headers.get(place)) else {
            return LineAdded::Entry { cut: false };
        };
        let before = stream.entries.len();
        let cut = entry(&mut stream.entries, line, header, options.limits.line_bytes);
        *bytes += stream.entries.len() - before;
        stream.added(line.at);
        stream.pack(snappy);
        self.roll(index);
        LineAdded::Entry { cut }
    }

    /// The index of a line's stream header, which is rendered if it is not cached.
    fn header(&mut self, line: &Line<'_>) -> usize {
        let is = |header: &FileStreamHeader| {
            header.stream == line.stream && (Arc::ptr_eq(&header.source, &line.source) || header.source == line.source)
        };
        if let Some(known) = self.file_headers.iter().rposition(is) {
            // The next line is most likely of the same chunk, and then found by its pointer.
            let last = self.file_headers.len() - 1;
            if known != last || !Arc::ptr_eq(&self.file_headers[last].source, &line.source) {
                self.file_headers[known..].rotate_left(1);
                self.file_headers[last].source = line.source.clone();
            }
            return last;
        }
        if self.file_headers.len() >= HEADERS_MAX {
            self.file_headers.remove(0);
        }
        self.file_headers.push(make(line, &self.options));
        self.file_headers.len() - 1
    }
}

fn make(line: &Line<'_>, options: &Options) -> FileStreamHeader {
    let (pairs, shared) = options.files.of(&line.source, line.stream);
    let mut labels = Labels::default();
    for (name, value) in &pairs {
        labels.set(&label::label_name(name), value.as_bytes());
    }
    labels.under(&options.external_labels);
    let (labels, offence) = labels.finish(&options.limits);
    let mut metadata = MetadataLevel::default();
    for (name, value) in &shared {
        metadata.plain(&String::from_utf8_lossy(&label::metadata_name(name.as_bytes())), value.as_bytes());
    }
    metadata.settle();
    // A line's own level needs space too.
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
        labels: labels.into(),
        hash,
        metadata,
        has_level,
        offence,
    }
}

/// What a line's own level adds at most: name and value.
const LEVEL_BYTES: usize = 24;

/// Appends the entry; true if the line was cut.
fn entry(out: &mut Vec<u8>, line: &Line<'_>, header: &FileStreamHeader, max: usize) -> bool {
    let start = open(out, ENTRY);
    let time = reserve_timestamp(out);
    let mut was_cut = line.cut;
    if line.text.len() <= max && is_text(&line.text) {
        put_bytes(out, 2, &line.text);
    } else {
        let at = open(out, 2);
        out.extend_from_slice(String::from_utf8_lossy(&line.text).as_bytes());
        was_cut |= cut(out, at, max);
        close(out, at);
    }
    out.extend_from_slice(&header.metadata.rendered);
    if let Some(level) = level::detect(&line.text).filter(|_| header.has_level) {
        let Pair { .. } = plain_pair(out, "detected_level", level.as_bytes());
    }
    patch_timestamp(out, time, line.at);
    close(out, start);
    was_cut
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::FileLabels;
    use crate::envelope::FileRef;
    use crate::loki::{self, Packing, Push};
    use std::borrow::Cow;

    const PATH: &str = "shop_cart_0d1c2b3a-0000-4000-8000-00000000abcd/web/0.log";

    fn source(root: &str, path: &str) -> Arc<LogFileInfo> {
        let known = [("app".to_owned(), "cart".to_owned()), ("k8s.node.name".to_owned(), "n1".to_owned())];
        Arc::new(LogFileInfo::new(&FileRef { root: root.into(), path: path.into(), ..FileRef::default() }, &known))
    }

    fn line<'a>(source: &Arc<LogFileInfo>, at: u64, text: &'a [u8]) -> Line<'a> {
        let stream = (source.root == "pods").then_some(Stream::Stdout);
        Line { source: source.clone(), at, stream, text: Cow::Borrowed(text), cut: false }
    }

    fn encoder(line: loki::Line, line_bytes: usize) -> Encoder {
        let external_labels = vec![("cluster".to_owned(), "c1".to_owned())];
        let limits = loki::Limits { line_bytes, ..loki::Limits::default() };
        Encoder::new(Options { external_labels, line, limits, files: Arc::new(FileLabels::default()) })
    }

    fn raw(push: &Push) -> String {
        let raw = snap::raw::Decoder::new().decompress_vec(&push.body).unwrap();
        String::from_utf8_lossy(&raw).into_owned()
    }

    #[test]
    fn line_is_sent_unchanged_with_its_labels() {
        for form in [loki::Line::Body, loki::Line::AlloyJson] {
            let mut encoder = encoder(form, 1000);
            let pod = source("pods", PATH);
            assert!(matches!(encoder.add_line(&line(&pod, 7, b"level=warn x")), LineAdded::Entry { cut: false }));
            assert!(matches!(
                encoder.add_line(&line(&source("sys", "/x"), 8, b"y\xff")),
                LineAdded::Entry { cut: false }
            ));
            let pushes = encoder.finish(&Packing::default());
            assert_eq!(pushes[0].entries, 2);
            let labels = r#"{app="cart", cluster="c1", container="web", job="shop/web", namespace="shop", pod="cart", stream="stdout"}"#;
            // The larger one is the last.
            assert_eq!(pushes[0].streams, [r#"{cluster="c1", filename="/x", job="sys"}"#, labels]);
            let raw = raw(&pushes[0]);
            for part in ["level=warn x", "filename", PATH, "k8s_node_name", "detected_level", "warn", "y\u{fffd}"] {
                assert!(raw.contains(part), "{part} in {raw:?}");
            }
        }
    }

    #[test]
    fn a_long_line_is_cut_with_a_marker_between_characters() {
        let mut encoder = encoder(loki::Line::Body, 20);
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
    fn a_file_whose_name_is_too_long_for_a_label_is_refused_and_named() {
        let mut encoder = encoder(loki::Line::Body, 1000);
        let added = encoder.add_line(&line(&source("sys", &"p".repeat(3000)), 7, b"x"));
        let LineAdded::Refused(refused) = added else { panic!("{added:?}") };
        assert_eq!(refused.reason, "label_value_too_long");
        assert!(encoder.finish(&Packing::default()).is_empty());
    }

    #[test]
    fn more_files_than_cached_headers_give_the_same_bytes() {
        let files: Vec<_> = (0..9).map(|i| source("sys", &format!("/{i}"))).collect();
        let run = |order: &[usize]| {
            let mut encoder = encoder(loki::Line::Body, 1000);
            for &i in order {
                encoder.add_line(&line(&files[i], i as u64, b"x"));
            }
            encoder.finish(&Packing::default()).remove(0).body
        };
        let order = [0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 8, 1];
        assert_eq!(run(&order), run(&order));
    }
}
