//! Places zeros among the requests of a batch. A *zero* is a synthetic sample of 0 at the start time of a series.
//!
//! A receiver rejects a whole request for one out-of-order sample, and may have newer samples than this gateway knows
//! of, so zeros are sent in separate requests. Invariant: a zero is sent after the earlier samples of its series and
//! before the later ones. Otherwise the zeros of a batch share requests, so that new series need few requests.
//!
//! For example, let `a` and `b` be samples of two series, and `a0` and `b0` their zeros. The sequence `a0 a b0 b a0 a`
//! is sent as `[a0 b0] [a b] [a0] [a]`, because the second zero of `a` must follow its first sample.

use crate::push::{Content, Push, TargetPart};
use std::collections::HashSet;

/// The parts with zeros, each with the number of other parts that precede it.
#[derive(Default)]
pub(super) struct Zeros(Vec<(usize, TargetPart)>);

impl Zeros {
    pub(super) fn add(&mut self, preceding: usize, mut zeros: TargetPart) {
        zeros.part.is_late = false;
        self.0.push((preceding, zeros));
    }

    /// Returns the requests for `parts` and for the zeros that were added since the last call.
    pub(super) fn pack_with(
        &mut self,
        parts: Vec<TargetPart>,
        pack: impl Fn(Vec<TargetPart>) -> Vec<Push>,
    ) -> Vec<Push> {
        let mut pushes = Vec::new();
        let mut flush = |zeros, others| {
            pushes.extend(pack(zeros).into_iter().map(|push| push.holding(Content::StartZeros)));
            pushes.extend(pack(others));
        };

        // These collect a group whose zeros are all sent before its other parts. `series` has the series of `others`.
        let mut zeros = Vec::new();
        let mut others = Vec::new();
        let mut series = HashSet::<u64>::new();
        let mut parts = parts.into_iter().enumerate().peekable();
        for (preceding, zero) in self.0.drain(..) {
            while let Some((_, part)) = parts.next_if(|(at, _)| *at < preceding) {
                series.extend(&part.part.series);
                others.push(part);
            }
            // A zero that must follow a sample of this group begins the next group.
            if zero.part.series.iter().any(|id| series.contains(id)) {
                flush(std::mem::take(&mut zeros), std::mem::take(&mut others));
                series.clear();
            }
            zeros.push(zero);
        }
        others.extend(parts.map(|(_, part)| part));
        flush(zeros, others);
        pushes
    }
}
