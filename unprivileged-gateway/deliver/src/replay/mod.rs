//! Resends records on an operator's command: from [`quarantine`] to a backend that rejected them, and [`retained`] ones to a backend that lost them.
//!
//! Both bypass the delivery loops ([`crate::replay_sender`]): cursors and ledgers are unchanged, and new records are not delayed.

pub mod quarantine;
pub mod retained;
