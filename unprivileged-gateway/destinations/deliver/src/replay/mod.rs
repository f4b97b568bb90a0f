//! Resends records on an operator's command: from [`quarantine`] to a backend that rejected them, and [`retained`] ones
//! to a backend that lost them.
//!
//! Both use [`crate::replay_sender`] instead of the delivery loops, so cursors, ledgers and new records are unaffected.

pub mod quarantine;
pub mod retained;
