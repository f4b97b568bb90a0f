//! Summarises a sample of the stored traces, so that policies can be tried before they are applied.
//!
//! Every node samples by the same hash, so the traces of the sample are whole.

use crate::recipient::is_copy;
use crate::{Releases, frame_codec};
use model::envelope::FrameKind;
use model::signal::Signal;
use process::FrameFields;
use process::sampling::Summariser;
use sampling::message::{Report, Survey};
use sampling::{ByKey, Summary, TraceId, key};
use std::time::Instant;

/// The sample is halved whenever it has more traces than this.
const TRACES_MAX: usize = 100_000;

/// The summary and the time of arrival of each trace whose key begins with `zeros` zero bits.
#[derive(Default)]
pub struct Sample {
    pub traces: ByKey<(TraceId, Summary, u64)>,
    pub zeros: u32,
    /// Spans that have arrived before this time may be missing.
    pub from_ms: u64,
}

impl Sample {
    fn add(&mut self, id: TraceId, summary: &Summary, arrived_ms: u64) {
        let key = key(id);
        if key.leading_zeros() < self.zeros {
            return;
        }
        let (_, known, first_ms) = self.traces.entry(key).or_insert((id, Summary::default(), arrived_ms));
        known.merge(summary);
        *first_ms = arrived_ms.min(*first_ms);
        if self.traces.len() > TRACES_MAX {
            self.narrow(self.zeros + 1);
        }
    }

    /// Adds the traces of a frame, unless it is unreadable or has arrived before `from_ms`.
    fn add_frame(&mut self, frame: &wal::Frame, summariser: &Summariser, from_ms: u64) {
        let Ok(decoded) = frame_codec::open(frame) else { return };
        let intake_meta = &decoded.intake_meta;
        let arrived_ms = intake_meta.received_at / 1_000_000;
        if decoded.kind != FrameKind::OtlpTraces || arrived_ms < from_ms {
            return;
        }

        let source = intake_meta.source_name(decoded.kind);
        let fields = FrameFields::of(&source, intake_meta);
        summariser.summarise(fields, &decoded.raw, intake_meta, &mut |id, summary: &Summary| {
            self.add(id, summary, arrived_ms)
        });
    }

    fn narrow(&mut self, zeros: u32) {
        self.zeros = self.zeros.max(zeros.min(32));
        self.traces.retain(|key, _| key.leading_zeros() >= self.zeros);
    }

    /// Adds the sample of another node.
    pub fn merge(&mut self, other: &Survey) {
        self.narrow(other.zeros);
        self.from_ms = self.from_ms.max(other.from_ms);
        for (id, summary, arrived_ms) in other.report.iter().flat_map(Report::traces) {
            self.add(id, &summary, arrived_ms);
        }
    }

    pub fn encode(&self, now_ms: u64) -> Survey {
        let mut report = Report { base_ms: now_ms, ..Report::default() };
        for (id, summary, arrived_ms) in self.traces.values() {
            report.push(*id, summary, *arrived_ms);
        }
        Survey { report: Some(report), zeros: self.zeros, from_ms: self.from_ms }
    }
}

impl Releases {
    /// Reads the spans that have arrived since `from_ms`, the newest segment first, until the deadline. It blocks.
    pub fn survey(&self, summariser: &Summariser, from_ms: u64, deadline: Instant) -> std::io::Result<Sample> {
        let mut sample = Sample { from_ms, ..Sample::default() };
        let logs = self.store.shards(Signal::Traces).iter().map(|shard| &shard.log);
        let mut segments: Vec<_> = logs.flat_map(|log| log.segments().into_iter().map(move |it| (log, it))).collect();
        segments.sort_by_key(|(_, segment)| std::cmp::Reverse(segment.sealed_at.unwrap_or(u64::MAX)));

        for (log, segment) in segments {
            let sealed_ms = segment.sealed_at.map_or(u64::MAX, |at| at / 1_000_000);
            if sealed_ms < from_ms {
                break;
            }
            if segment.sealed_at.is_some() && Instant::now() >= deadline {
                sample.from_ms = sealed_ms;
                break;
            }

            // A segment that has been deleted meanwhile is no longer stored.
            let Some(frames) = wal::if_present(log.read_segment(&segment, segment.offsets.clone()))? else { continue };
            for read in frames {
                let (_, frame) = read?;
                if !is_copy(&frame) && !log.is_handed_over(frame.seq) {
                    sample.add_frame(&frame, summariser, from_ms);
                }
            }
        }
        Ok(sample)
    }
}
