//! Log files through the stages and then through the line assembler that every destination uses: the same lines come out as without the stages,
//! except for the dropped ones.

use super::common::Prng;
use super::{MAX, chain, own, stage, stars};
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

/// Feeds pieces as the gateway appends them; gives the lines as users see them, how many records were dropped, and how many are left.
fn through(chain: Option<&StagePipeline>, pieces: &[Vec<u8>]) -> (Vec<String>, usize, usize) {
    let (mut joiner, mut open, mut offset) = (LineAssembler::new(1 << 20, 64 << 20), ContinuedLines::default(), 0);
    let (mut lines, mut dropped_count, mut left) = (Vec::new(), 0, 0);
    let known = {
        let (labels, metadata) = FileLabels::default().of(&LogFileInfo::new(&file(), &[]), None);
        [labels, metadata].concat()
    };
    for (seq, raw) in pieces.iter().enumerate() {
        let mut place = FileRef { offset, ..file() };
        let mut now = raw.clone();
        if let Some(chain) = chain {
            let piece = FileChunk { raw, offset, is_pods: true, known: &known, open };
            let passed = chain.lines(&piece, MAX).unwrap();
            open = passed.open;
            dropped_count += passed.dropped.iter().map(|(_, records)| *records as usize).sum::<usize>();
            if let Some(body) = passed.body {
                (now, place.len) = (body, Some(raw.len() as u64));
            }
            place.labels = passed.labels;
        }
        offset += raw.len() as u64;
        left += now.iter().filter(|byte| **byte == b'\n').count();
        let frame = Frame { seq: seq as u64, received_at: 1, clock_id: 0, file: &place, enrichment: &[], raw: &now };
        let mut walk = joiner.begin(&frame);
        while let Some(line) = joiner.next(&frame, &mut walk) {
            lines.push(String::from_utf8_lossy(&line.text).into_owned());
        }
    }
    joiner.advance_time(u64::MAX, u64::MAX, None);
    while let Some(line) = joiner.closed() {
        lines.push(String::from_utf8_lossy(&line.text).into_owned());
    }
    (lines, dropped_count, left)
}

/// Lines of stdout and stderr, some in pieces, cut into chunks after any record.
fn records(d: &mut Prng) -> Vec<Vec<u8>> {
    let (mut pieces, mut now) = (Vec::new(), Vec::new());
    let mut open: [Option<usize>; 2] = [None, None];
    for n in 0..40 {
        let which = d.below(2);
        let stream = ["stdout", "stderr"][which];
        let begins = open[which].is_none();
        let word = if begins { d.pick(&["noise ", "card 1234 ", "hello "]) } else { "more " };
        let more = d.one_in(3) && n < 36;
        let left = if begins { 1 } else { open[which].unwrap_or(0) };
        open[which] = more.then_some(left + 1);
        now.extend(format!("{TIME} {stream} {} {word}{n}\n", if more { "P" } else { "F" }).bytes());
        if d.one_in(3) {
            pieces.push(std::mem::take(&mut now));
        }
    }
    pieces.push(now);
    pieces
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn lines_are_dropped_whole_however_they_are_cut(seed in any::<u64>()) {
        let pieces = records(&mut Prng(seed));
        let stages = [
            stage(StageSignal::Logs, &[("namespace", "shop")], Action::Drop(own(&[("line", "^noise")]))),
            stage(StageSignal::Logs, &[], Action::Redact(own(&[("line", "1234")]), stars())),
        ];
        let (plain, _, before) = through(None, &pieces);
        let expected: Vec<String> =
            plain.iter().filter(|line| !line.starts_with("noise")).map(|line| line.replace("1234", "***")).collect();
        let (lines, dropped_count, left) = through(Some(&chain(&stages)), &pieces);
        prop_assert_eq!(lines, expected);
        prop_assert_eq!(left + dropped_count, before);
    }

    #[test]
    fn unchanged_chunk_is_not_copied(raw in prop::collection::vec(any::<u8>(), 0..200), is_pods in any::<bool>()) {
        let stages = [stage(StageSignal::Logs, &[], Action::Drop(own(&[("line", "no such text")])))];
        for chain in [StagePipeline::default(), chain(&stages)] {
            let piece = FileChunk { raw: &raw, offset: 3, is_pods, known: &[], open: ContinuedLines::default() };
            let passed = chain.lines(&piece, MAX).unwrap();
            prop_assert_eq!((passed.body, passed.dropped, passed.labels), (None, vec![], vec![]));
        }
    }

    #[test]
    fn hostile_lines_never_panic(
        parts in prop::collection::vec(("(x stdout [PF] |t stderr P|)", "[ab\\r]{0,4}", "(\n|)"), 0..12), is_pods in any::<bool>(),
    ) {
        let raw: String = parts.into_iter().map(|(a, b, c)| a + &b + &c).collect();
        let stages = [
            stage(StageSignal::Logs, &[], Action::Redact(own(&[("line", "a")]), stars())),
            stage(StageSignal::Logs, &[], Action::Drop(own(&[("line", "b")]))),
            stage(StageSignal::Logs, &[], Action::Sample(0.5)),
        ];
        let mut open = ContinuedLines::default();
        for half in [&raw.as_bytes()[..raw.len() / 2], &raw.as_bytes()[raw.len() / 2..]] {
            let passed = chain(&stages).lines(&FileChunk { raw: half, offset: 0, is_pods, known: &[], open }, MAX).unwrap();
            let records = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == b'\n').count();
            let before = if half.is_empty() { 0 } else { records(half).max(1) };
            let dropped_count: usize = passed.dropped.iter().map(|(_, n)| *n as usize).sum();
            prop_assert!(dropped_count <= before);
            if let Some(body) = &passed.body && records(half) > 0 {
                prop_assert_eq!(records(body) + dropped_count, before);
            }
            open = passed.open;
        }
    }
}

#[test]
fn labels_set_on_a_chunk_apply_to_its_lines() {
    let stages = [
        stage(StageSignal::Logs, &[("namespace", "shop")], Action::Set(own(&[("env", "prod"), ("pod", "any")]))),
        stage(StageSignal::Logs, &[("env", "prod")], Action::Rename(own(&[("container", "part")]))),
        stage(StageSignal::Logs, &[], Action::Delete(vec!["job".to_owned(), "filename".to_owned()])),
    ];
    let plain = LogFileInfo::new(&file(), &[]);
    let (labels, metadata) = FileLabels::default().of(&plain, None);
    let known = [labels, metadata].concat();
    let piece = FileChunk { raw: b"x\n", offset: 0, is_pods: true, known: &known, open: ContinuedLines::default() };
    let passed = chain(&stages).lines(&piece, MAX).unwrap();
    let written = LogFileInfo::new(&FileRef { labels: passed.labels, ..file() }, &[]);
    let (mut labels, metadata) = FileLabels::default().of(&written, None);
    labels.sort();
    assert_eq!(labels, own(&[("env", "prod"), ("namespace", "shop"), ("part", "web"), ("pod", "any")]));
    assert_eq!(metadata, []);
}
