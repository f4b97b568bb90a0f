//! Finds the conditions by which a stage of `process` selects the lines of some sources.
//!
//! Stages do not have the field `source`. If no label of the old configuration tells the sources apart, they get the
//! label [`MARKER`], which the last stage deletes.

use super::{JOURNAL_LABELS, Kind, POD_LABELS, Source, Sources, exists};
use crate::conversion::{Conversion, SourceSection};
use crate::process::{Action, Test, Tests, any_of, exactly, put, words};
use crate::value::Body;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The reason why a stage is lost if its sources have no [mark](Sources::mark).
pub(crate) const INDISTINCT: &str = "no label distinguishes its lines from those of other sources";

/// The label whose value is the name of the source.
pub(crate) const MARKER: &str = "bulkhead_source";
/// The attribute in which stages find the `job` of a journal entry.
pub(crate) const JOURNAL_JOB: &str = "bulkhead.journal";

impl Sources {
    /// Returns conditions that their lines meet and no other logs do, if there are any. Call it after all sources.
    pub(crate) fn mark(&self, conversion: &Conversion) -> Option<Tests> {
        let count = |kind| conversion.log_sources.iter().filter(|source| source.kind == kind).count();
        match (&self.labelled[..], self.has_pods()) {
            ([], true) => Some([of_pods(conversion), any_of(&self.pods)?].concat()),
            (own, false) if self.are_journals() && own.len() == count(Kind::Journal) => {
                Some(vec![Test::new(JOURNAL_JOB, ".+")])
            }
            ([first, ..], false) => {
                let mut names = std::iter::once("job").chain(first.label_names(conversion));
                let natural = names.find_map(|name| self.mark_by(conversion, name));
                Some(vec![natural.unwrap_or_else(|| marker(&self.labelled))])
            }
            _ => None,
        }
    }

    /// Returns a condition on one label, if these are sets of files and its values on them occur on no other source.
    fn mark_by(&self, conversion: &Conversion, name: &str) -> Option<Test> {
        let value = |source: &Source| match source.label(conversion, name) {
            Some(Yaml::Text(text)) => text.plain().map(exactly),
            _ => Some(source.key.as_deref().filter(|_| name == "job").map(exactly).unwrap_or_default()),
        };
        let mine: BTreeSet<String> = self.labelled.iter().map(value).collect::<Option<_>>()?;
        let own: BTreeSet<String> = self.labelled.iter().map(Source::name).collect();
        let is_shared = conversion.log_sources.iter().any(|source| {
            let rules = source.section(conversion).and_then(|section| section.get("relabel"));
            if own.contains(&source.name()) {
                source.kind != Kind::Files
            } else if source.kind == Kind::Push || crate::relabel::may_write(rules, name) {
                true
            } else {
                value(source).is_some_and(|value| mine.contains(&value))
            }
        });
        let is_built_in = name != "job" && [&POD_LABELS[..], &JOURNAL_LABELS].concat().contains(&name);
        (!is_shared && !is_built_in && !mine.contains("")).then(|| Test::new(name, Vec::from_iter(mine).join("|")))
    }
}

/// Returns the condition that a record is of one of these sources.
pub(crate) fn marker(sources: &[Source]) -> Test {
    Test::new(MARKER, Vec::from_iter(sources.iter().map(Source::name)).join("|"))
}

/// Returns the conditions that select the lines of pods.
pub(crate) fn of_pods(conversion: &Conversion) -> Tests {
    // Only lines of containers have a `stream`, but other sources may have such lines too.
    let mut tests = vec![Test::new("stream", "stdout|stderr")];
    tests.extend((exists(conversion, Kind::Files) || exists(conversion, Kind::Docker)).then(|| Test::new("pod", ".+")));
    tests.extend(not_pushed(conversion));
    tests
}

/// Returns the condition that excludes pushed streams, which may have any label, if there are such.
pub(crate) fn not_pushed(conversion: &Conversion) -> Option<Test> {
    exists(conversion, Kind::Push).then(|| marker(&[Source::new(Kind::Push, None)]).negated(true))
}

/// Gives the marker to the sources that stages select by it. Call it after all stages.
pub(crate) fn write(conversion: &mut Conversion) {
    let Some(Yaml::List(stages)) = conversion.out.get("process") else { return };
    let mut names = BTreeSet::new();
    for stage in stages.iter().filter_map(Yaml::map) {
        for condition in ["where", "drop"].iter().filter_map(|key| stage.map(&[key])?.get(MARKER)) {
            let regex = condition.map().map_or(Some(condition), |negated| negated.get("not"));
            names.extend(regex.and_then(Yaml::plain).and_then(words).into_iter().flatten());
        }
    }
    if names.is_empty() {
        return;
    }
    for source in conversion.log_sources.iter().filter(|source| names.contains(&source.name())) {
        let section = conversion.out.at(&source.path());
        let name = Yaml::text(source.name());
        let note = "selects these records in `process`, whose last stage deletes it";
        if crate::relabel::may_write(section.get("relabel"), MARKER) {
            let mut rule = Map::default();
            rule.put("target_label", Yaml::word(MARKER));
            rule.note("target_label", note);
            rule.put("replacement", name);
            section.extend("relabel", vec![rule.into()]);
        } else {
            section.at(&["labels"]).put(MARKER, name);
            section.at(&["labels"]).note(MARKER, note);
        }
    }
    let part = SourceSection { id: "process", at: Default::default(), body: &Body::default() };
    put(conversion, part, "source-label", "logs", &Tests::new(), &Action::DeleteOfSource(vec![MARKER.to_owned()]));
}
