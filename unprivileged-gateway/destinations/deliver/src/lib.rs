//! Delivers records from the WALs to backends, and advances each destination's cursor.
//!
//! [`run`] is the delivery loop, which knows a backend only as a [`destination`]. It turns frames into pushes with an
//! [`encoder`], lets the `retry` engine schedule them, sends them over a [`connection`], and accounts for each
//! [`response`]. Each backend has a directory in [`kinds`]. [`replay`] resends retained and quarantined records, and
//! [`check`] tests a destination with an empty request.
//!
//! # Where to start
//!
//! - The size of a push to Loki is chosen in `run/batch_size.rs`, and the order of its streams in
//!   `kinds/loki/stream_rates.rs` (ADR 34).
//! - `run/tenants.rs` isolates a failing tenant, and `run/tracker.rs` counts outcomes and moves the cursor (ADR 38).
//! - `sampling/sampler.rs` runs tail sampling (ADR 41).

mod body;
pub mod check;
mod checkpoints;
mod connection;
mod destination;
mod encoder;
mod http_connection;
mod http_protocol;
mod kinds;
mod push;
mod queue_square;
pub mod replay;
pub mod replay_sender;
mod response;
mod run;
mod sampling;
mod settings;
mod start;
mod tenant_encoders;
mod transform;
mod transport;

pub use self::sampling::SamplerSettings;
pub use kinds::remote_write;
pub use settings::DeliverySettings;
pub use start::{DeliveryServices, validate};
pub use transport::Transport;
