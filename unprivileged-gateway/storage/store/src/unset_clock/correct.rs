//! Shifts the times in a marked frame that this machine's clock has given. All other bytes stay.

use crate::frame_codec::{self, DecodedFrame};
use logs::record::stored;
use model::envelope::{ClockMark, FrameKind, IntakeMetadata};
use model::proto::remote_write::{histogram, sample, time_series, write_request};
use model::wire::{self, Fields, Value};
use opentelemetry_proto::tonic::logs::v1::LogsData;
use prost::Message;
use telemetry::steady_clock::STEP_NS_MIN;
use wal::Frame;

const MILLISECOND_NS: i64 = 1_000_000;

/// The reader of a journal marks its frames itself.
fn is_of_journal(intake_meta: &IntakeMetadata) -> bool {
    intake_meta.peer == model::envelope::JOURNAL_PEER
}

/// Whether a frame may have records whose time is that of their receipt.
pub(super) fn may_have_own_times(kind: FrameKind, intake_meta: &IntakeMetadata) -> bool {
    match kind {
        FrameKind::LogChunk | FrameKind::LogRecords => true,
        FrameKind::OtlpLogs => !is_of_journal(intake_meta),
        FrameKind::Series => !intake_meta.is_pushed(),
        // Their `target_info` has that time, which also decides whether a point is too far ahead.
        FrameKind::OtlpMetrics => true,
        _ => false,
    }
}

/// Returns the mark of a frame and its content without the mark, or `None` if it has none.
pub(super) fn open_marked(frame: &Frame) -> Option<(ClockMark, DecodedFrame)> {
    let mut decoded = frame_codec::open(frame).ok()?;
    Some((decoded.intake_meta.clock.take()?, decoded))
}

pub(super) fn corrected(frame: &Frame, mut decoded: DecodedFrame, mark: ClockMark, true_offset: Option<i64>) -> Frame {
    // The offsets of two processes differ slightly although the clock has not stepped.
    let step_since = |offset: i64| {
        let step = offset.saturating_sub(true_offset.unwrap_or(offset));
        if step.unsigned_abs() < STEP_NS_MIN { 0 } else { step }
    };
    let (step, earlier_step) = (step_since(mark.offset), step_since(mark.earlier_offset));
    let received_at = decoded.intake_meta.received_at;
    let true_receipt = received_at.saturating_add_signed(step);

    let raw = match decoded.kind {
        FrameKind::LogRecords => Some(shift_lines(&decoded.raw, [step, earlier_step], true_receipt)),
        FrameKind::OtlpLogs if is_of_journal(&decoded.intake_meta) => shift_entries(&decoded.raw, earlier_step),
        FrameKind::Series if step != 0 => {
            let [from, to] = [received_at, true_receipt].map(|at| at / MILLISECOND_NS as u64);
            Some(move_samples(&decoded.raw, from, to))
        }
        // The records of the other kinds that have no time get it from the metadata.
        _ => None,
    };
    decoded.intake_meta.received_at = true_receipt;
    decoded.raw = raw.map_or(decoded.raw, Into::into);
    frame_codec::with_content(frame, &decoded)
}

/// A line that has waited for further ones may be from before the step that preceded its frame. So each gets the one of
/// `steps` that brings it closest to the frame's true time.
fn shift_lines(records: &[u8], steps: [i64; 2], true_receipt: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(records.len());
    for mut record in stored::records(records) {
        if std::mem::take(&mut record.has_time_of_receipt) {
            let [first, second] = steps.map(|step| record.at.saturating_add_signed(step));
            record.at = if first.abs_diff(true_receipt) <= second.abs_diff(true_receipt) { first } else { second };
        }
        stored::write(&mut out, &record);
    }
    out
}

/// The reader repeats the journal's time as the observed one. If the two differ, a stage has taken a time from the
/// line.
fn shift_entries(request: &[u8], step: i64) -> Option<Vec<u8>> {
    let mut request = LogsData::decode(request).ok()?;
    let scopes = request.resource_logs.iter_mut().flat_map(|resource| &mut resource.scope_logs);
    for record in scopes.flat_map(|scope| &mut scope.log_records) {
        if record.time_unix_nano == std::mem::take(&mut record.observed_time_unix_nano) {
            record.time_unix_nano = record.time_unix_nano.saturating_add_signed(step);
        }
    }
    Some(request.encode_to_vec())
}

/// Moves the samples that have the time of their scrape. Any other time was stated by the target.
fn move_samples(request: &[u8], from_ms: u64, to_ms: u64) -> Vec<u8> {
    let move_point = |point: &[u8], time_field: u32| {
        rewrite(point, |out, number, value| match value {
            Value::Varint(at) if number == time_field && at == from_ms => {
                wire::put_number(out, number, to_ms);
                true
            }
            _ => false,
        })
    };
    let move_series = |series: &[u8]| {
        rewrite(series, |out, number, value| {
            match (number, value) {
                (time_series::SAMPLES, Value::Bytes(point)) => {
                    wire::put_bytes(out, number, &move_point(point, sample::TIMESTAMP));
                }
                (time_series::HISTOGRAMS, Value::Bytes(point)) => {
                    wire::put_bytes(out, number, &move_point(point, histogram::TIMESTAMP));
                }
                _ => return false,
            }
            true
        })
    };
    rewrite(request, |out, number, value| match value {
        Value::Bytes(series) if number == write_request::TIMESERIES => {
            wire::put_bytes(out, number, &move_series(series));
            true
        }
        _ => false,
    })
}

/// Copies a message, except for the fields that `replace` writes itself, for which it returns true.
fn rewrite(message: &[u8], replace: impl Fn(&mut Vec<u8>, u32, Value<'_>) -> bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(message.len());
    let mut fields = Fields(message);
    loop {
        let rest = fields.0;
        let Some(Ok((number, value))) = fields.next() else {
            out.extend_from_slice(rest);
            return out;
        };
        if !replace(&mut out, number, value) {
            out.extend_from_slice(&rest[..rest.len() - fields.0.len()]);
        }
    }
}
