//! The time of one round of the log reader's loop.

/// The monotonic and wall-clock time, read once per round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    /// Monotonic milliseconds.
    pub(super) mono: u64,
    /// Unix nanoseconds.
    pub(super) wall: i128,
}

impl Now {
    pub(super) fn wall_s(self) -> u64 {
        u64::try_from(self.wall / 1_000_000_000).unwrap_or(0)
    }

    /// Returns the milliseconds elapsed since `then`, which is in Unix nanoseconds.
    pub(super) fn age_ms(self, then: i128) -> u64 {
        u64::try_from((self.wall - then) / 1_000_000).unwrap_or(0)
    }
}
