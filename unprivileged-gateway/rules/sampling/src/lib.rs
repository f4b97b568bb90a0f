#![forbid(unsafe_code)]
//! Decides which traces a destination gets (ADR 41). It has no clock, disk or network, and times are Unix milliseconds.
//!
//! Each member reports a [`Summary`] of its spans to the owner of their trace, whose [`Judge`] applies the policies.
//! The IDs of the kept traces go to all members. A [`Node`] is one member's part in that, and [`Passed`] finds the
//! earlier spans of a trace that is kept late.
//!
//! Invariants: a decision to keep a trace is never taken back. A trace that cannot be judged is kept.
//!
//! # Where to start
//!
//! `policy.rs` implements the policies, whose keys are in `config`. `node.rs` decides when a trace is complete.

mod judge;
pub mod message;
mod node;
mod participants;
mod passed;
mod policy;
mod recent;
mod summary;

pub use judge::Judge;
pub use node::{Doubt, Node};
pub use participants::Participants;
pub use passed::{Passed, Period};
pub use policy::{CONDITIONS_MAX, Limiter, Needs, Policy, Rules, Share, Test, Unit};
pub use recent::Recent;
pub use summary::{ByKey, Summary, Threshold, TraceId, key};
