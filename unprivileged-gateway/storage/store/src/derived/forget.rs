//! Ends the derived series whose labels may repeat a secret, after a purge or when a stage begins to hide it.
//!
//! Invariant: span metrics and the stages `metric` write their last values first, so no record is missing from an
//! increase.

use super::{Derived, Measured, frame_of_sums};
use crate::frame_codec::DecodedFrame;
use crate::process::Stages;
use model::signal::Signal;
use telemetry::now_ns;

impl Derived {
    /// Begins all series anew that are made of the records of a signal, except sums. It blocks on the disk.
    pub(crate) fn restart_series(&self, signal: Signal) {
        if signal == Signal::Traces {
            // Spans are counted after their sync, for which a checkpoint waits.
            self.save();
            self.count_synced_spans();
            let state = &mut *self.spans.state.lock();
            state.unwritten.extend(state.analyzer.restart(now_ns()));
        }

        let mut measured = self.measured.lock();
        let Measured { instruments, unwritten, signals, .. } = &mut *measured;
        for (stage, _) in signals.iter().filter(|(_, measured)| **measured == signal) {
            instruments.restart(stage, now_ns(), unwritten);
        }
        drop(measured);
        self.save();
    }

    /// Removes the sums whose labels change under the stages that `passed` lacks. Their inputs now go to other sums.
    /// The state must be saved afterwards.
    pub(crate) fn remove_hidden_sums(&self, stages: &Stages, passed: &[u32]) {
        let now_ms = self.store.telemetry().clock().now_ms();
        self.sums.lock().aggregator.remove_where(now_ms, |export| {
            let frame = frame_of_sums(export);
            let raw = frame.body.concat().into();
            let decoded = DecodedFrame { kind: frame.kind, intake_meta: frame.intake_meta, raw };
            !matches!(crate::hiding::edited(stages, Signal::Metrics, passed, &decoded), Ok(None))
        });
    }
}
