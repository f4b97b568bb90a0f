//! Delivers records from the WALs to backends, and advances each destination's cursor.
//!
//! [`run`] is the delivery loop of every protocol. It turns frames into pushes with an [`encoding`], lets the `retry`
//! engine schedule them, sends them with a [`sender`], and accounts for each [`response`]. Backend-specific code is in
//! [`loki`], [`otlp`], [`pyroscope`] and [`remote_write`]. [`replay`] resends retained and quarantined records, and
//! [`check`] tests a destination with an empty request.

mod backend;
mod body;
pub mod check;
mod checkpoints;
mod encoding;
mod encodings;
mod grpc;
pub mod loki;
mod otlp;
mod push;
mod pyroscope;
mod pyroscope_ingest;
mod queue_square;
pub mod remote_write;
pub mod replay;
pub mod replay_sender;
mod response;
mod run;
mod sampling;
mod sender;
mod series_as_otlp;
mod settings;
mod start;
mod transform;
mod transport;

pub use self::sampling::SamplerSettings;
pub use settings::DeliverySettings;
pub use start::{DeliveryServices, validate};
pub use transport::Transport;
