//! Converts the file and journal sources of Alloy and Promtail.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::kubernetes::pods::{Purpose, pick};
use crate::relabel::Rule;
use crate::value::{Setting, Text, Value};
use crate::yaml_output::{Map, Yaml};

/// The directories that contain container logs.
const POD_LOGS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];

/// The kind of source that a target with `__path__` becomes.
pub(crate) enum Found {
    Pods,
    /// A set below `logs.files`.
    Files(String),
    Nothing,
}

/// Converts a target with `__path__` and its labels. `stem` names the set of files if it has no `job` label.
pub(crate) fn files(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    target: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    stem: &str,
) -> Found {
    let pattern = conversion.plain(target, "__path__");
    let mut labels = Map::default();
    for label in target.body.0.iter().filter(|label| !label.name.starts_with("__")) {
        if let Some(text) = conversion.read(target, label) {
            labels.put(&label.name, Yaml::Text(text));
        }
    }
    if let Some(exclude) = target.body.peek("__path_exclude__") {
        let fix = "narrow the probe's pattern, or drop by `filename` in `process`";
        conversion.lost(part, exclude.at, "the files in `__path_exclude__` are not excluded", fix);
    }
    if let Some(tenant) = target.body.peek("__tenant_id__") {
        conversion.lost(
            part,
            tenant.at,
            "`__tenant_id__` is not supported, so its lines go to the destination's tenant",
            "run one gateway for each tenant",
        );
    }
    target.body.mark_all_read();
    let Some(pattern) = pattern else {
        conversion.lost(part, target.at, "a target has no `__path__`", "list its files below `logs.files`");
        return Found::Nothing;
    };
    for rule in rules {
        rule.body.mark_all_read();
        conversion.lost(
            *rule,
            rule.at,
            "relabelling rules are not applied to log files",
            "set the labels below `logs.files`",
        );
    }
    if let Some(below) = POD_LOGS.iter().find_map(|dir| pattern.strip_prefix(dir)) {
        if below.replace("log", "").contains(|c| !"*/._".contains(c)) {
            let what = format!("`{pattern}` selects some containers, but the logs of all are read");
            conversion.lost(part, target.at, what, "drop the others by `namespace`, `pod` or `container` in `process`");
        }
        for (name, _) in labels.entries() {
            conversion.lost(
                part,
                target.at,
                format!("the label `{name}` is not set on pod logs"),
                "add it with a `set` stage in `process`",
            );
        }
        conversion.log_namespaces.add(part, None);
        return Found::Pods;
    }
    let job = match labels.get("job") {
        Some(Yaml::Text(job)) => job.plain().map(slug),
        _ => None,
    };
    let set = conversion.out.at(&["logs", "files"]).free(&job.unwrap_or_else(|| stem.to_owned()));
    if pattern.contains("**") || pattern.contains('{') {
        let fix = "give the probe one pattern per directory; it supports `*`, `?` and `[a-z]`";
        conversion.lost(part, target.at, format!("the probe does not support the pattern `{pattern}`"), fix);
    } else {
        let fix = format!("start the probe with `--files '{set}={pattern}'`");
        conversion.report.add(
            crate::report::ItemStatus::Changed,
            target.at,
            part.id,
            format!("`{pattern}` is read by the probe"),
            fix,
        );
    }
    let encoding =
        conversion.text(part, "encoding").filter(|name| !matches!(name.plain(), Some("" | "nop" | "utf-8-raw")));
    let all = conversion.out.at(&["logs", "files"]);
    all.at(&[&set]).put_if_set("encoding", encoding.map(Yaml::Text));
    if !labels.is_empty() {
        all.at(&[&set]).put("labels", labels);
    }
    all.note(&set, part.id);
    conversion.kept(part, &format!("logs.files.{set}"));
    Found::Files(set)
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

/// Reports the stages that parse a container log format, which the gateway does only for pod logs.
pub(crate) fn not_unwrapped<'a>(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    stages: impl IntoIterator<Item = &'a Setting>,
) {
    for entry in stages {
        let kind @ ("cri" | "docker") = entry.name.trim_start_matches("stage.") else { continue };
        let what = format!(
            "the stage `{kind}` is not applied to plain files, whose lines are sent unchanged with the time at which \
             they were read"
        );
        conversion.lost(
            part,
            entry.at,
            what,
            "configure the containers to log to the journal, or parse the lines at query time with `| json`",
        );
    }
}

/// Returns the advice for a log stage that is not converted.
pub(crate) fn instead_of(stage: &str) -> &'static str {
    match stage {
        "drop" | "match" | "sampling" | "limit" => "filter these lines in the application that writes them",
        "regex" | "json" | "logfmt" | "labels" | "template" | "pattern" => {
            "extract the fields at query time with `| json`, `| logfmt` or `| pattern`"
        }
        "metrics" => "count the lines with a Loki recording rule",
        "multiline" => "log a stack trace as one line, or send logs as OTLP",
        "replace" | "luhn" => crate::process::UNHIDDEN,
        "tenant" => "run one gateway for each tenant, because all lines go to the destination's tenant",
        _ => "check whether it is still needed",
    }
}

/// The labels that streams get automatically.
const BUILT_IN_LABELS: [&str; 14] = [
    "job",
    "namespace",
    "pod",
    "container",
    "app",
    "stream",
    "instance",
    "level",
    "unit",
    "hostname",
    "filename",
    "exporter",
    "service_name",
    "container_runtime",
];

/// Writes the `external_labels` of a Loki destination, except those that have the name of a built-in label.
pub(crate) fn external_labels(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let Some(labels) = part.below("external_labels") else {
        return conversion.put_labels(part, "external_labels", out, "external_labels");
    };
    for label in labels.body.0.iter().filter(|label| BUILT_IN_LABELS.contains(&label.name.as_str())) {
        let fix = "rename it, or add it to `external_labels` manually";
        conversion.lost(
            part,
            label.at,
            format!(
                "the external label `{}` was not copied, because the gateway sets a label of that name",
                label.name
            ),
            fix,
        );
    }
    let others =
        labels.body.0.iter().filter(|label| !BUILT_IN_LABELS.contains(&label.name.as_str())).cloned().collect();
    let others = crate::value::Setting::new(
        "external_labels".into(),
        String::new(),
        labels.at,
        Value::Map(crate::value::Body(others)),
    );
    labels.body.mark_all_read();
    conversion.put_labels(
        SourceSection { body: &crate::value::Body(vec![others]), ..part },
        "external_labels",
        out,
        "external_labels",
    );
}
