//! Sources that send to the gateway: [`otlp`] with pushed profiles, the [`probe`], and the [`journal`].
//!
//! Each appends to the store and acknowledges only what is synced. The types to know are [`otlp::Otlp`] and [`probe::ProbeState`].

pub mod journal;
pub mod otlp;
pub mod probe;
