//! The state of one conversion: reads settings, and collects the graph and the report.
//!
//! Settings that were never read are reported as lost. A secret is never copied. It is replaced by a file that the
//! report names, or by the variable that it came from.
//!
//! Features and readers write to a [`Conversion`], which calls none of them.

use crate::graph::{Destination, DestinationId, Graph, SourceId};
use crate::names::looks_secret;
use crate::pod_sources::PodSelection;
use crate::report::{Cost, ItemStatus, Report};
use crate::source::Position;
use crate::value::{Piece, Setting, Text, Value, as_text};
use crate::yaml_output::{Map, Yaml, can_be_unquoted};
use crate::{unit, yaml_input};
use std::collections::{BTreeMap, BTreeSet};

// Nearly every method of `Conversion` takes one, so callers import them together.
pub(crate) use crate::value::SourceSection;

/// The directory in which files with secrets are expected.
const SECRETS: &str = "/etc/bulkhead/secrets";

/// Settings that many components have, and that do not affect the data.
pub(crate) const WITHOUT_EFFECT: [(&str, &str); 4] = [
    ("debug_metrics", "is not needed"),
    ("max_cache_size", "is not needed"),
    ("sync_period", "is not needed, because the probe notices new files itself"),
    ("error_mode", "is not needed, because a stage leaves a record unchanged if it does not apply"),
];

/// The export of a component that may contain a secret.
#[derive(Clone, Debug)]
pub(crate) enum ExportedSecret {
    /// The path of a `local.file`.
    File(Text),
    /// Any other source, described for the report.
    Elsewhere(String),
}

/// The secret files that have been assigned, each with its position in the old file.
pub(crate) type SecretFiles = BTreeMap<String, Position>;

/// The graph and the report so far, and what the readers need to remember.
#[derive(Default)]
pub(crate) struct Conversion {
    pub(crate) report: Report,
    pub(crate) graph: Graph,
    /// The exported secrets, by the ID of their component.
    pub(crate) kept: BTreeMap<String, ExportedSecret>,
    pub(crate) files: SecretFiles,
    /// The IDs under which a whole section has been reported as lost.
    lost_sections: BTreeSet<String>,
    /// The labels that stages give to lines.
    pub(crate) line_labels: BTreeSet<String>,
    /// Whether lines may have labels whose names the configuration does not show.
    pub(crate) has_unknown_labels: bool,
    /// Whether the old program read the logs of pods on other nodes, through the API.
    pub(crate) reads_pods_of_other_nodes: bool,
    pub(crate) pod_selection: PodSelection,
    /// The work that the comparisons of rules have done, which has a limit.
    pub(crate) compared_steps: usize,
    /// The ports of the exporters that run beside the gateway.
    pub(crate) exporter_ports: BTreeSet<usize>,
    /// The port of the old program's own metrics, if the gateway can take it over.
    pub(crate) own_port: Option<Text>,
    /// The port at which the old program received profiles, which the port of OTLP over HTTP replaces.
    pub(crate) profiles_port: Option<String>,
    /// The ID and the position of the first stage that makes metrics of lines.
    pub(crate) line_metrics: Option<(String, Position)>,
    /// The destination that the command line names.
    pub(crate) send_to: Option<String>,
    /// Whether the configuration came in a Kubernetes object or in values.
    pub(crate) is_from_kubernetes: bool,
    /// The variable that has the value of the old program's HOSTNAME, if the result is for our chart.
    pub(crate) host_variable: Option<&'static str>,
    /// The Secret that holds the secret files, if the output is for our Helm chart.
    chart: Option<&'static str>,
}

impl Conversion {
    pub(crate) fn in_chart(secret: &'static str) -> Conversion {
        Conversion { chart: Some(secret), ..Conversion::default() }
    }

    pub(crate) fn is_in_chart(&self) -> bool {
        self.chart.is_some()
    }

    pub(crate) fn host_variable(&self) -> &'static str {
        self.host_variable.unwrap_or("HOSTNAME")
    }

    pub(crate) fn has_secrets(&self) -> bool {
        self.report.of(ItemStatus::Secret).next().is_some()
    }

    /// Adds a destination for a part and reports it. Returns its ID.
    pub(crate) fn add_destination(&mut self, part: SourceSection<'_>, destination: Destination) -> DestinationId {
        let id = self.graph.destinations.add(destination);
        self.kept(part, &id.to_string());
        id
    }

    /// Gives a source these keys, and reports that a part has become it.
    pub(crate) fn add_source(&mut self, part: SourceSection<'_>, id: impl Into<SourceId>, keys: Map) {
        let source = self.graph.sources.entry(id);
        source.section.keys = keys;
        source.section.note(part.id);
        let path = source.id.to_string();
        self.kept(part, &path);
    }

    pub(crate) fn lost(
        &mut self,
        part: SourceSection<'_>,
        at: Position,
        what: impl Into<String>,
        fix: impl Into<String>,
    ) {
        self.report.add(ItemStatus::Lost, at, part.id, what, fix);
    }

    /// Reports a whole section as lost, with all its settings.
    pub(crate) fn lose(&mut self, part: SourceSection<'_>, what: impl Into<String>, fix: impl Into<String>) {
        part.body.mark_all_used();
        self.lost_sections.insert(part.id.to_owned());
        self.lost(part, part.at, what, fix);
    }

    /// Returns the IDs of the parts of which nothing was converted.
    pub(crate) fn lost_parts(&self) -> BTreeSet<String> {
        &self.lost_sections - &self.report.of(ItemStatus::Kept).map(|item| item.part.clone()).collect()
    }

    /// Reports a whole section that had no effect in the old program.
    pub(crate) fn unconnected(&mut self, part: SourceSection<'_>, why: &str) {
        part.body.mark_all_used();
        self.report.add(ItemStatus::Unconnected, part.at, part.id, why, "");
    }

    /// Makes sure that the report accounts for these components: their unread settings are lost, and so is a
    /// component that nothing has reported. Call it last.
    pub(crate) fn account_for<'a>(&mut self, parts: impl IntoIterator<Item = SourceSection<'a>>) {
        let mut reported = self.report.parts();
        reported.extend(self.graph.filters.iter().map(|filter| filter.id.clone()));
        for part in parts {
            if reported.contains(part.id) {
                self.finish(part, &WITHOUT_EFFECT);
            } else {
                self.lose(part, "nothing in the new configuration does its work", "check whether it is needed");
            }
        }
    }

    pub(crate) fn changed(&mut self, part: SourceSection<'_>, what: impl Into<String>, fix: impl Into<String>) {
        self.report.add(ItemStatus::Changed, part.at, part.id, what, fix);
    }

    pub(crate) fn costly(
        &mut self,
        cost: Cost,
        part: SourceSection<'_>,
        what: impl Into<String>,
        fix: impl Into<String>,
    ) {
        self.report.add_costly(cost, part.at, part.id, what, fix);
    }

    /// Adds a remark that needs no decision to the table of parts.
    pub(crate) fn detail(&mut self, part: SourceSection<'_>, what: impl Into<String>) {
        self.report.add(ItemStatus::NotNeeded, part.at, part.id, what, "");
    }

    /// Reports that a section was converted to the path `became` of our configuration.
    pub(crate) fn kept(&mut self, part: SourceSection<'_>, became: &str) {
        self.report.add(ItemStatus::Kept, part.at, part.id, format!("became `{became}`"), "");
    }

    /// Reports a component whose work the gateway does automatically.
    pub(crate) fn not_needed(&mut self, part: SourceSection<'_>, why: &str) {
        self.report.add(ItemStatus::Kept, part.at, part.id, why, "");
    }

    /// Reports a value that is present and cannot be read.
    fn unreadable(&mut self, part: SourceSection<'_>, entry: &Setting) {
        let why = match &entry.value {
            Value::Opaque(why) => format!("comes from {why}, which is computed when Alloy runs"),
            Value::Reference(path) => format!("refers to `{}`", path.join(".")),
            _ => "has an unexpected type".to_owned(),
        };
        self.lost(part, entry.at, format!("`{}` {why}", entry.name), "add the value to gateway.yaml manually");
    }

    pub(crate) fn text(&mut self, part: SourceSection<'_>, name: &str) -> Option<Text> {
        part.body.take(name).and_then(|entry| self.read(part, entry))
    }

    /// Returns the text of an entry, or reports why it has none.
    pub(crate) fn read(&mut self, part: SourceSection<'_>, entry: &Setting) -> Option<Text> {
        entry.mark_used();
        if let Value::Reference(path) = &entry.value
            && let [.., label, data, key] = path.as_slice()
            && data == "data"
            && let Some(ExportedSecret::Elsewhere(source)) = self.kept.get(&path[..path.len() - 2].join("."))
        {
            let name = slug(&format!("{label}_{key}")).replace('-', "_").to_ascii_uppercase();
            let what = format!("`{}` comes from the variable {name}", entry.name);
            let fix = format!("set it from the key `{key}` of {source}, or remove the setting if there is no such key");
            self.report.add(ItemStatus::Changed, entry.at, part.id, what, fix);
            return Some(Text::variable(name));
        }
        let text = as_text(&entry.value);
        if text.as_ref().is_none_or(|text| text.plain().is_none() && !can_be_unquoted(text)) {
            if entry.value != Value::Null {
                self.unreadable(part, entry);
            }
            return None;
        }
        text
    }

    /// Returns a setting's text, and reports it if it contains variables.
    pub(crate) fn plain(&mut self, part: SourceSection<'_>, name: &str) -> Option<String> {
        let text = self.text(part, name)?;
        if text.plain().is_none() {
            let at = part.body.peek(name).map_or(part.at, |entry| entry.at);
            self.lost(
                part,
                at,
                format!("`{name}` contains a variable, which is not supported there"),
                "use a literal value",
            );
        }
        text.plain().map(str::to_owned)
    }

    pub(crate) fn put_text(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        if let Some(text) = self.text(part, name).filter(|text| !text.is_empty()) {
            out.put(ours, Yaml::Text(text));
        }
    }

    pub(crate) fn put_flag(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        out.put_if_set(ours, self.flag(part, name).map(Yaml::word));
    }

    pub(crate) fn flag(&mut self, part: SourceSection<'_>, name: &str) -> Option<bool> {
        let entry = part.body.take(name)?;
        let flag = as_text(&entry.value).and_then(|text| yaml_input::flag(text.plain()?));
        if flag.is_none() {
            self.unreadable(part, entry);
        }
        flag
    }

    pub(crate) fn put_duration(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        self.put_unit(part, name, out, ours, unit::duration);
    }

    pub(crate) fn put_size(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        self.put_unit(part, name, out, ours, unit::size);
    }

    fn put_unit(
        &mut self,
        part: SourceSection<'_>,
        name: &str,
        out: &mut Map,
        ours: &str,
        read: fn(&str) -> Option<String>,
    ) {
        let Some(text) = self.text(part, name) else { return };
        match text.plain().map(read) {
            None => out.put(ours, Yaml::Text(text)),
            Some(Some(value)) => out.put(ours, Yaml::Word(value)),
            Some(None) => {
                let at = part.body.peek(name).map_or(part.at, |entry| entry.at);
                self.lost(
                    part,
                    at,
                    format!("`{name}` could not be parsed"),
                    format!("set `{ours}` manually, with a unit"),
                );
            }
        }
    }

    /// Writes an integer. 0 means "no limit" in both configurations.
    pub(crate) fn put_number(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        let Some(text) = self.text(part, name) else { return };
        match text.plain().map(str::parse::<u64>) {
            Some(Ok(number)) => out.put(ours, Yaml::word(number)),
            None => out.put(ours, Yaml::Text(text)),
            Some(Err(_)) => {
                let at = part.body.peek(name).map_or(part.at, |entry| entry.at);
                self.lost(part, at, format!("`{name}` is not an integer"), format!("set `{ours}` manually"));
            }
        }
    }

    pub(crate) fn texts(&mut self, part: SourceSection<'_>, name: &str) -> Vec<Text> {
        let Some(entry) = part.body.take(name).filter(|entry| entry.value != Value::Null) else { return Vec::new() };
        let items = match &entry.value {
            Value::List(items) => items.iter().map(|item| as_text(&item.value)).collect::<Option<Vec<_>>>(),
            value => as_text(value).map(|text| vec![text]),
        };
        items.unwrap_or_else(|| {
            self.unreadable(part, entry);
            Vec::new()
        })
    }

    /// Writes a map of names to strings, and omits values that may be secrets.
    pub(crate) fn put_labels(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        let Some(entry) = part.body.take(name) else { return };
        let Some(body) = entry.body() else { return self.unreadable(part, entry) };
        for label in &body.0 {
            if looks_secret(&label.name) {
                label.mark_used();
                self.lost(
                    part,
                    label.at,
                    format!("`{}` may be a secret and was not copied", label.name),
                    "add it manually",
                );
            } else if let Some(text) = self.read(part, label) {
                let text = if ours == "external_labels" { text.optional() } else { text };
                out.at(&[ours]).put(&label.name, Yaml::Text(text));
            }
        }
    }

    /// Converts the secret `name`, or the path in `NAME_file`, to `ours` if it is a variable, and otherwise to
    /// `OURS_file`.
    pub(crate) fn put_secret(&mut self, part: SourceSection<'_>, name: &str, out: &mut Map, ours: &str) {
        let file = format!("{ours}_file");
        if let Some(path) = self.text(part, &format!("{name}_file")).filter(|path| !path.is_empty()) {
            out.put(&file, Yaml::Text(path));
        }
        let Some(entry) = part.body.take(name).filter(|entry| entry.value != Value::Null) else { return };
        match self.hidden(part, entry) {
            SecretLocation::Variable(text) => out.put(ours, Yaml::Text(text)),
            SecretLocation::File(path) => out.put(&file, Yaml::Text(path)),
        }
    }

    fn secret_path(&self, name: &str) -> String {
        match self.chart {
            Some(secret) => format!("{SECRETS}/{secret}/{name}"),
            None => format!("{SECRETS}/{name}"),
        }
    }

    /// Returns the file with the hash key, which all stages share.
    pub(crate) fn hash_key(&mut self, part: SourceSection<'_>) -> String {
        let path = self.secret_path("process-key");
        let is_reported = self.report.of(ItemStatus::Secret).any(|item| item.what.contains(&path));
        if !is_reported {
            let fix = "store the same secret there on every gateway, for example from `openssl rand -hex 32`";
            self.report.add(ItemStatus::Secret, part.at, part.id, format!("`{path}`"), fix);
        }
        path
    }

    /// Returns the new location of a secret, and reports it if it is a new file.
    pub(crate) fn hidden(&mut self, part: SourceSection<'_>, entry: &Setting) -> SecretLocation {
        let from_environment = |text: &Text| {
            !text.0.is_empty() && text.0.iter().all(|piece| matches!(piece, Piece::Variable { default: None, .. }))
        };
        let mut source = format!("write the value of `{}` to this file", entry.name);
        match &entry.value {
            Value::Text(text) if from_environment(text) => return SecretLocation::Variable(text.clone()),
            Value::Reference(path) => {
                let owner = (1..path.len()).rev().find_map(|end| self.kept.get(&path[..end].join(".")));
                match owner {
                    Some(ExportedSecret::File(path)) => return SecretLocation::File(path.clone()),
                    Some(ExportedSecret::Elsewhere(where_from)) => {
                        source = format!("copy the value from {where_from} to this file, or mount it there")
                    }
                    None => source = format!("write the value of `{}` to this file", path.join(".")),
                }
            }
            _ => {}
        }
        let stem = format!("{}-{}", slug(part.id), slug(&entry.name));
        let numbers = (2..10).chain(self.files.len() + 1..);
        let mut names = std::iter::once(stem.clone()).chain(numbers.map(|n| format!("{stem}-{n}")));
        let name = names.find(|name| *self.files.entry(name.clone()).or_insert(entry.at) == entry.at).unwrap_or(stem);
        let path = self.secret_path(&name);
        self.report.add(ItemStatus::Secret, entry.at, part.id, format!("`{path}`"), source);
        SecretLocation::File(Text::from(path))
    }

    /// Returns a file that the operator has to create, for a secret that cannot be converted.
    pub(crate) fn new_secret(&mut self, part: SourceSection<'_>, name: &str) -> Yaml {
        let entry = Setting::new(name.to_owned(), String::new(), part.at, Value::Null);
        let (SecretLocation::File(path) | SecretLocation::Variable(path)) = self.hidden(part, &entry);
        Yaml::Text(path)
    }

    /// Reports those of the `irrelevant` settings that are present as not needed, and leaves the others unread.
    pub(crate) fn skip(&mut self, part: SourceSection<'_>, irrelevant: &[(&str, &str)]) {
        for (name, why) in irrelevant.iter().filter(|(name, _)| part.body.take(name).is_some()) {
            self.report.add(ItemStatus::NotNeeded, part.at, part.id, format!("`{name}` {why}"), "");
        }
    }

    /// Reports every unread setting as lost, except those that `irrelevant` lists with the reason why they are not
    /// needed.
    pub(crate) fn finish(&mut self, part: SourceSection<'_>, irrelevant: &[(&str, &str)]) {
        self.finish_with(part, irrelevant, "");
    }

    /// Works like [`Conversion::finish`], for settings that are not needed for one reason.
    pub(crate) fn finish_without(&mut self, part: SourceSection<'_>, names: &[&str], why: &str) {
        let irrelevant: Vec<(&str, &str)> = names.iter().map(|name| (*name, why)).collect();
        self.finish(part, &irrelevant);
    }

    /// Reports the unread settings of a block that the old program ignored, or that did not concern its records.
    pub(crate) fn without_effect(&mut self, part: SourceSection<'_>, why: &str) {
        for (path, _) in part.body.unused_settings() {
            let what = format!("`{path}` has no effect, because {why}");
            self.report.add(ItemStatus::NotNeeded, part.at, part.id, what, "");
        }
        part.body.mark_all_used();
    }

    /// Works like [`Conversion::finish`], and suggests a fix for the losses.
    pub(crate) fn finish_with(&mut self, part: SourceSection<'_>, irrelevant: &[(&str, &str)], fix: &str) {
        let is_below =
            |path: &str, name: &str| path == name || path.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
        for (path, at) in part.body.unused_settings() {
            match irrelevant.iter().find(|(name, _)| is_below(&path, name)) {
                Some((_, why)) => {
                    self.report.add(ItemStatus::NotNeeded, part.at, part.id, format!("`{path}` {why}"), "")
                }
                None => self.lost(part, at, format!("`{path}` is not supported"), fix),
            }
        }
        part.body.mark_all_used();
    }
}

/// Where a secret is stored after the conversion.
pub(crate) enum SecretLocation {
    Variable(Text),
    File(Text),
}

/// Returns a valid name for a job, destination or file: 1 to 63 letters, digits, `_` and `-`.
pub(crate) fn slug(name: &str) -> String {
    let kept: String =
        name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' }).take(63).collect();
    let kept = kept.trim_matches(['-', '_']);
    if kept.is_empty() { "default".to_owned() } else { kept.to_owned() }
}
