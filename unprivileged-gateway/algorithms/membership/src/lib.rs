//! Cluster membership and ownership of targets, without sockets, clock or randomness of its own.
//!
//! A [`Node`] receives packets, exchanges and the time, and returns [`Effect`]s. Every node computes the same [`Ring`]
//! from the participants. [`LeavePlan`] and [`ReturnPlan`] control the hand-over of undelivered data.
//!
//! Time is a [`Duration`](std::time::Duration) since an origin that the caller chooses.
#![forbid(unsafe_code)]

mod bytes;
mod counters;
mod entry;
mod hand_over;
mod id;
mod member;
mod node;
mod orphans;
mod ring;
mod seal;
mod settings;
mod swim;
mod timers;

pub use counters::{Counters, Refused};
pub use hand_over::{
    HandOverOutcome, HandOverRecord, LeavePlan, LeaveStep, NOTED_MAX, PARTIAL_WAIT, RETRY_AFTER, ReturnPlan,
    ReturnStep, Successor,
};
pub use member::{Member, MemberInfo, MemberState, NAME_BYTES_MAX, PeerView};
pub use node::{CALLS_BYTES_MAX, CallsTicket, Effect, Node};
pub use orphans::{BacklogReport, KnownBacklog, ORPHANS_MAX, OrphanedLogs};
pub use ring::{Name, Ring, TOKENS_PER_NODE};
pub use seal::PREVIOUS_KEY_ACCEPTED;
pub use settings::{EXCHANGE_BYTES_MAX, KEY_BYTES_MIN, MEMBERS_MAX, PACKET_BYTES_MAX, Secret, Settings};
