//! Records with a frame of spans which derived metrics already include them, so that no span is counted twice.

use serde::{Deserialize, Serialize};

/// The set of metrics in which the spans of a frame have been counted. It is stored with the frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counted(u8);

impl Counted {
    pub const SPAN_METRICS: Counted = Counted(1);
    pub const SERVICE_GRAPH: Counted = Counted(2);
    pub const ALL: Counted = Counted(3);

    pub fn has(self, other: Counted) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn with(self, other: Counted) -> Counted {
        Counted(self.0 | other.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0 == 0
    }
}
