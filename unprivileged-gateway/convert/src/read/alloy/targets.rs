//! Resolves `targets` back to where the targets come from.

use super::graph::ComponentGraph;
use crate::conversion::SourceSection;
use crate::source::Position;
use crate::value::{Node, Value};
use std::collections::BTreeSet;

/// The maximum length of a chain of `discovery.relabel`, and the maximum number of targets and rules to follow.
const DEPTH_MAX: usize = 32;
const STEPS_MAX: usize = 20_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum TargetOrigin {
    /// The targets are listed in the file.
    Fixed,
    /// The targets come from the component with this index in the graph.
    Part(usize),
}

/// Targets of one origin and the rules they pass, in order.
#[derive(Clone)]
pub(super) struct Feed<'a> {
    pub(super) origin: TargetOrigin,
    /// The target itself, or the component that discovers it.
    pub(super) part: SourceSection<'a>,
    pub(super) rules: Vec<SourceSection<'a>>,
    /// The `local.file_match` that expands the patterns of the targets.
    pub(super) file_match: Option<SourceSection<'a>>,
}

/// Follows references, and marks the components on the way as used.
pub(super) struct Tracker<'a> {
    graph: &'a ComponentGraph,
    pub(super) used: BTreeSet<usize>,
    steps: usize,
}

/// The position of targets that cannot be followed, and the reason.
pub(super) type Unclear = (Position, String);

impl<'a> Tracker<'a> {
    pub(super) fn new(graph: &'a ComponentGraph) -> Tracker<'a> {
        Tracker { graph, used: BTreeSet::new(), steps: 0 }
    }

    /// Returns the feeds that the setting `name` of a component refers to.
    pub(super) fn feeds(&mut self, part: SourceSection<'a>, name: &str) -> (Vec<Feed<'a>>, Vec<Unclear>) {
        let mut feeds = Vec::new();
        let mut unclear = Vec::new();
        if let Some(entry) = part.body.take(name) {
            self.follow(part, entry.at, &entry.value, 0, &mut feeds, &mut unclear);
        }
        (feeds, unclear)
    }

    fn follow(
        &mut self,
        owner: SourceSection<'a>,
        at: Position,
        value: &'a Value,
        depth: usize,
        feeds: &mut Vec<Feed<'a>>,
        unclear: &mut Vec<Unclear>,
    ) {
        self.steps += 1;
        if depth == DEPTH_MAX || self.steps > STEPS_MAX {
            if unclear.is_empty() {
                unclear.push((at, "too many nested lists".to_owned()));
            }
            return;
        }
        match value {
            Value::List(items) => {
                for Node { at, value } in items {
                    self.follow(owner, *at, value, depth + 1, feeds, unclear);
                }
            }
            Value::Map(body) => {
                feeds.push(Feed {
                    origin: TargetOrigin::Fixed,
                    part: SourceSection { at, body, ..owner },
                    rules: Vec::new(),
                    file_match: None,
                });
            }
            Value::Reference(path) => match self.graph.resolve(path) {
                Some(found) => self.part(found, depth, feeds, unclear),
                None => unclear.push((at, format!("`{}`, which does not exist", path.join(".")))),
            },
            Value::Opaque(why) => unclear.push((at, format!("{why}, which is computed when Alloy runs"))),
            _ => unclear.push((at, "a value that is not a target".to_owned())),
        }
    }

    fn part(&mut self, found: usize, depth: usize, feeds: &mut Vec<Feed<'a>>, unclear: &mut Vec<Unclear>) {
        self.used.insert(found);
        let part = self.graph.part(found);
        let inner = match self.graph.components[found].kind.as_str() {
            "discovery.relabel" => "targets",
            "local.file_match" => "path_targets",
            _ => {
                return feeds.push(Feed {
                    origin: TargetOrigin::Part(found),
                    part,
                    rules: Vec::new(),
                    file_match: None,
                });
            }
        };
        let Some(entry) = part.body.take(inner) else { return };
        let first = feeds.len();
        self.follow(part, entry.at, &entry.value, depth + 1, feeds, unclear);
        if inner == "path_targets" {
            for feed in &mut feeds[first..] {
                feed.file_match = Some(part);
            }
        }
        let rules: Vec<SourceSection<'a>> = part.each("rule").collect();
        self.steps += rules.len().saturating_mul(feeds.len() - first);
        if self.steps <= STEPS_MAX {
            for feed in &mut feeds[first..] {
                feed.rules.extend(&rules);
            }
        } else if unclear.is_empty() {
            unclear.push((part.at, "too many rules".to_owned()));
        }
    }
}
