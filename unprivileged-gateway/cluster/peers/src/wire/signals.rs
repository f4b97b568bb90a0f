//! The signals that an edge forwards, as one byte of its greeting and of the listings of queries.

use model::signal::Signal;
use serde::{Deserialize, Serialize};

/// A set of signals, with one bit for each in the order of [`Signal::ALL`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signals(pub u8);

impl Signals {
    pub fn of(signals: &[Signal]) -> Signals {
        Signals(signals.iter().fold(0, |bits, signal| bits | 1 << *signal as u8))
    }

    pub fn contains(self, other: Signals) -> bool {
        self.0 & other.0 == other.0
    }
}
