//! Records recent changes of membership for the web UI and the process log.
//!
//! A member that disappears after announcing its departure is recorded as having left.

use ::cluster::{Member, MemberState, Name};
use api::ClusterEvent;
use std::collections::{BTreeMap, VecDeque};

const EVENTS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct EventLog(VecDeque<ClusterEvent>);

impl EventLog {
    pub(super) fn compare(&mut self, before: &[Member], after: &[Member], now_ms: u64) {
        let by_name = |members: &[Member]| -> BTreeMap<Name, MemberState> {
            members.iter().map(|member| (member.info.name.clone(), member.info.state)).collect()
        };
        let before = by_name(before);
        let after = by_name(after);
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
        self.0.push_back(ClusterEvent { at_ms, member: member.clone(), what: what.to_owned() });
    }

    /// Returns the members whose latest event is their loss or departure at or after `since_ms`, as those events.
    pub(super) fn gone_since(&self, since_ms: u64) -> Vec<ClusterEvent> {
        let latest: BTreeMap<&Name, &ClusterEvent> = self.0.iter().map(|event| (&event.member, event)).collect();
        let is_gone = |event: &&ClusterEvent| ["lost", "left"].contains(&&*event.what) && event.at_ms >= since_ms;
        latest.into_values().filter(is_gone).cloned().collect()
    }

    /// Returns the events, newest first.
    pub(super) fn events(&self) -> Vec<ClusterEvent> {
        self.0.iter().rev().cloned().collect()
    }
}
