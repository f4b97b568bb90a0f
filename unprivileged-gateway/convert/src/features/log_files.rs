//! Converts the patterns that select log files, to sets below `logs.files` and to flags of the probe.
//!
//! A pattern below a directory of container logs enables `logs.pods` or `logs.docker` instead.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::kubernetes::pod_selection::{self, POD_LOGS};
use crate::features::log_sources::{self, Sources};
use crate::graph::{FileSelection, POD_FILES, SourceKind};
use crate::pod_sources::{Reader, Selection};
use crate::source::Position;
use crate::yaml_output::{Map, Yaml};

/// The advice for a file of read positions.
pub(crate) const POSITIONS: &str = "is not imported, so log files are read again from the beginning unless the probe \
    has `--start-at NAME=end`";

const DOCKER_LOGS: &str = "/var/lib/docker/containers/";

/// Reads the age above which files are skipped. 0 means no limit.
pub(crate) fn max_age(conversion: &mut Conversion, part: SourceSection<'_>, name: &str) -> Option<String> {
    let age = crate::unit::duration(&conversion.plain(part, name)?);
    if age.is_none() {
        conversion.lost(part, part.at, format!("`{name}` could not be parsed"), "give the probe `--max-age` manually");
    }
    age.filter(|age| age != "0s")
}

/// Converts a target with `__path__` and its labels. `stem` names the set of files if it has no `job` label.
pub(crate) fn target(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    target: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    mut selection: FileSelection,
    stem: &str,
) -> Sources {
    selection.include.extend(conversion.plain(target, "__path__"));
    selection.exclude.extend(conversion.plain(target, "__path_exclude__").filter(|pattern| !pattern.is_empty()));
    let mut labels = Map::default();
    for label in target.body.0.iter().filter(|label| !label.name.starts_with("__")) {
        labels.put_if_set(&label.name, conversion.read(target, label).map(Yaml::Text));
    }
    if let Some(tenant) = target.body.take(crate::features::tenants::LABEL) {
        conversion.lost(
            part,
            tenant.at,
            "`__tenant_id__` is not supported, so its lines go to the destination's tenant",
            crate::features::tenants::FIX,
        );
    }
    conversion.without_effect(target, "labels that begin with `__` are not sent");
    if selection.include.is_empty() {
        conversion.lost(part, target.at, "a target has no `__path__`", "list its files below `logs.files`");
        return Sources::default();
    }
    for rule in rules {
        rule.body.mark_all_used();
        let what = "relabelling rules are not applied to log files";
        conversion.lost(*rule, rule.at, what, "set the labels below `logs.files`");
    }
    add(conversion, part, target.at, selection, labels, stem, Reader::Files)
}

/// Writes the sources that read the selected files.
pub(crate) fn add(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    at: Position,
    mut selection: FileSelection,
    labels: Map,
    stem: &str,
    reader: Reader,
) -> Sources {
    for pattern in selection.exclude.iter_mut().filter(|pattern| pattern.starts_with("**/")) {
        pattern.insert(0, '/');
    }
    for pattern in selection.include.iter().chain(&selection.exclude).filter(|pattern| !pattern.starts_with('/')) {
        let what = format!("the pattern `{pattern}` is not an absolute path");
        conversion.lost(part, at, what, "prefix it with the old program's working directory in the probe's flag");
    }
    let split = |patterns: &[String]| -> (Vec<String>, Vec<String>) {
        patterns.iter().cloned().partition(|pattern| POD_LOGS.iter().any(|dir| pattern.starts_with(dir)))
    };
    let (of_pods, include) = split(&selection.include);
    let (_, exclude) = split(&selection.exclude);
    let mut sources = Sources::default();
    if !of_pods.is_empty() {
        pods(conversion, part, at, FileSelection { include: of_pods, ..selection.clone() }, &labels, reader);
        sources.pods = conversion.pod_selection.latest();
    }
    let is_of_docker = |pattern: &String| pattern.starts_with(DOCKER_LOGS) && !conversion.is_in_chart();
    let (of_docker, include): (Vec<String>, Vec<String>) = include.into_iter().partition(is_of_docker);
    if !of_docker.is_empty() {
        let selection = FileSelection { include: of_docker, ..selection.clone() };
        sources.add(&containers(conversion, part, selection, labels.clone()));
    }
    if include.is_empty() {
        return sources;
    }
    let job = match labels.get("job") {
        Some(Yaml::Text(job)) => job.plain().map(slug),
        _ => None,
    };
    let name = job.unwrap_or_else(|| stem.to_owned());
    // In the probe's flags, these names mean the logs of containers.
    let is_reserved = ["pods", "docker"].contains(&name.as_str());
    let name = if is_reserved { format!("{name}-files") } else { name };
    let set = conversion.graph.sources.free_id(SourceKind::Files, &name);
    let exclude = if sources.has_pods() { exclude } else { selection.exclude };
    let files = FileSelection { include, exclude, ..selection };
    conversion.graph.probe_files.add(set.name.as_deref().unwrap_or_default(), files);
    let encoding =
        conversion.text(part, "encoding").filter(|name| !matches!(name.plain(), Some("" | "nop" | "utf-8-raw")));
    let mut out = Map::default();
    out.put_if_set("encoding", encoding.map(Yaml::Text));
    if !labels.is_empty() {
        out.put("labels", labels);
    }
    sources.add(&log_sources::add(conversion, part, set, out));
    sources
}

/// Writes the source for Docker's files. Only root may list their directory, so the probe needs `--containers`.
fn containers(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    mut selection: FileSelection,
    labels: Map,
) -> Sources {
    for pattern in std::mem::take(&mut selection.include) {
        if !pattern[DOCKER_LOGS.len()..].starts_with('*') {
            let what = format!("`{pattern}` selects some containers, but the logs of all are read");
            conversion.lost(part, part.at, what, "drop the others in `logs.docker.relabel`");
        }
    }
    let what =
        "the lines of containers have `filename` as structured metadata, and get the labels `job` and `hostname`";
    conversion.changed(part, what, "remove `field_labels` to get the name and the image of each container as labels");
    let mut out = Map::default();
    out.put_if_set("labels", (!labels.is_empty()).then(|| labels.into()));
    out.put("field_labels", Map::default());
    // The old program sent Docker's JSON, unless its pipeline decoded it.
    out.at(&["parse"]).put("format", Yaml::word("none"));
    out.at(&["parse"]).put("multiline", Yaml::word("off"));
    out.at(&["parse"]).put("unwrap", Yaml::word(false));
    let mut sources = log_sources::add(conversion, part, SourceKind::Docker, out);
    if !sources.labelled.is_empty() {
        sources.has_docker_files = true;
        conversion.graph.probe_flags.push("--containers".to_owned());
        conversion.graph.probe_files.add("docker", selection);
    }
    sources
}

fn pods(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    at: Position,
    mut selection: FileSelection,
    labels: &Map,
    reader: Reader,
) {
    let mut included = Vec::new();
    let mut excluded = Vec::new();
    for pattern in std::mem::take(&mut selection.include) {
        included.extend(pod_selection::of_pattern(&pattern).unwrap_or_else(|| {
            let what = format!("`{pattern}` selects some containers, but the logs of all are read");
            conversion.lost(part, at, what, "drop the others with a rule in `logs.pods.relabel`");
            vec![Vec::new()]
        }));
    }
    for pattern in selection.exclude.extract_if(.., |pattern| pattern.starts_with(POD_LOGS[1])) {
        let tests = pod_selection::of_pattern(&pattern).filter(|all| all.iter().all(|tests| !tests.is_empty()));
        excluded.extend(tests.unwrap_or_else(|| {
            let what =
                format!("`{pattern}` is not excluded, because the probe reads the files below `{}`", POD_LOGS[0]);
            conversion.lost(part, at, what, "give the probe `--exclude 'pods=PATTERN'` with a pattern for those files");
            Vec::new()
        }));
    }
    let constant = |(name, value): (&str, &Yaml)| crate::features::relabel::replace(None, name, Some(value.clone()));
    let rules = labels.entries().map(constant).map(Yaml::Map).collect();
    conversion.graph.probe_files.add(POD_FILES, selection);
    let id = part.id.to_owned();
    conversion.pod_selection.0.push(Selection { id, at, reader, included, excluded, rules });
    log_sources::pods(conversion, part);
}
