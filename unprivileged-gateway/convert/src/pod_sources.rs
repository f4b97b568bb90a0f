//! The old sources of pod logs, which a conversion collects until it can write them all as `logs.pods`.

use crate::graph::Tests;
use crate::source::Position;
use crate::value::SourceSection;
use crate::yaml_output::Yaml;

/// How the old program read the lines of pods, which decides the labels that they had.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Reader {
    /// Promtail or `loki.source.file`.
    #[default]
    Files,
    /// `loki.source.kubernetes`.
    Api,
    /// The Collector's `filelog`.
    Collector,
}

/// One source of pod logs in the old configuration.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) reader: Reader,
    /// Alternatives of conditions on `namespace`, `pod` and `container`. One without a condition selects all pods.
    pub(crate) included: Vec<Tests>,
    pub(crate) excluded: Vec<Tests>,
    /// Its own rules, which follow those for the conditions.
    pub(crate) rules: Vec<Yaml>,
}

impl Selection {
    /// Returns a source that reads all pods.
    pub(crate) fn all(part: SourceSection<'_>, reader: Reader) -> Selection {
        Selection { id: part.id.to_owned(), at: part.at, reader, included: vec![Tests::new()], ..Selection::default() }
    }
}

#[derive(Default)]
pub(crate) struct PodSelection(pub(crate) Vec<Selection>);

impl PodSelection {
    /// Returns what the source that was recorded last includes.
    pub(crate) fn latest(&self) -> Vec<Tests> {
        self.0.last().map(|source| source.included.clone()).unwrap_or_default()
    }
}
