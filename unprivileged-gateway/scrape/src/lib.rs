//! Metrics that this gateway fetches: from the targets that discovery found, from its host, and its own.
//!
//! A meter reading service. [`schedule`] is the calendar: who is due when. [`scrape_loop`] sends somebody out at each stroke and never two to
//! one door. [`client`] is how a door is knocked at and how much may be carried home. What was read goes through `model::scrape` into
//! the log. Meters in the own cellar ([`local_scrape`]) are read without knocking.
//!
//! Weakness: a node asks at the moment that a target's key says. If this machine is busy then, the reading is late, and shows it.

pub mod client;
pub mod host;
mod local_scrape;
mod metrics;
pub mod profiles;
pub mod schedule;
pub mod scrape_loop;
pub mod self_monitoring;
mod start;
mod target_set;

pub use local_scrape::{STALE, Target};
pub use metrics::{Metrics, how};
pub use start::{Parts, Targets, files, in_the_house, listed, rounds};
pub use target_set::{Last, Watched};
