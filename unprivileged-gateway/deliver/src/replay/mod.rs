//! Sending a second time, at an operator's word: [`quarantine`], to those who had refused it, and [`retained`] records, to those who have lost them.
//!
//! Both go past the destinations' own loops, on a way of their own ([`crate::replay_sender`]): cursors and accounts stay as they are, and
//! what is new is not held up.

pub mod quarantine;
pub mod retained;
