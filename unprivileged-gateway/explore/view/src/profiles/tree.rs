//! Merges stacks into a call tree.
//!
//! A tree that is too large loses its smallest nodes, which never orphans a child. While it is built it holds at most
//! [`BUILD_NODES_MAX`] nodes; beyond that a stack ends at its last known frame.

use pprof::{Frame, LocationKind, Profile, Sample, UNKNOWN};
use std::collections::HashMap;

/// The maximum number of nodes in a response.
pub const NODES_MAX: usize = 50_000;
const BUILD_NODES_MAX: usize = 500_000;
/// The maximum size of all names while the tree grows; further ones become unknown.
const TEXT_BYTES_MAX: usize = 16 << 20;
const ROOT: &str = "";

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct NodeKey {
    parent: u32,
    step: Step,
}

/// A frame whose strings are indices into the tree's string table.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Step {
    pub(super) name: u32,
    pub(super) file: u32,
    pub(super) line: u32,
    pub(super) kind: LocationKind,
}

#[derive(Clone, Copy)]
struct Node {
    key: NodeKey,
    own: u64,
    total: u64,
}

/// A string table that numbers strings in insertion order.
#[derive(Default)]
struct Texts {
    by_text: HashMap<String, u32>,
    list: Vec<String>,
    bytes: usize,
}

impl Texts {
    fn number(&mut self, text: &str) -> u32 {
        if let Some(&number) = self.by_text.get(text) {
            return number;
        }
        if (self.list.len() >= BUILD_NODES_MAX || self.bytes >= TEXT_BYTES_MAX) && text != UNKNOWN {
            return self.number(UNKNOWN);
        }
        let number = self.list.len() as u32;
        self.bytes += text.len();
        self.by_text.insert(text.to_owned(), number);
        self.list.push(text.to_owned());
        number
    }
}

/// A call tree under construction.
pub(super) struct Tree {
    texts: Texts,
    /// The root comes first, and parents precede their children.
    nodes: Vec<Node>,
    node_indices: HashMap<NodeKey, u32>,
    /// The number of stacks that were truncated at the node limit.
    truncated: usize,
}

/// The tree as it is shown.
pub(super) struct FlameGraph {
    pub(super) samples: u64,
    pub(super) names: Vec<String>,
    pub(super) files: Vec<String>,
    pub(super) nodes: Vec<[u64; 6]>,
    pub(super) cut: usize,
}

impl Default for Tree {
    fn default() -> Tree {
        let mut texts = Texts::default();
        let empty = texts.number(ROOT);
        let key = NodeKey { parent: 0, step: Step { name: empty, file: empty, line: 0, kind: LocationKind::User } };
        Tree { texts, nodes: vec![Node { key, own: 0, total: 0 }], node_indices: HashMap::new(), truncated: 0 }
    }
}

impl Tree {
    /// Interns the frames of a profile, so that each name is looked up once per profile instead of once per stack.
    pub(super) fn steps(&mut self, profile: &Profile<'_>, with_lines: bool) -> Vec<Step> {
        let step = |frame: &Frame<'_>| {
            // Addresses without a symbol are summed by library.
            let library = frame.name.rsplit_once("+0x").filter(|_| !with_lines).map(|(library, _)| match library {
                // `[dotnet]` stands for a method without a name.
                "dotnet" => "[dotnet executable]".to_owned(),
                _ => format!("[{library}]"),
            });
            let name = self.texts.number(library.as_deref().unwrap_or(frame.name));
            let file = self.texts.number(frame.file);
            Step { name, file, line: if with_lines { frame.line } else { 0 }, kind: frame.kind }
        };
        profile.frames.iter().map(step).collect()
    }

    pub(super) fn add(&mut self, steps: &[Step], sample: &Sample) {
        let mut at = 0;
        self.add_samples(at, sample.count);
        for &step in sample.frames.iter().rev().filter_map(|f| steps.get(*f as usize)) {
            let key = NodeKey { parent: at, step };
            let next = match self.node_indices.get(&key) {
                Some(&next) => next,
                None if self.nodes.len() >= BUILD_NODES_MAX => {
                    self.truncated += 1;
                    break;
                }
                None => {
                    let next = self.nodes.len() as u32;
                    self.nodes.push(Node { key, own: 0, total: 0 });
                    self.node_indices.insert(key, next);
                    next
                }
            };
            at = next;
            self.add_samples(at, sample.count);
        }
        if let Some(node) = self.nodes.get_mut(at as usize) {
            node.own = node.own.saturating_add(sample.count);
        }
    }

    fn add_samples(&mut self, at: u32, count: u64) {
        if let Some(node) = self.nodes.get_mut(at as usize) {
            node.total = node.total.saturating_add(count);
        }
    }

    pub(super) fn texts(&self) -> &[String] {
        &self.texts.list
    }

    /// Returns each stack, leaf first, with its count.
    pub(super) fn stacks(&self) -> impl Iterator<Item = (Vec<Step>, u64)> {
        let parent = |node: &&Node| (node.key.parent != 0).then(|| &self.nodes[node.key.parent as usize]);
        let leaves = self.nodes.iter().skip(1).filter(|node| node.own > 0);
        leaves
            .map(move |leaf| (std::iter::successors(Some(leaf), parent).map(|node| node.key.step).collect(), leaf.own))
    }

    /// Keeps the largest `max_nodes` nodes, in the order of their creation.
    pub(super) fn prune(self, max_nodes: usize) -> FlameGraph {
        let mut largest: Vec<u32> = (0..self.nodes.len() as u32).collect();
        // Ties are broken by age, because a parent is older than its child.
        largest.sort_by_key(|i| (std::cmp::Reverse(self.nodes[*i as usize].total), *i));
        let cut = largest.len().saturating_sub(max_nodes);
        largest.truncate(max_nodes);
        largest.sort_unstable();
        let mut new_index = vec![0u64; self.nodes.len()];
        let mut names = UsedTexts::new(&self.texts);
        let mut files = UsedTexts::new(&self.texts);
        let mut nodes = Vec::with_capacity(largest.len());
        for i in largest {
            let Node { key, own, total } = self.nodes[i as usize];
            new_index[i as usize] = nodes.len() as u64;
            let parent = new_index[key.parent as usize];
            nodes.push([
                parent,
                names.number(key.step.name),
                files.number(key.step.file),
                number(key.step.kind).into(),
                own,
                total,
            ]);
        }
        let samples = self.nodes.first().map_or(0, |root| root.total);
        FlameGraph { samples, names: names.list, files: files.list, nodes, cut: cut + self.truncated }
    }
}

pub(super) fn number(kind: LocationKind) -> u8 {
    match kind {
        LocationKind::User => 0,
        LocationKind::Kernel => 1,
        LocationKind::Python => 2,
        LocationKind::Truncated => 3,
        LocationKind::Java => 4,
        LocationKind::JavaScript => 5,
        LocationKind::Php => 6,
        LocationKind::Ruby => 7,
        LocationKind::DotNet => 8,
    }
}

/// The strings that are still referenced after pruning.
struct UsedTexts<'a> {
    from: &'a Texts,
    numbers: HashMap<u32, u64>,
    list: Vec<String>,
}

impl<'a> UsedTexts<'a> {
    fn new(from: &'a Texts) -> UsedTexts<'a> {
        UsedTexts { from, numbers: HashMap::new(), list: Vec::new() }
    }

    fn number(&mut self, old: u32) -> u64 {
        let next = self.list.len() as u64;
        let number = *self.numbers.entry(old).or_insert(next);
        if number == next {
            self.list.push(self.from.list.get(old as usize).cloned().unwrap_or_default());
        }
        number
    }
}
