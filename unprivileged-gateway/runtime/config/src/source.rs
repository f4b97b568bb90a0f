//! Tracks the origin of each value: its file, variable or flag, and the position in it.
//!
//! All texts of one load are stored here once, and a [`Place`] is a small index into them. Limitation: the texts,
//! including inline secrets, stay in memory for as long as the findings and the origins do.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// The maximum length of a name, which every finding and origin repeats. No path is longer.
const NAME_BYTES_MAX: usize = 4096;

/// The origin of a value. A later layer overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    Default,
    File,
    Env,
    Flag,
}

impl Layer {
    /// Returns the name that `config print --explain` and `/api/v1/config` show.
    pub const fn name(self) -> &'static str {
        match self {
            Layer::Default => "default",
            Layer::File => "file",
            Layer::Env => "env",
            Layer::Flag => "flag",
        }
    }
}

/// One text that was read.
#[derive(Clone, Debug)]
pub struct Source {
    pub layer: Layer,
    /// The file name as the user gave it, or the name of a variable or flag.
    pub name: String,
    pub text: Arc<str>,
}

impl Source {
    pub fn new(layer: Layer, name: impl Into<String>, text: &str) -> Source {
        let mut name: String = name.into();
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        Source { layer, name, text: text.into() }
    }
}

/// A range of one source. Lines count from 1, columns from 0 and in characters; the end is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The index into [`Sources`].
    pub source: usize,
    pub line: usize,
    pub column: usize,
    pub end_line: usize,
    pub end_column: usize,
}

/// All texts of one load, in the order in which they were read, and which ranges of them are secret.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    all: Vec<Source>,
    secrets: Vec<Place>,
    /// The sources that were parsed, so that the positions of their secrets are known.
    parsed: BTreeSet<usize>,
}

impl Sources {
    pub fn add(&mut self, source: Source) -> usize {
        self.all.push(source);
        self.all.len() - 1
    }

    pub fn get(&self, index: usize) -> Option<&Source> {
        self.all.get(index)
    }

    /// Masks this range in all later excerpts.
    pub fn hide(&mut self, place: Place) {
        self.secrets.push(place);
    }

    /// Records that this source was parsed and all its secrets are hidden.
    pub(super) fn mark_parsed(&mut self, source: usize) {
        self.parsed.insert(source);
    }

    pub(super) fn is_parsed(&self, source: usize) -> bool {
        self.parsed.contains(&source)
    }

    pub(super) fn hidden(&self) -> &[Place] {
        &self.secrets
    }

    /// Returns the origin for display, such as `gateway.yaml:3` or `--http`.
    pub fn name_of(&self, place: Place) -> String {
        match self.get(place.source) {
            Some(source) if source.layer == Layer::File => format!("{}:{}", source.name, place.line),
            Some(source) => source.name.clone(),
            None => String::new(),
        }
    }

    pub fn layer_of(&self, place: Place) -> Layer {
        self.get(place.source).map_or(Layer::Default, |source| source.layer)
    }

    /// Returns the files that were read, in order.
    pub fn files(&self) -> Vec<PathBuf> {
        self.all.iter().filter(|source| source.layer == Layer::File).map(|source| PathBuf::from(&source.name)).collect()
    }
}
