//! Passes log files through the stages and then through the line assembler. The lines must be the same as without the
//! stages, except for those that are dropped or redacted.

use super::common::Prng;
use super::{MAX, owned, pipeline, stage, stars};
use model::chunk::join::{FileChunk as Frame, LineAssembler};
use model::chunk::{FileLabels, LogFileInfo};
use model::envelope::FileRef;
use model::process::lines::{ContinuedLines, FileChunk};
use model::process::{Action, StagePipeline, StageSignal};
use proptest::prelude::*;

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
const TIME: &str = "2026-01-01T00:00:00.000000001Z";

fn file() -> FileRef {
    FileRef { root: "pods".into(), path: format!("shop_cart-1_{UID}/web/0.log"), id: [1; 16], ..FileRef::default() }
}

/// Processes chunks as the gateway does. Returns the assembled lines and the numbers of dropped and remaining records.
fn through(pipeline: Option<&StagePipeline>, chunks: &[Vec<u8>]) -> (Vec<String>, usize, usize) {
    let (mut assembler, mut open, mut offset) = (LineAssembler::new(1 << 20, 64 << 20), ContinuedLines::default(), 0);
    let (mut lines, mut dropped_count, mut left) = (Vec::new(), 0, 0);
    let known = {
        let (labels, metadata) = FileLabels::default().of(&LogFileInfo::new(&file(), &[]), None);
        [labels, metadata].concat()
    };
    for (seq, raw) in chunks.iter().enumerate() {
        let mut file_ref = FileRef { offset, ..file() };
        let mut now = raw.clone();
        if let Some(pipeline) = pipeline {
            let chunk = FileChunk { raw, offset, is_pods: true, known: &known, open };
            let result = pipeline.lines(&chunk, MAX).unwrap();
            open = result.open;
            dropped_count += result.dropped.iter().map(|(_, records)| *records as usize).sum::<usize>();
            if let Some(body) = result.body {
                (now, file_ref.len) = (body, Some(raw.len() as u64));
            }
            file_ref.labels = result.labels;
        }
        offset += raw.len() as u64;
        left += now.iter().filter(|byte| **byte == b'\n').count();
        let frame = Frame { seq: seq as u64, received_at: 1, clock_id: 0, file: &file_ref, enrichment: &[], raw: &now };
        let mut walk = assembler.begin(&frame);
        while let Some(line) = assembler.next(&frame, &mut walk) {
            lines.push(String::from_utf8_lossy(&line.text).into_owned());
        }
    }
    assembler.advance_time(u64::MAX, u64::MAX, None);
    while let Some(line) = assembler.closed() {
        lines.push(String::from_utf8_lossy(&line.text).into_owned());
    }
    (lines, dropped_count, left)
}

/// Generates stdout and stderr lines, some as partial records, and splits them into chunks between records.
fn records(rng: &mut Prng) -> Vec<Vec<u8>> {
    let (mut chunks, mut now) = (Vec::new(), Vec::new());
    let mut open: [Option<usize>; 2] = [None, None];
    for n in 0..40 {
        let which = rng.below(2);
        let stream = ["stdout", "stderr"][which];
        let begins = open[which].is_none();
        let word = if begins { rng.pick(&["noise ", "card 1234 ", "hello "]) } else { "more " };
        let more = rng.one_in(3) && n < 36;
        let left = if begins { 1 } else { open[which].unwrap_or(0) };
        open[which] = more.then_some(left + 1);
        now.extend(format!("{TIME} {stream} {} {word}{n}\n", if more { "P" } else { "F" }).bytes());
        if rng.one_in(3) {
            chunks.push(std::mem::take(&mut now));
        }
    }
    chunks.push(now);
    chunks
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn lines_are_dropped_whole_for_any_chunking(seed in any::<u64>()) {
        let chunks = records(&mut Prng(seed));
        let stages = [
            stage(StageSignal::Logs, &[("namespace", "shop")], Action::Drop(owned(&[("line", "^noise")]))),
            stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", "1234")]), stars())),
        ];
        let (plain, _, before) = through(None, &chunks);
        let expected: Vec<String> =
            plain.iter().filter(|line| !line.starts_with("noise")).map(|line| line.replace("1234", "***")).collect();
        let (lines, dropped_count, left) = through(Some(&pipeline(&stages)), &chunks);
        prop_assert_eq!(lines, expected);
        prop_assert_eq!(left + dropped_count, before);
    }

    #[test]
    fn unchanged_chunk_is_not_copied(raw in prop::collection::vec(any::<u8>(), 0..200), is_pods in any::<bool>()) {
        let stages = [stage(StageSignal::Logs, &[], Action::Drop(owned(&[("line", "no such text")])))];
        for pipeline in [StagePipeline::default(), pipeline(&stages)] {
            let chunk = FileChunk { raw: &raw, offset: 3, is_pods, known: &[], open: ContinuedLines::default() };
            let result = pipeline.lines(&chunk, MAX).unwrap();
            prop_assert_eq!((result.body, result.dropped, result.labels), (None, vec![], vec![]));
        }
    }

    #[test]
    fn hostile_lines_never_panic(
        parts in prop::collection::vec(("(x stdout [PF] |t stderr P|)", "[ab\\r]{0,4}", "(\n|)"), 0..12),
        is_pods in any::<bool>(),
    ) {
        let raw: String = parts.into_iter().map(|(a, b, c)| a + &b + &c).collect();
        let stages = [
            stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", "a")]), stars())),
            stage(StageSignal::Logs, &[], Action::Drop(owned(&[("line", "b")]))),
            stage(StageSignal::Logs, &[], Action::Sample(0.5)),
        ];
        let mut open = ContinuedLines::default();
        for half in [&raw.as_bytes()[..raw.len() / 2], &raw.as_bytes()[raw.len() / 2..]] {
            let result =
                pipeline(&stages).lines(&FileChunk { raw: half, offset: 0, is_pods, known: &[], open }, MAX).unwrap();
            let records = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == b'\n').count();
            let before = if half.is_empty() { 0 } else { records(half).max(1) };
            let dropped_count: usize = result.dropped.iter().map(|(_, n)| *n as usize).sum();
            prop_assert!(dropped_count <= before);
            if let Some(body) = &result.body && records(half) > 0 {
                prop_assert_eq!(records(body) + dropped_count, before);
            }
            open = result.open;
        }
    }
}

#[test]
fn labels_set_on_a_chunk_apply_to_its_lines() {
    let stages = [
        stage(StageSignal::Logs, &[("namespace", "shop")], Action::Set(owned(&[("env", "prod"), ("pod", "any")]))),
        stage(StageSignal::Logs, &[("env", "prod")], Action::Rename(owned(&[("container", "part")]))),
        stage(StageSignal::Logs, &[], Action::Delete(vec!["job".to_owned(), "filename".to_owned()])),
    ];
    let plain = LogFileInfo::new(&file(), &[]);
    let (labels, metadata) = FileLabels::default().of(&plain, None);
    let known = [labels, metadata].concat();
    let chunk = FileChunk { raw: b"x\n", offset: 0, is_pods: true, known: &known, open: ContinuedLines::default() };
    let result = pipeline(&stages).lines(&chunk, MAX).unwrap();
    let written = LogFileInfo::new(&FileRef { labels: result.labels, ..file() }, &[]);
    let (mut labels, metadata) = FileLabels::default().of(&written, None);
    labels.sort();
    assert_eq!(labels, owned(&[("env", "prod"), ("namespace", "shop"), ("part", "web"), ("pod", "any")]));
    assert_eq!(metadata, []);
}
