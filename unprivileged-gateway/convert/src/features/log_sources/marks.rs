//! Finds the conditions by which a stage of `process` selects the lines of some sources.
//!
//! If no label of the old configuration tells the sources apart, they get the
//! label [`MARKER`], which the last stage deletes.

use super::Sources;
use crate::conversion::Conversion;
use crate::graph::{JOURNAL_LABELS, POD_LABELS, Source, SourceId, SourceKind, Test, Tests, any_of, exactly};
use crate::yaml_output::Yaml;
use std::collections::BTreeSet;

/// The reason why a stage is lost if its sources have no [selector](Sources::selector).
pub(crate) const INDISTINCT: &str = "no label distinguishes its lines from those of other sources";

/// The label whose value is the name of the source.
pub(crate) const MARKER: &str = "bulkhead_source";
/// The attribute in which stages find the `job` of a journal entry.
pub(crate) const JOURNAL_JOB: &str = "bulkhead.journal";

impl Sources {
    /// Returns conditions that the lines of these sources meet and no other logs do, or `None` if there are no such
    /// conditions. Call it after all sources have been added to the graph.
    pub(crate) fn selector(&self, conversion: &Conversion) -> Option<Tests> {
        if self.has_pods() {
            // All conditions must hold at once, so they cannot select pods together with other sources.
            if !self.labelled.is_empty() {
                return None;
            }
            return Some([of_pods(conversion), any_of(&self.pods)?].concat());
        }

        let journal_count = conversion.graph.sources.count(SourceKind::Journal);
        if self.are_journals() && self.labelled.len() == journal_count {
            return Some(vec![Test::new(JOURNAL_JOB, ".+")]);
        }

        // Prefer an existing label to the marker. All of these sources must have it, so the first one's labels suffice.
        let first = conversion.graph.sources.get(self.labelled.first()?);
        let label_names = first.into_iter().flat_map(Source::labels).map(|(name, _)| name);
        for name in std::iter::once("job").chain(label_names) {
            if let Some(test) = self.select_by_label(conversion, name) {
                return Some(vec![test]);
            }
        }
        Some(vec![marker(&self.labelled)])
    }

    /// Returns a condition such as `job =~ "nginx|redis"`, if all of these sources are files with the label `name`, and
    /// no other source can have one of their values.
    fn select_by_label(&self, conversion: &Conversion, name: &str) -> Option<Test> {
        // Pods and journals get these labels at run time, with values that are not known here.
        if name != "job" && (POD_LABELS.contains(&name) || JOURNAL_LABELS.contains(&name)) {
            return None;
        }

        let mut own_patterns = BTreeSet::new();
        for id in &self.labelled {
            let pattern = label_pattern(conversion.graph.sources.get(id)?, name)?;
            if pattern.is_empty() {
                return None;
            }
            own_patterns.insert(pattern);
        }

        let own_ids: BTreeSet<&SourceId> = self.labelled.iter().collect();
        for source in conversion.graph.sources.labelled() {
            let is_own = own_ids.contains(&source.id);
            if is_own && source.id.kind != SourceKind::Files {
                return None;
            }
            if !is_own && may_match(source, name, &own_patterns) {
                return None;
            }
        }
        Some(Test::new(name, Vec::from_iter(own_patterns).join("|")))
    }
}

/// Returns the regular expression for the value of a source's label. It is empty if the source lacks the label, and
/// `None` if the value is not plain text.
fn label_pattern(source: &Source, name: &str) -> Option<String> {
    if let Some(Yaml::Text(text)) = source.label(name) {
        return text.plain().map(exactly);
    }
    match source.id.name.as_deref() {
        // `job` defaults to the name of the source.
        Some(source_name) if name == "job" => Some(exactly(source_name)),
        _ => Some(String::new()),
    }
}

/// Whether the label `name` of a source's lines may match one of `patterns`.
fn may_match(source: &Source, name: &str, patterns: &BTreeSet<String>) -> bool {
    // Senders and relabeling rules can set any value.
    if source.id.kind == SourceKind::Push || source.may_write(name) {
        return true;
    }
    label_pattern(source, name).is_some_and(|pattern| patterns.contains(&pattern))
}

/// Returns the condition that a record is of one of these sources.
pub(crate) fn marker(sources: &[SourceId]) -> Test {
    Test::new(MARKER, Vec::from_iter(sources.iter().map(|source| source.source_name().to_string())).join("|"))
}

/// Returns the conditions that select the lines of pods.
pub(crate) fn of_pods(conversion: &Conversion) -> Tests {
    // Only lines of containers have a `stream`, but other sources may have such lines too.
    let mut tests = vec![Test::new("stream", "stdout|stderr")];
    if conversion.graph.sources.has_any(&[SourceKind::Files, SourceKind::Docker]) {
        tests.push(Test::new("pod", ".+"));
    }
    tests.extend(not_pushed(conversion));
    tests
}

/// Returns the condition that excludes pushed streams, which may have any label, if there are such.
pub(crate) fn not_pushed(conversion: &Conversion) -> Option<Test> {
    conversion.graph.sources.has(SourceKind::Push).then(|| marker(&[SourceKind::Push.into()]).negated(true))
}
