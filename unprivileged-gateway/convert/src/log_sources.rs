//! Converts the sources of pod logs and of the journal, and finds the conditions that select the lines of a source.

use crate::conversion::{Conversion, SourceSection};
use crate::kubernetes::pods::{Purpose, pick};
use crate::process::{Test, Tests, exactly};
use crate::relabel::Rule;
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The labels that the gateway gives to the lines of each kind of source.
pub(crate) const POD_LABELS: [&str; 7] = ["namespace", "pod", "container", "app", "job", "stream", "container_runtime"];
pub(crate) const FILE_LABELS: [&str; 3] = ["job", "filename", "hostname"];
pub(crate) const JOURNAL_LABELS: [&str; 4] = ["job", "unit", "hostname", "level"];

/// The reason why a stage is lost if its sources have no [mark](Sources::mark).
pub(crate) const INDISTINCT: &str = "no label distinguishes its lines from those of other sources";

/// The sources of logs that a part of the old configuration became.
#[derive(Clone, Default)]
pub(crate) struct Sources {
    pub(crate) pods: bool,
    pub(crate) journal: bool,
    /// The names of its sets below `logs.files`.
    pub(crate) sets: Vec<String>,
}

impl Sources {
    pub(crate) fn add(&mut self, other: &Sources) {
        self.pods |= other.pods;
        self.journal |= other.journal;
        self.sets.extend_from_slice(&other.sets);
    }

    /// Returns whether both have the pods or the journal. A set of files belongs to one part.
    pub(crate) fn overlaps(&self, other: &Sources) -> bool {
        self.pods && other.pods || self.journal && other.journal
    }

    /// Returns the paths of their sections.
    pub(crate) fn paths(&self) -> Vec<Vec<&str>> {
        let single = [("pods", self.pods), ("journal", self.journal)].into_iter().filter(|(_, is_read)| *is_read);
        single.map(|(key, _)| vec!["logs", key]).chain(self.sets.iter().map(|set| vec!["logs", "files", set])).collect()
    }

    /// Returns the names of the labels that their lines start with.
    pub(crate) fn labels(&self, conversion: &Conversion) -> BTreeSet<String> {
        let kinds: [(bool, &[&str]); 3] =
            [(self.pods, &POD_LABELS), (self.journal, &JOURNAL_LABELS), (!self.sets.is_empty(), &FILE_LABELS)];
        let built_in = kinds.into_iter().filter(|(is_read, _)| *is_read).flat_map(|(_, names)| names).copied();
        let own = self.sets.iter().filter_map(|set| set_labels(conversion, set)).flat_map(Map::entries);
        built_in.chain(own.map(|(name, _)| name)).map(str::to_owned).collect()
    }

    /// Returns conditions that their lines meet and no other logs do, if there are any.
    pub(crate) fn mark(&self, conversion: &Conversion) -> Option<Tests> {
        match (&self.sets[..], self.pods, self.journal) {
            ([], true, false) => Some(of_pods(conversion)),
            ([], false, true) => Some(of_journal()),
            ([first, ..], false, false) => {
                let own = set_labels(conversion, first).into_iter().flat_map(Map::entries).map(|(name, _)| name);
                std::iter::once("job").chain(own).find_map(|name| self.mark_by(conversion, name)).map(|test| vec![test])
            }
            _ => None,
        }
    }

    /// Returns a condition on one label, if its values on these sets of files occur on no other set.
    fn mark_by(&self, conversion: &Conversion, name: &str) -> Option<Test> {
        let value = |set: &str| match set_label(conversion, set, name) {
            Some(Yaml::Text(text)) => text.plain().map(exactly),
            _ => Some(if name == "job" { exactly(set) } else { String::new() }),
        };
        let mine: BTreeSet<String> = self.sets.iter().map(|set| value(set)).collect::<Option<_>>()?;
        let own: BTreeSet<&str> = self.sets.iter().map(String::as_str).collect();
        let mut others = all_sets(conversion).filter(|set| !own.contains(set));
        let is_shared = others.any(|set| value(set).is_some_and(|value| mine.contains(&value)));
        let is_built_in = name != "job" && [&POD_LABELS[..], &JOURNAL_LABELS].concat().contains(&name);
        (!is_shared && !is_built_in && !mine.contains("")).then(|| Test::new(name, Vec::from_iter(mine).join("|")))
    }
}

/// Returns the names of all sets of files.
pub(crate) fn all_sets(conversion: &Conversion) -> impl Iterator<Item = &str> {
    let sets = match conversion.out.find(&["logs", "files"].map(str::to_owned)) {
        Some(Yaml::Map(sets)) => Some(sets),
        _ => None,
    };
    sets.into_iter().flat_map(Map::entries).map(|(set, _)| set)
}

fn set_labels<'c>(conversion: &'c Conversion, set: &str) -> Option<&'c Map> {
    let labels = conversion.out.find(&["logs", "files", set, "labels"].map(str::to_owned))?;
    if let Yaml::Map(labels) = labels { Some(labels) } else { None }
}

/// Returns the value of a label that is configured for a set of files.
pub(crate) fn set_label<'c>(conversion: &'c Conversion, set: &str, name: &str) -> Option<&'c Yaml> {
    set_labels(conversion, set)?.get(name)
}

/// Returns the conditions that select the lines of pods.
pub(crate) fn of_pods(conversion: &Conversion) -> Tests {
    // Only lines of containers have a `stream`, but a set of files may contain such lines too.
    let mut tests = vec![Test::new("stream", "stdout|stderr")];
    tests.extend(all_sets(conversion).next().map(|_| Test::new("pod", ".+")));
    tests
}

/// Returns the conditions that select the entries of the journal.
pub(crate) fn of_journal() -> Tests {
    vec![Test::new("bulkhead.journal", ".+")]
}

/// Enables the collection of pod logs, which the probe finds automatically.
pub(crate) fn pods(conversion: &mut Conversion, part: SourceSection<'_>) {
    conversion.out.at(&["logs", "pods"]);
    conversion.out.at(&["logs"]).note("pods", part.id);
    conversion.kept(part, "logs.pods");
}

/// Enables the collection of pod logs, and converts the rules that select and label the pods.
pub(crate) fn picked_pods(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
) {
    pick(conversion, found, rules, Purpose::Logs);
    pods(conversion, part);
}

/// The built-in labels of journal entries, and the fields that they come from.
const JOURNAL: [(&str, &str); 3] =
    [("unit", "__journal__systemd_unit"), ("hostname", "__journal__hostname"), ("level", "__journal_priority_keyword")];

pub(crate) fn journal(conversion: &mut Conversion, part: SourceSection<'_>, rules: &[SourceSection<'_>]) {
    let mut out = Map::default();
    conversion.put_text(part, "path", &mut out, "directory");
    if let Some(matches) = conversion.plain(part, "matches").filter(|matches| !matches.is_empty()) {
        let units: Option<Vec<&str>> =
            matches.split_whitespace().map(|one| one.strip_prefix("_SYSTEMD_UNIT=")).collect();
        match units {
            Some(units) => out.put("units", Yaml::List(units.into_iter().map(Yaml::text).collect())),
            None => conversion.lost(
                part,
                part.at,
                "`matches` filters on fields other than the unit, which is not supported",
                "list the units below `logs.journal.units`",
            ),
        }
    }
    let fix = "use the built-in labels `job=\"systemd-journal\"`, `unit`, `hostname` and `level`";
    for rule in rules {
        rule.body.mark_all_read();
        let known = |rule: Rule| JOURNAL.iter().any(|(to, from)| rule.target == *to && rule.copies(&[from]));
        if !Rule::read(rule.body).is_some_and(known) {
            conversion.lost(*rule, rule.at, "a relabelling rule for the journal is not applied", fix);
        }
    }
    if let Some(labels) = part.below("labels") {
        for label in &labels.body.0 {
            label.mark_used();
            if label.name != "job" || label.value != Value::Text(Text::from("systemd-journal")) {
                conversion.lost(part, label.at, format!("the label `{}` is not set", label.name), fix);
            }
        }
    }
    let irrelevant = [("max_age", "is not needed, because the first start begins with the newest 1,000 entries")];
    for name in ["format_as_json", "json"] {
        if conversion.flag(part, name) == Some(true) {
            conversion.lost(
                part,
                part.at,
                format!("`{name}` is not supported, so the line contains only the message"),
                "query its other fields as labels and structured metadata",
            );
        }
    }
    conversion.finish(part, &irrelevant);
    put_journal(conversion, part, out);
}

/// Writes `logs.journal`, or adds the units of a second source to it. Returns whether this is the first source.
pub(crate) fn put_journal(conversion: &mut Conversion, part: SourceSection<'_>, mut out: Map) -> bool {
    let before = conversion.out.at(&["logs"]).get("journal").cloned();
    if let Some(Yaml::Map(before)) = &before {
        if before.get("directory") != out.get("directory") {
            conversion.lost(
                part,
                part.at,
                "a gateway reads one journal, and an earlier source uses a different one",
                "run a second gateway for it",
            );
            return false;
        }
        // An empty list means all units.
        if let (Some(Yaml::List(first)), Some(Yaml::List(more))) = (before.get("units"), out.remove("units"))
            && !first.is_empty()
            && !more.is_empty()
        {
            out.put("units", Yaml::List([first.clone(), more].concat()));
        }
    }
    let logs = conversion.out.at(&["logs"]);
    logs.put("journal", out);
    logs.note("journal", part.id);
    conversion.kept(part, "logs.journal");
    before.is_none()
}
