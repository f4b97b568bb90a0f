//! Cluster membership and ownership of targets, without sockets, clock or randomness of its own.
//!
//! A [`Node`] takes packets, exchanges and the time, and returns [`Do`]. From the participants every node computes the same [`Ring`].
//! [`Leaving`] and [`Returning`] decide the hand-over of undelivered data.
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
pub use hand_over::{AGAIN, Back, Gave, Heir, LOYAL, Leaving, NOTED_MAX, Note, Returning, Step};
pub use member::{Card, Member, NAME_BYTES_MAX, State, View};
pub use node::{Do, Node};
pub use orphans::{ORPHANS_MAX, Orphan, Orphans};
pub use ring::{Name, Ring, TOKENS_A_NODE};
pub use settings::{EXCHANGE_BYTES_MAX, KEY_BYTES_MIN, MEMBERS_MAX, PACKET_BYTES_MAX, Secret, Settings};
