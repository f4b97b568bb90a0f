//! Applies stages that drop nothing to stored records, which keep their number, their order and their form.

use crate::frame_codec::DecodedFrame;
use crate::process::{GROWTH_BYTES_MAX, Stages};
use bytes::Bytes;
use logs::cri;
use logs::file::LogFileInfo;
use logs::loki::pushed::Pushed;
use logs::record::{Record, stored};
use model::edit::EditError;
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::labels::Labels;
use process::lines::{FileRules, FileSource};
use process::{Pairs, StagePipeline, StageSignal};
use std::cell::Cell;

pub(super) fn frame(stages: &Stages, pipeline: &StagePipeline, old: &DecodedFrame) -> Result<DecodedFrame, EditError> {
    let DecodedFrame { kind, intake_meta, raw } = old;
    let mut new = old.clone();
    let max = raw.len() + GROWTH_BYTES_MAX;
    let signal = match kind {
        FrameKind::OtlpLogs => StageSignal::Logs,
        FrameKind::OtlpTraces => StageSignal::Traces,
        FrameKind::OtlpMetrics => StageSignal::Metrics,
        FrameKind::Series => {
            new.raw = pipeline.series(raw, intake_meta, max)?.body.map_or(new.raw, Into::into);
            return Ok(new);
        }
        FrameKind::LogChunk | FrameKind::LogRecords => {
            let (file, raw) = lines(stages, pipeline, old);
            new.intake_meta.file = intake_meta.file.is_some().then_some(file);
            new.raw = raw.into();
            return Ok(new);
        }
        FrameKind::Pprof | FrameKind::PyroscopeIngest | FrameKind::Quarantined | FrameKind::Derived => return Ok(new),
    };

    let output = pipeline.otlp(signal, raw, intake_meta, max)?;
    new.raw = output.body.map_or(new.raw, Into::into);
    if let Some(resources) = output.resources {
        new.intake_meta.resources = resources;
    }
    Ok(new)
}

fn lines(stages: &Stages, pipeline: &StagePipeline, old: &DecodedFrame) -> (FileRef, Vec<u8>) {
    let DecodedFrame { kind, intake_meta, raw } = old;
    let mut file = intake_meta.file.clone().unwrap_or_default();
    let info = LogFileInfo::new(&file, &intake_meta.enrichment);
    let source = intake_meta.source_name(*kind);
    let context = stages.for_file(&info);
    let rules = context.rules_for_stored(pipeline, pipeline.frame_fields(&source, intake_meta), info.is_file());
    file.labels = rules.labels_over(&file.labels);

    if *kind == FrameKind::LogChunk {
        let edited = chunk(&rules, info.is_pods(), raw, &mut file.labels);
        if edited.len() != raw.len() {
            file.len.get_or_insert(raw.len() as u64);
        }
        return (file, edited);
    }
    let mut edited = Vec::with_capacity(raw.len());
    for record in stored::records(raw) {
        stored::write(&mut edited, &rules.apply_to_stored(record));
    }
    (file, edited)
}

/// Edits the bytes of a file. The pieces in which a runtime has written a long line are edited as one, so all but the
/// last become empty. A line has no labels of its own here, so a change to those of one line applies to the file.
fn chunk(rules: &FileRules<'_>, is_pods: bool, bytes: &[u8], labels: &mut Pairs) -> Vec<u8> {
    let mut lines = Vec::new();
    let mut last_of_stream = [0; 2];
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        let piece = cri::parse(text).filter(|_| is_pods);
        if let Some(piece) = piece {
            last_of_stream[piece.stream as usize] = lines.len();
        }
        lines.push((text, &line[text.len()..], piece));
    }

    let mut out = Vec::with_capacity(bytes.len());
    let mut pieces: [Vec<u8>; 2] = Default::default();
    for (at, (text, line_end, piece)) in lines.into_iter().enumerate() {
        let mut record = Record { text: text.into(), ..Record::default() };
        if let Some(cri::Record { at: time, stream, partial, content }) = piece {
            out.extend_from_slice(&text[..text.len() - content.len()]);
            let joined = &mut pieces[stream as usize];
            joined.extend_from_slice(content);
            if partial && at < last_of_stream[stream as usize] {
                out.extend_from_slice(line_end);
                continue;
            }
            record =
                Record { at: time.unwrap_or(0), stream: Some(stream), text: std::mem::take(joined).into(), ..record };
        }

        let record = rules.apply_to_stored(record);
        for (name, value) in record.labels.iter() {
            labels.retain(|(other, _)| other != name);
            labels.push((name.to_owned(), value.to_owned()));
        }
        out.extend_from_slice(&record.text);
        out.extend_from_slice(line_end);
    }
    out
}

/// Edits a push request for Loki. Returns `None` if it cannot be read.
pub(super) fn push(pipeline: &StagePipeline, intake_meta: &IntakeMetadata, request: &Bytes) -> Option<Bytes> {
    let has_changed = Cell::new(false);
    let edit = |labels: &str, record: &mut Record<'_>| {
        let old = record.clone();
        let new_labels = entry(pipeline, intake_meta, labels, record)?;
        has_changed.set(has_changed.get() || *record != old || new_labels != labels);
        Some(new_labels)
    };
    let edited = Pushed::read(request)?.edited(edit)?;
    Some(if has_changed.get() { edited.into() } else { request.clone() })
}

/// Edits the labels of one stream for Loki. Returns `None` if the text is no such labels.
pub(super) fn stream_labels(pipeline: &StagePipeline, tenant: &str, labels: &str) -> Option<String> {
    let intake_meta = IntakeMetadata { tenant: tenant.to_owned(), ..IntakeMetadata::default() };
    entry(pipeline, &intake_meta, labels, &mut Record::default())
}

/// Edits an entry of a stream with these labels, and returns its new labels.
fn entry(
    pipeline: &StagePipeline,
    intake_meta: &IntakeMetadata,
    labels: &str,
    record: &mut Record<'_>,
) -> Option<String> {
    let labels: Labels = labels.parse().ok()?;
    let known: Pairs = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let frame = pipeline.frame_fields("", intake_meta);
    let rules = pipeline.for_file(FileSource { frame, has_fields: true, known: &known, ..FileSource::default() });
    *record = rules.apply_to_stored(std::mem::take(record));

    let of_stream = rules.labels_over(&[]);
    let mut labels = labels.edit();
    for (name, value) in of_stream.iter().map(|(name, value)| (&**name, &**value)).chain(record.labels.iter()) {
        labels.set(name, value);
    }
    Some(labels.finish().to_string())
}
