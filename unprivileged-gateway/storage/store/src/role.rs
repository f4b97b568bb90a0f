//! Tells destinations apart from the other readers that are registered in a WAL like them.

use wal::DestinationId;

const VIEW: &str = "view";
/// The kind under which a sampler's cursor is registered, and the directory of the samplers' files.
pub(crate) const SAMPLER: &str = "sampling";

/// What a cursor is for. It follows from the kind with which the cursor is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An entry of `send`, which may no longer be configured.
    Destination,
    /// The local view, whose backlog is evicted for space.
    View,
    /// The tail sampler of a destination.
    Sampler,
}

impl Role {
    pub fn of(id: &DestinationId) -> Role {
        Role::of_kind(id.kind())
    }

    pub fn of_kind(kind: &str) -> Role {
        match kind {
            VIEW => Role::View,
            SAMPLER => Role::Sampler,
            _ => Role::Destination,
        }
    }
}

/// Returns the ID of the local view's cursor.
pub fn view_id() -> DestinationId {
    DestinationId::new(VIEW, "local")
}
