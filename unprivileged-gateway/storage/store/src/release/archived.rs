//! Releases records that come from an archive and not from the WAL (ADR 58).
//!
//! The archive does not say what a destination got at first. So a destination gets every selected record that meets its
//! conditions of today, apart from those that a release overrides. The copies are delivered like those of any release,
//! and no other reader of the WAL takes them.

use super::ReleaseRequest;
use super::search::{Extract, RecordFinder, append_copy};
use crate::reader::file_lines;
use crate::{CannotHide, Receipt, Releases, SignalLog};
use config::{Config, DestinationRef, Routing};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use process::release::Matcher;
use process::route::Route;
use wal::{Appended, DestinationId, Frame};

/// No further copies are appended while a destination has this backlog, so that its new records are not delayed much.
const BACKLOG_BYTES_MAX: u64 = 32 << 20;

/// The records of one frame for one destination.
pub struct ArchivedCopy(Extract);

impl ArchivedCopy {
    pub fn records(&self) -> u64 {
        self.0.items.into()
    }

    pub fn bytes(&self) -> usize {
        self.0.body.len()
    }
}

struct Target {
    id: DestinationId,
    /// The conditions that a release does not override.
    binding: Route,
    /// If the request names a rule, a route that wants the records which that rule does not hold.
    not_held: Option<Route>,
}

impl Target {
    /// Returns `None` if the destination can get no record of the signal from this request.
    ///
    /// If it lacks the rule, that of another destination selects the records, so that they can go to a separate tenant.
    fn new(config: &Config, id: DestinationId, to: DestinationRef<'_>, signal: Signal, rule: &str) -> Option<Target> {
        let routing = to.routing();
        let compile = |routing: Option<_>| Route::new(&routing.unwrap_or_default(), signal).ok();
        let binding = compile(routing.release_route().or(routing.route()))?;
        if rule.is_empty() {
            return Some(Target { id, binding, not_held: None });
        }

        let owners = std::iter::once(to).chain(config.send.all().map(|(_, other)| other));
        let mut rules = owners.filter_map(|owner| owner.common().hold_back.get(rule));
        let held = rules.find(|held| held.signal.signal() == signal)?;
        let only_rule = Routing { hold_back: [(rule.to_owned(), held.clone())].into(), ..Routing::default() };
        Some(Target { id, binding, not_held: Some(compile(only_rule.route())?) })
    }
}

/// One signal of a release from an archive.
pub struct ArchivedRelease<'a> {
    releases: &'a Releases,
    shard: &'a SignalLog,
    matcher: Matcher,
    files: FileLabels,
    targets: Vec<Target>,
}

impl<'a> ArchivedRelease<'a> {
    /// Returns `None` if no destination can get records of the signal. Without a destination in the request, those that
    /// hold records of the signal back get them. An archive never does.
    pub fn new(releases: &'a Releases, config: &Config, request: &ReleaseRequest, signal: Signal) -> Option<Self> {
        let mut targets = Vec::new();
        for (name, to) in config.send.all().filter(|(_, to)| to.signals().contains(&signal)) {
            let id = DestinationId::new(to.kind().name(), name);
            let holds_back = to.routing().can_release(signal) || crate::sampler_cursor::is_sampled(to, signal);
            let has_rule = request.rule.is_empty() || to.common().hold_back.contains_key(&request.rule);
            let is_chosen = if request.destination.is_empty() {
                holds_back && has_rule
            } else {
                request.destination == id.as_str()
            };
            if is_chosen && to.facts().archive.is_none() {
                targets.extend(Target::new(config, id, to, signal, &request.rule));
            }
        }

        let shard = releases.store.log(signal).filter(|_| !targets.is_empty())?;
        let files = file_lines::labels(config).for_conditions();
        Some(ArchivedRelease { releases, shard, matcher: Matcher::new(&request.selection), files, targets })
    }

    pub fn destinations(&self) -> impl Iterator<Item = &DestinationId> {
        self.targets.iter().map(|target| &target.id)
    }

    pub fn destination_of(&self, copy: &ArchivedCopy) -> &DestinationId {
        &self.targets[copy.0.target].id
    }

    /// Returns the selected records of a frame, or `None` if it is malformed. They have passed today's stages `redact`
    /// and `delete`, so a secret neither reaches the WAL nor can be guessed with a search.
    pub fn select(&self, frame: &Frame) -> Result<Option<Vec<ArchivedCopy>>, CannotHide> {
        let frame = self.releases.store.outlet().prepare_archived(self.shard.signal, frame)?;
        let finder = RecordFinder { matcher: &self.matcher, files: &self.files };
        // An archive has only whole lines.
        let no_lines = &mut LineAssembler::new(0, 0);
        let extracts = finder.extract(&frame, no_lines, 0..self.targets.len(), &mut |at, record, _| {
            let Target { binding, not_held, .. } = &self.targets[at];
            record.is_wanted(binding) && !not_held.as_ref().is_some_and(|route| record.is_wanted(route))
        });
        Ok(extracts.map(|extracts| extracts.into_iter().map(ArchivedCopy).collect()))
    }

    /// Says why no copy should be appended now.
    pub fn obstacle(&self) -> Option<String> {
        let SignalLog { signal, log, .. } = self.shard;
        if self.releases.store.is_filling(*signal) {
            return Some(format!("the WAL of {signal} is filling"));
        }
        let slow = self.destinations().find(|id| log.waiting(id).bytes >= BACKLOG_BYTES_MAX)?;
        Some(format!("{slow} has not taken the earlier records yet"))
    }

    /// Appends a copy. The error is phrased for the operator.
    pub fn append(&self, copy: ArchivedCopy) -> Result<Receipt, String> {
        let SignalLog { log, committer, .. } = self.shard;
        let id = self.destination_of(&copy);
        let append = || append_copy(id, &Frame::default(), copy.0, |frame| log.append(frame));
        let appended = self.releases.notes.note_before_append(log, append).map_err(|error| error.to_string())?;
        let Appended::New { seq } = appended.map_err(|refused| refused.to_string())? else {
            unreachable!("a frame without an origin is always new")
        };
        committer.wake(log.pending().bytes, false);
        Ok(Receipt::new(self.shard, seq))
    }
}
