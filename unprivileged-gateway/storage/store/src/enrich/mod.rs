//! Adds pod metadata to OTLP requests ([`otlp`]), container logs ([`lines`]), [`stacks`] and pushed [`profiles`].
//!
//! Invariant: metadata is stored with the frame on receipt, so retries send the same bytes. Records wait briefly for a
//! pod that may be starting, and get no metadata if it is still unknown afterwards.

mod disputed;
mod identity;
pub mod lines;
mod names;
pub mod otlp;
pub mod profiles;
pub mod relabel;
pub mod remembered;
mod sender;
pub mod stacks;
mod wait;

pub use names::deployment;
pub use sender::{PodFinder, Sender};
pub use wait::Attributor;
