//! Decides which records of one WAL a destination has held back, and has not got from an earlier release.
//!
//! What a rule of `hold_back` has held can be released after the rule is gone. What a `where` has excluded can be
//! released only while the destination has `release_ignores` or `hold_back`.
//!
//! A *route* is a compiled set of such conditions, and *wants* the records that pass them. With tail sampling, a
//! *sampler* reads the WAL with its own cursor, and appends copies of the records that it keeps. A frame is *done* for
//! the readers that must skip it. A record's *key* is a hash by which its copy is recognised.

use super::{AppliedRules, PastRules};
use crate::sampler_cursor::{cursor_of, is_sampled};
use crate::{Releases, SignalLog};
use config::{DestinationRef, Routing};
use model::signal::Signal;
use process::release::Candidate;
use process::route::Route;
use std::collections::HashMap;
use std::rc::Rc;
use wal::{DestinationId, Frame, Log};

/// One destination during a release. Call [`Target::begin`] for each frame, and then ask about its records.
pub(super) struct Target {
    pub(super) id: DestinationId,
    /// Whether it is another gateway, which gets a chunk of a file whole if it may want any of its lines.
    gets_whole_chunks: bool,
    past: PastRules<Rc<Routes>>,
    /// The conditions that a release does not override.
    binding: Route,
    sampling: Option<Sampling>,
    /// Whether some rules of the destination have held back records that this release may send.
    has_rules: bool,
    /// What applies to the frame that is being read.
    held: Held,
    /// The number of selected records with each key in earlier copies, less the originals that have been found.
    released: HashMap<u64, u32>,
}

/// One version of a destination's rules, compiled.
struct Routes {
    /// This route wants the records that were sent.
    sent: Route,
    /// Without a limit, all other records can be released.
    limit: Option<Limit>,
}

/// Limits a release to the records that certain rules of `hold_back` have held.
struct Limit {
    only_where: Route,
    /// A route with only those rules. It wants the records that they do not hold.
    only_hold_back: Route,
}

impl Limit {
    fn includes(&self, record: &Candidate<'_>) -> bool {
        record.is_wanted(&self.only_where) && !record.is_wanted(&self.only_hold_back)
    }
}

/// Which records of a frame were held back.
enum Held {
    Nothing,
    /// The sampler holds back every span that it does not copy.
    Everything,
    By(Rc<Routes>),
}

/// The sampler that also copies records for a target.
struct Sampling {
    cursor: DestinationId,
    /// It has passed the frames before this position.
    decided_seq: u64,
    holds_spans: bool,
}

impl Sampling {
    /// Returns `None` if the destination has no sampler for this WAL.
    fn of(shard: &SignalLog, id: &DestinationId, to: DestinationRef<'_>) -> Option<Sampling> {
        if !is_sampled(to, shard.signal) {
            return None;
        }
        let cursor = cursor_of(id);
        let decided_seq = shard.log.cursor(&cursor).unwrap_or_default().seq;
        Some(Sampling { cursor, decided_seq, holds_spans: shard.signal == Signal::Traces })
    }
}

/// Which of the records that were not sent a release covers.
enum Scope {
    /// All of them, including those that `where` has excluded.
    AllUnsent,
    /// Those that any rule of `hold_back` has held.
    AnyRule,
    /// Those that the rule of `hold_back` with this name has held.
    OneRule(String),
}

impl Routes {
    /// Returns `None` if the rules have held back nothing that can be released. Rules of another version that cannot be
    /// compiled count as such.
    fn new(rules: &AppliedRules, signal: Signal, scope: &Scope) -> Option<Routes> {
        let sent = compile_route(&rules.routing(), signal)?;
        if rules.selector.is_empty() && rules.hold_back.is_empty() {
            return None;
        }
        if matches!(scope, Scope::AllUnsent) {
            return Some(Routes { sent, limit: None });
        }

        let mut hold_back = rules.hold_back.clone();
        hold_back.retain(|_, rule| rule.signal.signal() == signal);
        if let Scope::OneRule(wanted) = scope {
            hold_back.retain(|name, _| name == wanted);
        }
        if hold_back.is_empty() {
            return None;
        }
        let only_where = compile_route(&Routing { selector: rules.selector.clone(), ..Routing::default() }, signal)?;
        let only_hold_back = compile_route(&Routing { hold_back, ..Routing::default() }, signal)?;
        Some(Routes { sent, limit: Some(Limit { only_where, only_hold_back }) })
    }
}

fn compile_route(routing: &Routing, signal: Signal) -> Option<Route> {
    Route::new(&routing.route().unwrap_or_default(), signal).ok()
}

impl Target {
    /// Returns `None` if the destination does not get the signal of this WAL, or cannot have held any of it back.
    /// `may_inherit` says whether the WAL may have frames of a member that has left.
    /// `rule` limits the release to one rule of `hold_back`, unless it is empty.
    pub(super) fn new(
        releases: &Releases,
        shard: &SignalLog,
        id: &DestinationId,
        to: DestinationRef<'_>,
        rule: &str,
        may_inherit: bool,
    ) -> Option<Target> {
        let signal = shard.signal;
        let sampling = Sampling::of(shard, id, to);
        let routing = to.routing();
        let binding = routing.release_route().or(routing.route()).unwrap_or_default();

        let names_a_rule = !rule.is_empty();
        let scope = if names_a_rule {
            Scope::OneRule(rule.to_owned())
        } else if routing.can_release(signal) || sampling.is_some() {
            Scope::AllUnsent
        } else {
            Scope::AnyRule
        };
        let timeline = releases.timeline(&shard.log, id);
        let mut past = PastRules::new(timeline, move |rules| Routes::new(rules, signal, &scope).map(Rc::new));
        let has_rules = past.all().next().is_some();

        let may_release = match &sampling {
            // The frames of a member that has left bring their own rules.
            None => has_rules || may_inherit,
            // The WAL does not say which of the spans that a rule selects the sampler would have kept.
            Some(sampling) if names_a_rule => has_rules && !sampling.holds_spans,
            // A sampler holds records back even without rules.
            Some(_) => true,
        };
        if !may_release || !to.signals().contains(&signal) {
            return None;
        }

        Some(Target {
            id: id.clone(),
            gets_whole_chunks: to.is_gateway(),
            past,
            binding: Route::new(&binding, signal).ok()?,
            sampling,
            has_rules,
            held: Held::Nothing,
            released: HashMap::new(),
        })
    }

    pub(super) fn has_rules(&self) -> bool {
        self.has_rules
    }

    pub(super) fn is_sampled(&self) -> bool {
        self.sampling.is_some()
    }

    pub(super) fn is_named(&self, name: &str) -> bool {
        self.past.is_named(name)
    }

    /// Finds the rules for the records of a frame.
    pub(super) fn begin(&mut self, log: &Log, frame: &Frame) {
        self.held = self.held_in(log, frame);
        self.has_rules |= matches!(self.held, Held::By(_));
    }

    fn held_in(&mut self, log: &Log, frame: &Frame) -> Held {
        let Some(sampling) = &self.sampling else {
            // The member that has taken over a frame releases its records.
            return if log.is_handed_over(frame.seq) { Held::Nothing } else { self.held_by_rules(frame) };
        };

        // The sampler may yet copy the records.
        if frame.seq >= sampling.decided_seq {
            return Held::Nothing;
        }
        // Spans that are left to a sampler are stored as if they were delivered. They are held back unless the
        // sampler has skipped the frame too.
        if sampling.holds_spans && frame.was_delivered(&self.id) {
            return if frame.is_done(&sampling.cursor) { Held::Nothing } else { Held::Everything };
        }
        // A member that leaves does not hand over what its sampler has copied.
        if frame.is_done(&self.id) {
            return Held::Nothing;
        }
        self.held_by_rules(frame)
    }

    fn held_by_rules(&mut self, frame: &Frame) -> Held {
        match self.past.of(frame) {
            Some(routes) => Held::By(routes.clone()),
            None => Held::Nothing,
        }
    }

    /// The record is one of the frame that was last passed to [`Target::begin`].
    pub(super) fn has_held_back(&self, record: &Candidate<'_>, is_of_chunk: bool) -> bool {
        let is_held = match &self.held {
            Held::Nothing => false,
            Held::Everything => true,
            Held::By(routes) => {
                let Routes { sent, limit } = &**routes;
                let is_whole = self.gets_whole_chunks && is_of_chunk;
                let was_sent = if is_whole { record.is_file_wanted(sent) } else { record.is_wanted(sent) };
                !was_sent && limit.as_ref().is_none_or(|limit| limit.includes(record))
            }
        };
        is_held && record.is_wanted(&self.binding)
    }

    pub(super) fn note_released(&mut self, record: &Candidate<'_>) {
        *self.released.entry(record.key()).or_default() += 1;
    }

    pub(super) fn released_keys(&self) -> usize {
        self.released.len()
    }

    /// Whether an earlier copy has the record. Each record of a copy accounts for one original.
    pub(super) fn take_released(&mut self, record: &Candidate<'_>) -> bool {
        match self.released.get_mut(&record.key()) {
            Some(count) if *count > 0 => {
                *count -= 1;
                true
            }
            _ => false,
        }
    }
}
