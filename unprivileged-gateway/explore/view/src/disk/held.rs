//! Says since when this node holds records.

use super::catalog::Storage;
use super::queries::Request;
use api::NodeAnswer;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) node: NodeAnswer,
    /// The time before which records were deleted, if the requested range begins earlier.
    pub(super) deleted_before_ms: Option<u64>,
}

impl Held {
    pub(super) fn of(storage: &Storage, request: &Request) -> Held {
        let signal = request.records.signal();
        let oldest: Vec<_> = storage.shards(signal).filter_map(|log| log.segments().into_iter().next()).collect();
        let ms = |segment: &wal::SegmentInfo| segment.begun_at / 1_000_000;

        let deleted_before_ms = oldest.iter().filter(|segment| segment.items.start > 0).map(ms).max();
        Held {
            node: NodeAnswer { name: request.node.clone(), held_since_ms: oldest.iter().map(ms).min(), error: None },
            deleted_before_ms: deleted_before_ms.filter(|before| Some(*before) > request.records.start_ms()),
        }
    }
}
