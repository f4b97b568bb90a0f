//! Tests a machine whose wall clock is simulated. The model is its true time, which never steps.

use super::*;
use crate::frame_codec;
use logs::record::{Record, stored};
use metrics::series::{Part, SeriesWriter, parts};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use prost::Message;
use std::time::Instant;
use telemetry::clock::simulate;
use telemetry::now_ns;

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;
const BOOT_TIME: i64 = 20_000 * DAY;
const STATED: u64 = 1_600_000_000 * SECOND as u64;
const WAIT: Option<Duration> = Some(Duration::from_secs(600));

struct Machine {
    origin: Instant,
    uptime_s: i64,
    clock: UnsetClock,
}

impl Machine {
    /// `error` is what the wall clock is ahead.
    fn boot(error: i64, wait: Option<Duration>) -> Machine {
        let origin = Instant::now();
        simulate(origin, (BOOT_TIME + error) as u64);
        let start = Start { wait, boots: Vec::new(), boot_id: Some("first"), is_behind: error <= -DAY };
        Machine { origin, uptime_s: 0, clock: UnsetClock::new(start, Telemetry::new()) }
    }

    fn at(&mut self, uptime_s: i64, error: i64, is_synchronised: bool) {
        self.uptime_s = uptime_s;
        let uptime = Duration::from_secs(uptime_s as u64);
        simulate(self.origin + uptime, (BOOT_TIME + uptime_s * SECOND + error) as u64);
        self.clock.check(|| Facts {
            is_synchronised: Ok(is_synchronised),
            uptime,
            was_suspended: false,
            lacks_space: false,
        });
    }

    fn restart(&mut self, boot_id: &str, wait: Option<Duration>) {
        let start = Start { wait, boots: self.clock.boots(), boot_id: Some(boot_id), is_behind: false };
        self.clock = UnsetClock::new(start, self.clock.telemetry.clone());
    }

    fn frame(&self, kind: FrameKind, mut intake_meta: IntakeMetadata, raw: &[u8]) -> Frame {
        intake_meta.received_at = now_ns();
        intake_meta.clock = intake_meta.clock.or(self.clock.mark(kind, &intake_meta));
        Frame::unstored([&model::envelope::header(kind, &intake_meta), raw].concat().into(), 1)
    }

    /// Returns a line with a stated time, and one that has been received at `received_at`.
    fn lines(&self, received_at: u64) -> Frame {
        let mut raw = Vec::new();
        stored::write(&mut raw, &Record { at: STATED, ..Record::default() });
        stored::write(&mut raw, &Record { at: received_at, has_time_of_receipt: true, ..Record::default() });
        self.frame(FrameKind::LogRecords, IntakeMetadata::default(), &raw)
    }

    fn scrape(&self) -> Frame {
        let mut writer = SeriesWriter::new(&[]);
        writer.sample("stated", &[], 1.0, (STATED / 1_000_000) as i64);
        writer.sample("up", &[], 1.0, (now_ns() / 1_000_000) as i64);
        self.frame(FrameKind::Series, IntakeMetadata::default(), &writer.finish())
    }

    /// Returns an entry whose line states a time, and an ordinary one. Both were written at `uptime_s`.
    fn entries(&self, uptime_s: i64, error: i64) -> Frame {
        let at = (BOOT_TIME + uptime_s * SECOND + error) as u64;
        let offset = self.clock.offset_of_entry(at, Duration::from_secs((self.uptime_s - uptime_s) as u64));
        let record = |time| LogRecord { time_unix_nano: time, observed_time_unix_nano: at, ..LogRecord::default() };
        let scope_logs = vec![ScopeLogs { log_records: vec![record(STATED), record(at)], ..ScopeLogs::default() }];
        let request = LogsData { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] };
        let clock = offset.and_then(|offset| self.clock.mark_of_entries(offset));
        let intake_meta = IntakeMetadata { peer: "journal".into(), clock, ..IntakeMetadata::default() };
        self.frame(FrameKind::OtlpLogs, intake_meta, &request.encode_to_vec())
    }

    /// Checks that the stated time is unchanged, and returns the other one in seconds since the true time of the boot.
    fn delivered_s(&self, frame: &Frame) -> i64 {
        let decoded = frame_codec::open(&self.clock.corrected(frame).unwrap_or(frame.clone())).unwrap();
        let times: Vec<u64> = match decoded.kind {
            FrameKind::LogRecords => stored::records(&decoded.raw).map(|record| record.at).collect(),
            FrameKind::LogChunk => vec![STATED, decoded.intake_meta.received_at],
            FrameKind::Series => parts(&decoded.raw)
                .filter_map(|part| match part.unwrap() {
                    Part::Series(series) => Some(series.samples[0].0 as u64 * 1_000_000),
                    Part::Family(_) => None,
                })
                .collect(),
            _ => {
                let request = LogsData::decode(decoded.raw).unwrap();
                request.resource_logs[0].scope_logs[0].log_records.iter().map(|it| it.time_unix_nano).collect()
            }
        };
        assert_eq!(times[0], STATED);
        (times[1] as i64 - BOOT_TIME) / SECOND
    }
}

#[test]
fn every_source_gets_its_true_time_after_two_steps_a_restart_and_a_reboot() {
    for error in [-365 * DAY, DAY, 5 * SECOND] {
        let mut machine = Machine::boot(error, WAIT);
        machine.at(10, error, false);
        let mut frames = vec![
            (machine.lines(now_ns()), 10),
            (machine.scrape(), 10),
            (machine.frame(FrameKind::LogChunk, IntakeMetadata::default(), b"line\n"), 10),
            (machine.entries(8, error), 8),
            // systemd has stepped the clock before the gateway's start.
            (machine.entries(1, -BOOT_TIME), 1),
        ];
        let held_line = now_ns();

        machine.at(11, -3_600 * SECOND, false);
        frames.extend([(machine.lines(held_line), 10), (machine.scrape(), 11)]);
        machine.restart("first", WAIT);
        machine.at(20, -3_600 * SECOND, false);
        assert!(machine.clock.is_waiting());

        machine.at(21, 0, true);
        assert!(!machine.clock.is_waiting());
        frames.extend([
            (machine.scrape(), 21),
            (machine.entries(15, -3_600 * SECOND), 15),
            (machine.entries(21, 0), 21),
        ]);
        for boot_id in ["first", "second"] {
            machine.restart(boot_id, WAIT);
            for (number, (frame, true_s)) in frames.iter().enumerate() {
                assert_eq!(machine.delivered_s(frame), *true_s, "frame {number} with an error of {error}");
            }
        }
    }
}

#[test]
fn the_wait_ends_by_itself_and_a_later_step_still_corrects_the_backlog() {
    let mut machine = Machine::boot(-DAY, WAIT);
    machine.at(599, -DAY, false);
    assert!(machine.clock.is_waiting());
    machine.at(600, -DAY, false);
    assert!(!machine.clock.is_waiting());
    let frame = machine.scrape();
    assert_eq!(machine.delivered_s(&frame), 600 - 86_400);

    machine.at(5_000, 0, true);
    assert_eq!(machine.delivered_s(&frame), 600);
}

#[test]
fn a_step_that_the_kernel_is_not_told_of_ends_the_wait_and_later_steps_change_nothing() {
    let mut machine = Machine::boot(DAY, WAIT);
    let frame = machine.scrape();
    for (uptime_s, is_waiting) in [(10, true), (39, true), (40, false)] {
        machine.at(uptime_s, 0, false);
        assert_eq!(machine.clock.is_waiting(), is_waiting, "at {uptime_s}");
        machine.restart("first", WAIT);
    }
    machine.at(50, 100 * SECOND, true);
    assert_eq!([&frame, &machine.scrape()].map(|frame| machine.delivered_s(frame)), [0, 150]);
}

#[test]
fn without_the_key_times_are_corrected_and_only_a_clock_that_is_behind_is_awaited() {
    for (error, is_behind) in [(-DAY, true), (-3_600 * SECOND, false), (DAY, false)] {
        let mut machine = Machine::boot(error, None);
        machine.at(10, error, false);
        let frames = [machine.scrape(), machine.lines(now_ns()), machine.entries(10, error)];
        assert_eq!(machine.clock.is_waiting(), is_behind);
        assert!(frames.iter().all(|frame| machine.clock.corrected(frame).is_none()), "nothing has stepped yet");

        machine.at(20, 0, true);
        machine.restart("second", None);
        assert_eq!(frames.map(|frame| machine.delivered_s(&frame)), [10; 3]);
    }
}

#[test]
fn a_suspension_is_no_reason_to_correct_earlier_times() {
    let mut machine = Machine::boot(0, None);
    machine.at(10, 0, false);
    let frame = machine.scrape();
    let uptime = Duration::from_secs(20);
    simulate(machine.origin + uptime, (BOOT_TIME + 20 * SECOND + DAY) as u64);
    machine.clock.check(|| Facts { is_synchronised: Ok(false), uptime, was_suspended: true, lacks_space: false });
    machine.at(100, DAY, true);
    assert_eq!(machine.delivered_s(&frame), 10);
}

#[test]
fn a_clock_is_doubted_after_a_boot_and_while_it_is_behind_until_it_is_set() {
    for (error, expected) in [(-DAY, [true, true, false]), (0, [true, false, false])] {
        let mut machine = Machine::boot(error, None);
        let doubts = [(10, false), (5_000, false), (5_001, true)].map(|(uptime_s, is_synchronised)| {
            machine.at(uptime_s, error, is_synchronised);
            let points = machine.frame(FrameKind::OtlpMetrics, IntakeMetadata::default(), b"");
            frame_codec::open(&points).unwrap().intake_meta.clock.is_some_and(|mark| mark.is_doubted)
        });
        assert_eq!(doubts, expected);
    }
}
