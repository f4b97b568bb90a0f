//! Writes `logs.pods` for the old sources of pod logs, so that the same containers are read with the same labels.
//!
//! A probe reads the logs of all pods of its node. Each old source becomes a list of relabelling rules, which drops the
//! containers that the source did not select by namespace, by the pattern of a path, or by its own rules.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::defaults::{Defaults, depend_on};
use crate::features::relabel::{filter, replace};
use crate::graph::{POD_LABELS, SourceKind, Test, Tests, any_of, are_disjoint, exactly};
use crate::pod_sources::{Reader, Selection};
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};

/// The directories that contain container logs. The probe reads the first, to which the links in the second point.
pub(crate) const POD_LOGS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];

/// The maximum number of stars in the name of a file.
const STARS_MAX: usize = 16;

/// The fields that select containers, with their meta labels.
const FIELDS: [(&str, &str); 3] = [
    ("namespace", "__meta_kubernetes_namespace"),
    ("pod", "__meta_kubernetes_pod_name"),
    ("container", "__meta_kubernetes_pod_container_name"),
];

/// Returns the rules for the conditions of a source, for its labels, and its own.
fn all_rules(source: &Selection) -> Vec<Yaml> {
    let mut rules = Vec::new();
    if !source.included.contains(&Tests::new()) {
        rules.push(of_conditions(true, &source.included));
    }
    if !source.excluded.is_empty() {
        rules.push(of_conditions(false, &source.excluded));
    }

    [rules, with_labels_of(source.reader, &source.id, source.rules.clone())].concat()
}

/// Adds the rules for the labels that the old source `id` has given to lines.
pub(super) fn with_labels_of(reader: Reader, id: &str, mut rules: Vec<Yaml>) -> Vec<Yaml> {
    match reader {
        Reader::Files => {
            let path = Yaml::text(format!("{}/$1", POD_LOGS[0]));
            let names_it =
                rules.iter().any(|rule| rule.map().and_then(|it| it.get("target_label")?.plain()) == Some("filename"));
            let at = if names_it || depend_on(&rules, "filename") { rules.len() } else { 0 };
            rules.insert(at, replace(Some("__meta_filepath"), "filename", Some(path)).into());
        }
        Reader::Api => {
            let is_last = depend_on(&rules, "instance");
            let names = is_last.then_some("instance").into_iter().chain(FIELDS.map(|(_, name)| name));
            let mut instance = replace(None, "instance", Some(Yaml::text("$1/$2:$3")));
            instance.put_list("source_labels", names.map(Text::from));
            instance.put("regex", Yaml::text(if is_last { ";(.+);(.+);(.+)" } else { "(.+);(.+);(.+)" }));
            instance.order(&["source_labels", "regex"]);
            rules.insert(if is_last { rules.len() } else { 0 }, instance.into());

            rules = Defaults(vec![("job".to_owned(), id.into())]).around(rules);
            rules.insert(0, replace(None, "job", Some(Yaml::text(id))).into());
        }
        Reader::Collector => {}
    }
    rules
}

/// Returns the rule that keeps or drops the containers which meet one of the alternatives.
fn of_conditions(keeps: bool, alternatives: &[Tests]) -> Yaml {
    let is_tested = |(field, _): &(&str, &str)| alternatives.iter().flatten().any(|test| test.field == *field);
    let fields: Vec<(&str, &str)> = FIELDS.into_iter().filter(is_tested).collect();
    let alternative = |tests: &Tests| {
        let regex = |(field, _): &(&str, &str)| match tests.iter().find(|test| test.field == *field) {
            Some(test) if fields.len() > 1 && test.regex.contains('|') => format!("(?:{})", test.regex),
            Some(test) => test.regex.clone(),
            None => ".*".to_owned(),
        };
        Vec::from_iter(fields.iter().map(regex)).join(";")
    };
    let names = Vec::from_iter(fields.iter().map(|(_, name)| *name));
    filter(keeps, &names, Vec::from_iter(alternatives.iter().map(alternative)).join("|"))
}

/// Writes the section. Call it after all sources and before any stage, which may read the labels.
pub(crate) fn write(conversion: &mut Conversion) {
    let all = std::mem::take(&mut conversion.pod_selection).0;
    let Some(first) = all.first() else { return };
    let body = Body::default();

    let mut jobs = Map::default();
    for (index, source) in all.iter().enumerate() {
        let rules = all_rules(source);
        note_labels(conversion, &rules);
        jobs.put(&jobs.free(&slug(&source.id)), Yaml::List(rules));

        let is_apart = |other: &Selection| {
            any_of(&source.included).zip(any_of(&other.included)).is_some_and(|(a, b)| are_disjoint(&a, &b))
        };
        if !all[..index].iter().all(is_apart) {
            let what = "a container that several sources select is read once, with the labels of the first in \
                `logs.pods.jobs` by name";
            conversion.changed(SourceSection { id: &source.id, at: source.at, body: &body }, what, "");
        }
    }

    // Every other label comes from the rules. `stream` belongs to each line, and an empty list is not allowed.
    let part = SourceSection { id: &first.id, at: first.at, body: &body };
    let built_in = match () {
        () if all.iter().any(|source| source.reader == Reader::Collector) => None,
        () if all.iter().all(|source| source.reader == Reader::Api) => Some("job"),
        () => Some("stream"),
    };
    if built_in.is_none() {
        let what = format!("lines of pods get the built-in labels `{}`", POD_LABELS.join("`, `"));
        conversion.changed(part, what, "list only the labels that you want in `logs.pods.labels`");
    }

    let keys = conversion.graph.sources.entry(SourceKind::Pods).keys();
    keys.put_list("labels", built_in.map(Text::from));
    put_jobs(keys, jobs);
}

/// Writes lists of rules as `jobs`, or a single one as `relabel`.
pub(crate) fn put_jobs(keys: &mut Map, jobs: Map) {
    match jobs.entries().collect::<Vec<_>>()[..] {
        [] => {}
        [(_, Yaml::List(rules))] if rules.is_empty() => {}
        [(_, rules)] => keys.put("relabel", rules.clone()),
        _ => keys.put("jobs", jobs.clone()),
    }
}

/// Tells the stages which labels the rules write.
fn note_labels(conversion: &mut Conversion, rules: &[Yaml]) {
    for rule in rules.iter().filter_map(Yaml::map) {
        let target = rule.get("target_label").and_then(Yaml::plain);
        conversion.line_labels.extend(target.filter(|name| !name.starts_with("__")).map(str::to_owned));
        conversion.has_unknown_labels |= rule.get("action").and_then(Yaml::plain) == Some("labelmap");
    }
}

/// Returns the conditions of the containers whose files a pattern matches, as alternatives. Returns `None` if the
/// pattern also depends on another part of the path.
pub(crate) fn of_pattern(pattern: &str) -> Option<Vec<Tests>> {
    let is_any = |glob: &str| glob.replace("log", "").chars().all(|c| "*/._".contains(c));
    let below = POD_LOGS.iter().find_map(|dir| pattern.strip_prefix(dir))?;
    if is_any(below) {
        return Some(vec![Tests::new()]);
    }
    let mut segments = below.strip_prefix('/')?.splitn(3, '/');
    let name = segments.next()?;
    let directory = segments.next().filter(|glob| !is_any(glob)).unwrap_or("*");
    segments.next().is_none_or(is_any).then_some(())?;
    let mut alternatives = Vec::new();
    for name in with_separators(name.strip_suffix(".log").unwrap_or(name))? {
        let fields = match (pattern.starts_with(POD_LOGS[0]), &name.split('_').collect::<Vec<_>>()[..]) {
            // The paths are NAMESPACE_POD_UID/CONTAINER/N.log and POD_NAMESPACE_CONTAINER-ID.log.
            (true, [namespace, pod, "*"]) => [regex(namespace)?, regex(pod)?, regex(directory)?],
            (false, [pod, namespace, container]) if container.ends_with('*') => {
                let exact = container.strip_suffix("-*").and_then(regex).map(|name| format!("{name}(?:-.*)?"));
                [regex(namespace)?, regex(pod)?, exact.or_else(|| regex(container))?]
            }
            // A word that may be anywhere is not meant to match a UID.
            (true, [_, _, uid]) if uid.starts_with('*') => continue,
            _ => return None,
        };
        let tests = ["namespace", "pod", "container"].into_iter().zip(fields).filter(|(_, regex)| regex != ".*");
        let tests: Tests = tests.map(|(field, regex)| Test::new(field, regex)).collect();
        if !alternatives.contains(&tests) {
            alternatives.push(tests);
        }
    }
    Some(alternatives).filter(|alternatives| !alternatives.is_empty())
}

/// Returns every way in which the stars of a pattern can match the two `_` of a name that it does not spell out.
fn with_separators(glob: &str) -> Option<Vec<String>> {
    let mut all = vec![glob.replace("**", "*")];
    (glob.matches('*').count() <= STARS_MAX).then_some(())?;
    for _ in glob.matches('_').count()..2 {
        let split = |glob: &String| {
            Vec::from_iter(glob.match_indices('*').map(|(at, _)| format!("{}*_{}", &glob[..at], &glob[at..])))
        };
        all = all.iter().flat_map(split).collect();
    }
    Some(all)
}

/// Translates a pattern without character classes.
fn regex(glob: &str) -> Option<String> {
    let mut out = String::new();
    let mut depth = 0_usize;
    for c in glob.chars() {
        depth = if c == '}' { depth.checked_sub(1)? } else { depth + usize::from(c == '{') };
        match c {
            '*' => out.push_str(".*"),
            '?' => out.push('.'),
            '{' => out.push_str("(?:"),
            '}' => out.push(')'),
            ',' if depth > 0 => out.push('|'),
            '[' | '\\' => return None,
            c => out.push_str(&exactly(c.encode_utf8(&mut [0; 4]))),
        }
    }
    (depth == 0).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_selects_by_the_parts_of_the_file_name() {
        let all = [
            ("containers/*.log", Some("")),
            ("containers/cart-*.log", Some("pod=cart-.*")),
            ("containers/*_{shop,pay}_*.log", Some("namespace=(?:shop|pay)")),
            ("containers/*_shop_web-*.log", Some("namespace=shop container=web(?:-.*)?")),
            ("containers/*db*.log", Some("container=.*db.*, namespace=.*db.*, pod=.*db.*")),
            ("containers/cart_shop_web-0a1b.log", None),
            ("containers/[a-c]*.log", None),
            ("pods/**/*.log", Some("")),
            ("pods/shop_*/*/*.log", Some("namespace=shop")),
            ("pods/shop_cart-*/web/*.log", Some("namespace=shop pod=cart-.* container=web")),
            ("pods/*/web/*.log", Some("container=web")),
            ("pods/*/*/0.log", None),
            ("pods/*_*_0a1b/*/*.log", None),
        ];
        for (pattern, wanted) in all {
            let shown = of_pattern(&format!("/var/log/{pattern}")).map(|alternatives| {
                Vec::from_iter(alternatives.iter().map(crate::features::process::shown)).join(", ")
            });
            assert_eq!(shown.as_deref(), wanted, "{pattern}");
        }
    }
}
