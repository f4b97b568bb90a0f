//! Tests that every line arrives or is part of a reported loss, against a model that knows all that was written.

use super::compressed::rotate;
use crate::common::{FakeGateway, Node, Reader, Received, append};
use ipc::{LossCause, LostText};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const ROTATED_KEPT: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Style {
    Kubelet,
    Rename,
    RenameAndCompress,
    CopyAndTruncate,
    Truncate,
    Delete,
}

const STYLES: [Style; 6] =
    [Style::Kubelet, Style::Rename, Style::RenameAndCompress, Style::CopyAndTruncate, Style::Truncate, Style::Delete];

/// A program that writes numbered lines to one file. No pattern matches the rotated names of a plain one.
struct Log {
    style: Style,
    live: PathBuf,
    /// The numbers of the lines in the live file.
    lines: Range<u32>,
    rotated: VecDeque<(PathBuf, Range<u32>)>,
    /// Whether text was removed from the disk that the probe may not have read.
    may_have_lost: bool,
}

fn line(number: u32) -> String {
    format!("2026-01-01T00:00:00.{number:09}Z stdout F line\n")
}

fn losses(held: &Received) -> &[LostText] {
    held.status.files.as_ref().map_or(&[], |report| &report.lost)
}

impl Log {
    fn new(node: &Node, style: Style) -> Log {
        let live = if style == Style::Kubelet { node.container().join("0.log") } else { node.path("plain/a.log") };
        let mut log = Log { style, live, lines: 0..0, rotated: VecDeque::new(), may_have_lost: false };
        log.write(1);
        log
    }

    fn write(&mut self, count: u32) {
        append(&self.live, &String::from_iter((self.lines.end..self.lines.end + count).map(line)));
        self.lines.end += count;
        if self.style == Style::Truncate {
            // The file then counts as busy, however slow this machine is.
            let file = File::options().append(true).open(&self.live).unwrap();
            file.set_modified(SystemTime::now() + Duration::from_secs(3_600)).unwrap();
        }
    }

    fn rotate(&mut self, is_probe_running: bool) {
        let suffix = format!("20260101-{:06}", self.lines.end);
        let copy = PathBuf::from(format!("{}.{suffix}", self.live.display()));
        let kept = match self.style {
            Style::Kubelet | Style::RenameAndCompress => Some(rotate(&self.live, &suffix)),
            Style::Rename => fs::rename(&self.live, &copy).map(|()| Some(copy)).unwrap(),
            Style::CopyAndTruncate => fs::copy(&self.live, &copy).map(|_| Some(copy)).unwrap(),
            Style::Truncate => None,
            Style::Delete => fs::remove_file(&self.live).map(|()| None).unwrap(),
        };
        File::create(&self.live).unwrap();

        let is_held_open = is_probe_running && !matches!(self.style, Style::Truncate | Style::CopyAndTruncate);
        self.rotated.extend(kept.clone().map(|path| (path, self.lines.clone())));
        let oldest = if self.rotated.len() > ROTATED_KEPT { self.rotated.pop_front() } else { None };
        if let Some((path, _)) = &oldest {
            fs::remove_file(path).unwrap();
        }
        self.may_have_lost |= !is_held_open && (kept.is_none() || oldest.is_some());
        self.lines.start = self.lines.end;
        self.write(1);
    }

    fn wait_for_what_is_on_disk(&self, gateway: &FakeGateway) {
        let numbers = Vec::from_iter(self.rotated.iter().flat_map(|(_, it)| it.clone()).chain(self.lines.clone()));
        gateway.until(&format!("{numbers:?} of {:?}", self.style), |held| {
            let all = held.all();
            numbers.iter().all(|number| all.contains(&line(*number)))
        });
    }
}

/// Waits until a search for vanished files that began after this call has ended, by making another file vanish.
fn final_losses(node: &Node, gateway: FakeGateway, reader: Reader) -> Vec<LostText> {
    let marker = node.container().join("9.log");
    append(&marker, "marker\n");
    gateway.until("the marker", |held| held.all().contains("marker"));
    reader.stop();
    fs::remove_file(&marker).unwrap();

    let gateway = gateway.reconnect();
    let _reader = Reader::start(&gateway, &node.options());
    let is_marker = |path: &String| Path::new(path) == marker;
    let mut found = Vec::new();
    for _ in 0..2 {
        let reports = gateway.with(|held| held.reports);
        gateway.until("the loss of the marker", |held| {
            found = losses(held).to_vec();
            held.reports > reports && found.iter().any(|loss| loss.paths.iter().any(is_marker))
        });
    }
    found.retain(|loss| !loss.paths.iter().all(is_marker));
    found
}

/// Returns whether lines were lost.
fn run(seed: u64) -> bool {
    let mut random = fastrand::Rng::with_seed(seed);
    let node = Node::new();
    let mut log = Log::new(&node, STYLES[seed as usize % STYLES.len()]);
    let mut gateway = FakeGateway::new();
    let mut reader = Reader::start(&gateway, &node.options());
    for _ in 0..3 {
        log.wait_for_what_is_on_disk(&gateway);
        if random.bool() {
            log.write(random.u32(0..3));
            log.rotate(true);
            continue;
        }

        reader.stop();
        for _ in 0..random.u32(0..=4) {
            log.write(random.u32(0..3));
            log.rotate(false);
        }
        gateway = gateway.reconnect();
        reader = Reader::start(&gateway, &node.options());
    }
    log.wait_for_what_is_on_disk(&gateway);

    let count_of = |number| gateway.with(Received::all).matches(&line(number)).count();
    let missing = Vec::from_iter((0..log.lines.end).filter(|number| count_of(*number) == 0));
    let repeated = Vec::from_iter((0..log.lines.end).filter(|number| count_of(*number) > 1));
    let context = format!("seed {seed}, {:?}: {missing:?} are missing", log.style);
    assert!(repeated.is_empty(), "{context}, and {repeated:?} are repeated");
    if !missing.is_empty() {
        let is_named = |loss: &LostText| loss.paths.iter().any(|path| path.starts_with(log.live.to_str().unwrap()));
        gateway.until(&format!("a loss for {context}"), |held| losses(held).iter().any(is_named));
    } else if !log.may_have_lost {
        assert_eq!(final_losses(&node, gateway, reader), [], "{context}");
    }
    !missing.is_empty()
}

#[test]
#[ignore = "slow"]
fn every_line_is_read_if_it_can_be_and_is_otherwise_reported() {
    let runs = Vec::from_iter((0..48).map(|seed| std::thread::spawn(move || run(seed))));
    let with_loss = runs.into_iter().filter_map(|run| run.join().unwrap().then_some(())).count();
    assert!((8..40).contains(&with_loss), "{with_loss} runs have lost lines");
}

#[test]
#[ignore = "slow"]
fn a_loss_has_its_time_and_outlasts_a_restart_and_an_unwanted_file_is_none() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let (empty, unwanted) = (node.container().join("0.log"), node.path("plain/a.log"));
    append(&empty, "");
    append(&unwanted, "line\n");
    let now_s = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let started_s = now_s();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("two reports", |held| held.reports >= 2);
    reader.stop();

    append(&empty, "never read\n");
    for file in [&empty, &unwanted] {
        fs::remove_file(file).unwrap();
    }
    for _ in 0..2 {
        let gateway = gateway.reconnect();
        let reader = Reader::start(&gateway, &node.options_for("plain/b.log"));
        gateway.until("the loss", |held| !losses(held).is_empty());
        reader.stop();

        let [loss] = &gateway.with(|held| losses(held).to_vec())[..] else { panic!() };
        assert_eq!((loss.cause, loss.files, &loss.paths), (LossCause::Vanished, 1, &vec![empty.display().to_string()]));
        assert!(started_s <= loss.from_s && loss.from_s < loss.until_s && loss.until_s <= now_s(), "{loss:?}");
    }
}
