//! Holds halves until their other half arrives or their time is up.
//!
//! A client is paired with the servers that wait for it, or with the first one that follows. A producer keeps waiting,
//! because a message may have several consumers. A server that has a parent but no client is no call: its client span
//! may have been counted already, as a call to a virtual node.

use super::call::Call;
use super::graph::Loss;
use super::half::Half;
use super::read::Kind;
use super::{ByHash, CallSettings, Outputs};
use std::collections::hash_map::Entry;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A half stays where it is after this many moves, so that members that disagree on its owner do not keep sending it.
const HOPS_MAX: u8 = 4;

/// The halves of one side that wait for the same client span. There are several if it has several servers.
struct Waiting {
    first: Half,
    others: Vec<Half>,
}

impl Waiting {
    fn into_halves(self) -> impl Iterator<Item = Half> {
        std::iter::once(self.first).chain(self.others)
    }
}

pub(super) struct Pairing {
    seed: u64,
    by_link: ByHash<Waiting>,
    /// The number of halves in all `others`.
    others: usize,
}

impl Pairing {
    pub(super) fn new(seed: u64) -> Pairing {
        Pairing { seed, by_link: ByHash::default(), others: 0 }
    }

    pub(super) fn waiting(&self) -> usize {
        self.by_link.len() + self.others
    }

    pub(super) fn halves(&mut self) -> impl Iterator<Item = &mut Half> {
        self.by_link.values_mut().flat_map(|waiting| std::iter::once(&mut waiting.first).chain(&mut waiting.others))
    }

    pub(super) fn add(&mut self, mut half: Half, settings: &CallSettings, outputs: &mut Outputs, now: u64) {
        if half.is_database || half.link == [0; 8] {
            return alone(half, outputs, now);
        }
        let can_wait = self.waiting() < settings.waiting_max && half.party.is_admitted;
        let key = xxh3_64_with_seed(&half.link, xxh3_64_with_seed(&half.id.trace, self.seed));
        let mut entry = match self.by_link.entry(key) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) if can_wait => {
                entry.insert(Waiting { first: half, others: Vec::new() });
                return;
            }
            Entry::Vacant(_) => return outputs.lost(&half, Loss::Dropped, now),
        };
        let waiting = entry.get_mut();
        match (waiting.first.kind.is_caller(), half.kind.is_caller()) {
            (true, false) if waiting.first.kind == Kind::Producer => pair(&mut waiting.first, half, outputs, now),
            (true, false) => {
                let repeated = waiting.others.pop().inspect(|_| self.others -= 1);
                pair(&mut repeated.unwrap_or_else(|| entry.remove().first), half, outputs, now);
            }
            (false, true) => {
                self.others -= waiting.others.len();
                for server in entry.remove().into_halves() {
                    pair(&mut half, server, outputs, now);
                }
                if half.kind == Kind::Producer && half.party.is_admitted {
                    self.by_link.insert(key, Waiting { first: half, others: Vec::new() });
                }
            }
            _ if can_wait => {
                waiting.others.push(half);
                self.others += 1;
            }
            _ => outputs.lost(&half, Loss::Dropped, now),
        }
    }

    /// Resolves the halves whose time is up at `until`.
    pub(super) fn expire(&mut self, until: u64, now: u64, outputs: &mut Outputs) {
        for (_, waiting) in self.by_link.extract_if(|_, waiting| waiting.first.expires_at <= until) {
            self.others -= waiting.others.len();
            for half in waiting.into_halves() {
                alone(half, outputs, now);
            }
        }
        // A table that was large once would make every later visit slow.
        if self.by_link.is_empty() {
            self.by_link.shrink_to(1024);
        }
    }

    /// Removes the halves for whose traces `owner` names a member, and returns them with it.
    pub(super) fn take_foreign(&mut self, owner: impl Fn(u64) -> Option<usize>) -> Vec<(usize, Half)> {
        let owner = |waiting: &Waiting| owner(xxh3_64(&waiting.first.id.trace));
        let mut foreign = Vec::new();
        for (_, waiting) in self.by_link.extract_if(|_, it| it.first.hops < HOPS_MAX && owner(it).is_some()) {
            self.others -= waiting.others.len();
            let member = owner(&waiting).unwrap_or_default();
            foreign.extend(waiting.into_halves().map(|half| (member, Half { hops: half.hops.min(HOPS_MAX), ..half })));
        }
        foreign
    }
}

fn pair(client: &mut Half, server: Half, outputs: &mut Outputs, now: u64) {
    outputs.call(Call::paired(client, server), client.uses(), now);
    client.is_paired = true;
}

fn alone(half: Half, outputs: &mut Outputs, now: u64) {
    if half.kind == Kind::Server && half.link != [0; 8] {
        outputs.lost(&half, Loss::Unpaired, now);
    } else if !half.is_paired {
        let uses = half.uses();
        outputs.call(Call::alone(half), uses, now);
    }
}
