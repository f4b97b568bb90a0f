//! Records recent changes of membership for the web UI and the process log.
//!
//! A member that disappears after announcing its departure is recorded as having left.

use ::cluster::{Member, MemberState, Name};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

const EVENTS_MAX: usize = 200;

/// One change of membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The time at which this gateway learnt of the change, in Unix milliseconds.
    pub at_ms: u64,
    pub member: Name,
    /// The change is `joined`, `left`, `lost`, or the member's new state.
    pub what: &'static str,
}

#[derive(Default)]
pub(super) struct EventLog(VecDeque<Event>);

impl EventLog {
    pub(super) fn compare(&mut self, before: &[Member], after: &[Member], now_ms: u64) {
        let by_name = |members: &[Member]| -> BTreeMap<Name, MemberState> {
            members.iter().map(|member| (member.info.name.clone(), member.info.state)).collect()
        };
        let (before, after) = (by_name(before), by_name(after));
        for (name, state) in &after {
            match before.get(name) {
                None => self.note(now_ms, name, "joined"),
                Some(old) if old != state => self.note(now_ms, name, state.as_str()),
                Some(_) => {}
            }
        }
        for (name, state) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
            self.note(now_ms, name, if *state == MemberState::Terminating { "left" } else { "lost" });
        }
    }

    fn note(&mut self, at_ms: u64, member: &Name, what: &'static str) {
        match what {
            "lost" => {
                tracing::warn!(%member, "cluster: {member} is unreachable; reassigning its targets")
            }
            _ => tracing::info!(%member, "cluster: {member} {what}"),
        }
        if self.0.len() == EVENTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Event { at_ms, member: member.clone(), what });
    }

    /// Returns the events, newest first.
    pub(super) fn events(&self) -> Vec<Event> {
        self.0.iter().rev().cloned().collect()
    }
}
