//! Finds the rules that a destination had when it passed a stored frame.
//!
//! A reload can change the rules, so today's configuration does not say which of the stored records were sent.
//! Releases and the usage figures need to know that. The rules of a frame come from one of two places:
//!
//! - *Own* rules apply to the frames that this gateway delivers. [`super::notes`] records each change with its position
//!   in the WAL, and the list of those changes is the destination's [`Timeline`].
//! - *Inherited* rules apply to the frames that another member has delivered, and has handed over when it left. That
//!   member has written its rules into each frame's metadata, as JSON.

use crate::{Releases, frame_codec};
use config::{Conditions, HoldBack, Relabel, Repeats, Routing};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use wal::{DestinationId, Frame, Log};

/// The maximum number of different rules of other members that stay compiled.
const INHERITED_MAX: usize = 64;

/// The settings of a destination that decide which records it gets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedRules {
    /// The destination's `where`.
    #[serde(skip_serializing_if = "Conditions::is_empty")]
    pub selector: Conditions,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hold_back: BTreeMap<String, HoldBack>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<Repeats>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write_relabel: Vec<Relabel>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub samples_traces: bool,
}

impl AppliedRules {
    pub fn routing(&self) -> Routing {
        let AppliedRules { selector, hold_back, repeats, .. } = self.clone();
        Routing { selector, hold_back, repeats, ..Routing::default() }
    }
}

/// The rules of one destination in one WAL, each with the first sequence number that it applies to, oldest first. The
/// destination did not exist before the first.
pub(super) type Changes = Vec<(u64, AppliedRules)>;

/// The names and the rules that one destination has had in one WAL.
pub struct Timeline {
    /// The destination's ID, followed by its former ones.
    pub(crate) names: Vec<DestinationId>,
    pub(crate) changes: Changes,
}

/// Looks up the rules of one destination for the frames of one WAL.
///
/// `T` is the form into which the caller compiles [`AppliedRules`], such as a route that can test records.
pub struct PastRules<T> {
    /// The destination's ID, followed by its former ones.
    names: Vec<DestinationId>,
    /// The versions of this gateway's rules, oldest first.
    own: Vec<Version<T>>,
    /// A cache of the compiled rules of other members. The key is the JSON in the frame.
    inherited: BTreeMap<String, Option<T>>,
    compile: Compile<T>,
}

/// Rules that apply from `first_seq` until the next version begins.
struct Version<T> {
    first_seq: u64,
    compiled: Option<T>,
}

type Compile<T> = Box<dyn Fn(&AppliedRules) -> Option<T>>;

impl<T> PastRules<T> {
    /// `compile` may return `None` for rules that the caller has no use for. Lookups of those rules then return `None`.
    pub fn new(timeline: Timeline, compile: impl Fn(&AppliedRules) -> Option<T> + 'static) -> Self {
        let changes = timeline.changes.iter();
        let own =
            changes.map(|(first_seq, rules)| Version { first_seq: *first_seq, compiled: compile(rules) }).collect();
        PastRules { names: timeline.names, own, inherited: BTreeMap::new(), compile: Box::new(compile) }
    }

    /// Whether this is or was the name of the destination.
    pub fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|id| id.as_str() == name)
    }

    /// Returns this gateway's own rules at a position.
    pub fn at(&mut self, seq: u64) -> Option<&mut T> {
        let version = self.own.iter_mut().rfind(|version| version.first_seq <= seq)?;
        version.compiled.as_mut()
    }

    /// Returns the own or inherited rules of a frame, or `None` if the destination never had the frame.
    pub fn of(&mut self, frame: &Frame) -> Option<&mut T> {
        // A frame is stored as "done" for the destinations to which this gateway must not send it.
        let is_done = self.names.iter().any(|id| frame.is_done(id));
        if !is_done {
            return self.at(frame.seq);
        }

        let was_delivered = self.names.iter().any(|id| frame.was_delivered(id));
        if !was_delivered {
            // The frame has arrived while the destination had `intake: false`.
            return None;
        }

        let json = frame_codec::open(frame).ok()?.intake_meta.rules;
        self.inherited_rules(json)
    }

    /// Compiles the rules in another member's frame, unless they are cached.
    fn inherited_rules(&mut self, json: String) -> Option<&mut T> {
        if self.inherited.len() >= INHERITED_MAX && !self.inherited.contains_key(&json) {
            self.inherited.pop_first();
        }

        let compiled = self.inherited.entry(json).or_insert_with_key(|json| {
            let mut all = by_destination(json);
            let rules = self.names.iter().find_map(|id| all.remove(id.as_str()));
            // A destination that is not listed had no rules, and has got every record.
            (self.compile)(&rules.unwrap_or_default())
        });
        compiled.as_mut()
    }

    /// Returns the rules that are compiled so far, this gateway's newest ones last.
    pub fn all(&mut self) -> impl DoubleEndedIterator<Item = &mut T> {
        let inherited = self.inherited.values_mut().filter_map(Option::as_mut);
        let own = self.own.iter_mut().filter_map(|version| version.compiled.as_mut());
        inherited.chain(own)
    }
}

impl Releases {
    pub fn timeline(&self, log: &Log, destination: &DestinationId) -> Timeline {
        self.notes.history(log, destination.as_str()).timeline(destination)
    }
}

/// Parses the rules in a frame's metadata. The keys are `KIND/NAME`. Empty or invalid JSON gives an empty map.
pub(crate) fn by_destination(json: &str) -> BTreeMap<String, AppliedRules> {
    serde_json::from_str(json).unwrap_or_default()
}
