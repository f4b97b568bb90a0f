//! Counts the stored log records and spans of a selection, and what each destination has done with them.
//!
//! It finds them as a release does, and tests each against the rules that the destination had at that time. A record
//! counts as sent once the destination's cursor has passed it, so the caller must subtract the rejected ones.

use super::search::{Found, RecordFinder, read_frames};
use super::{AppliedRules, FrameRange, FrameSearch, PastRules, Selection};
use crate::reader::file_lines::{self, Chunk, OTLP_LINE_BYTES};
use crate::recipient::is_copy;
use crate::sampler_cursor::is_sampled;
use crate::{Releases, SignalLog};
use api::{WhyDestination, WhyStored};
use config::{Config, DestinationRef, Routing};
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use process::release::{Candidate, Matcher};
use process::route::Route;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Instant;
use wal::{DestinationId, Frame, Log};

/// The maximum number of frames that are remembered as having selected records.
const FRAMES_MAX: usize = 10_000;

#[derive(Default)]
pub struct Trail {
    pub stored: WhyStored,
    /// There is one for each destination, signal and shard.
    pub destinations: Vec<WhyDestination>,
    /// Some of the frames with selected records.
    pub frames: BTreeSet<(Signal, u64)>,
}

/// One version of a destination's rules: its `where`, and each rule of `hold_back` alone.
struct Routes {
    selected: Route,
    holds: Vec<(String, Route)>,
}

impl Routes {
    fn new(rules: &AppliedRules, signal: Signal) -> Option<Rc<Routes>> {
        let compile = |routing: Routing| Route::new(&routing.route().unwrap_or_default(), signal).ok();
        let mut holds = Vec::new();
        for (name, rule) in rules.hold_back.iter().filter(|(_, rule)| rule.signal.signal() == signal) {
            let hold_back = [(name.clone(), rule.clone())].into();
            holds.push((name.clone(), compile(Routing { hold_back, ..Routing::default() })?));
        }
        let selected = compile(Routing { selector: rules.selector.clone(), ..Routing::default() })?;
        Some(Rc::new(Routes { selected, holds }))
    }
}

/// One destination in one WAL.
struct Follower {
    past: PastRules<Rc<Routes>>,
    /// The rules for the frame that is being read, or `None` if the destination never had it.
    routes: Option<Rc<Routes>>,
    passed_seq: u64,
    is_sampled: bool,
    counts: WhyDestination,
}

impl Follower {
    fn new(releases: &Releases, shard: &SignalLog, name: &str, to: DestinationRef<'_>) -> Follower {
        let (id, signal) = (DestinationId::new(to.kind().name(), name), shard.signal);
        let cursor = shard.log.cursor(&id).unwrap_or_default();
        let (name, is_gateway) = (id.to_string(), to.is_gateway());
        Follower {
            past: PastRules::new(releases.timeline(&shard.log, &id), move |rules| Routes::new(rules, signal)),
            routes: None,
            passed_seq: cursor.seq.max(cursor.sent_upto),
            is_sampled: is_sampled(to, signal),
            counts: WhyDestination { name, signal: signal.to_string(), is_gateway, ..WhyDestination::default() },
        }
    }

    fn count(&mut self, record: &Candidate<'_>, seq: u64) {
        let counts = &mut self.counts;
        let Some(routes) = &self.routes else {
            return *(if self.is_sampled { &mut counts.sampled } else { &mut counts.not_taken }) += 1;
        };

        if !record.is_wanted(&routes.selected) {
            counts.unselected += 1;
        } else if let Some((rule, _)) = routes.holds.iter().find(|(_, others)| !record.is_wanted(others)) {
            *counts.held_back.entry(rule.clone()).or_default() += 1;
        } else if seq < self.passed_seq {
            counts.sent += 1;
        } else {
            counts.waiting += 1;
        }
    }
}

struct Walk<'a> {
    finder: RecordFinder<'a>,
    signal: Signal,
    followers: Vec<Follower>,
    trail: &'a mut Trail,
    deadline: Instant,
}

impl Walk<'_> {
    fn read(&mut self, log: &Log, range: &FrameRange, mut assembler: LineAssembler) -> Result<(), String> {
        read_frames(log, range.read_from.unwrap_or(range.seqs.start)..range.seqs.end, &mut |found| {
            if Instant::now() >= self.deadline {
                self.trail.stored.is_cut = true;
                return Ok(ControlFlow::Break(()));
            }
            match found {
                Found::Damage { .. } => self.trail.stored.is_cut = true,
                Found::Frame(frame) if is_copy(frame) => {}
                // A frame before the range is read only for the beginnings of lines that end within it.
                Found::Frame(frame) if frame.seq < range.seqs.start => {
                    if let Some(chunk) = Chunk::open(frame) {
                        chunk.read_open_lines(&mut assembler);
                    }
                }
                Found::Frame(frame) => self.count(frame, &mut assembler),
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    fn count(&mut self, frame: &Frame, assembler: &mut LineAssembler) {
        for follower in &mut self.followers {
            follower.routes = follower.past.of(frame).cloned();
        }
        let mut records = 0;
        // The records are only counted, so none is kept for an extract.
        self.finder.extract(frame, assembler, 0..1, &mut |_, record, _| {
            records += 1;
            for follower in &mut self.followers {
                follower.count(record, frame.seq);
            }
            false
        });

        let Trail { stored, frames, .. } = self.trail;
        *(if frame.hops == 0 { &mut stored.received } else { &mut stored.relayed }) += records;
        if records > 0 && frames.len() < FRAMES_MAX {
            frames.insert((self.signal, frame.seq));
        }
    }
}

impl Releases {
    /// Reads the newest frames first, and stops at `deadline`. It blocks, and its error is phrased for the operator.
    pub fn trail(
        &self,
        config: &Config,
        selection: &Selection,
        find_ranges: &FrameSearch,
        deadline: Instant,
    ) -> Result<Trail, String> {
        let matcher = Matcher::new(selection);
        let files = file_lines::labels(config).for_conditions();
        let finder = RecordFinder { matcher: &matcher, files: &files };
        let assembler = file_lines::assembler(file_lines::open_line_bytes(config), OTLP_LINE_BYTES);

        let mut trail = Trail::default();
        for shard in [Signal::Logs, Signal::Traces].into_iter().flat_map(|signal| self.store.shards(signal)) {
            let signal = shard.signal;
            let destinations = config.send.all().filter(|(_, to)| to.signals().contains(&signal));
            let followers = destinations.map(|(name, to)| Follower::new(self, shard, name, to)).collect();
            let mut walk = Walk { finder, signal, followers, trail: &mut trail, deadline };
            for range in find_ranges(signal, &shard.log)?.iter().rev() {
                walk.read(&shard.log, range, assembler.new_empty())?;
                if walk.trail.stored.is_cut && Instant::now() >= deadline {
                    break;
                }
            }
            let followers = walk.followers;
            trail.destinations.extend(followers.into_iter().map(|follower| follower.counts));
        }
        Ok(trail)
    }
}
