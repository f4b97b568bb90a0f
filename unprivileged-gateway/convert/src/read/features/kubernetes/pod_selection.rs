//! Limits the logs of pods to the containers that the old sources selected, by namespace or by the pattern of a path.
//!
//! A probe reads the logs of all pods of its node, so the others are dropped by the first stages of `process`.

use super::pod_rules::{self, PodRules};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Action, Signal, Test, Tests, any_of, are_disjoint, exactly};
use crate::read::features::log_sources::marks::of_pods;
use crate::read::features::process::put;
use crate::source::Position;
use crate::value::{Body, Text};
use std::collections::BTreeSet;

/// The directories that contain container logs. The probe reads the first, to which the links in the second point.
pub(crate) const POD_LOGS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];

/// The maximum number of stages that drop the containers which no source selects.
const STAGES_MAX: usize = 16;

const DROP_OTHERS: &str = "drop the other lines by `namespace`, `pod` or `container` in `process`";

/// One source of pod logs in the old configuration.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) id: String,
    pub(crate) at: Position,
    /// Alternatives of conditions. One without a condition selects all pods.
    pub(crate) included: Vec<Tests>,
    pub(crate) excluded: Vec<Tests>,
    /// The labels that it gives to its lines.
    pub(crate) labels: Vec<(String, Text)>,
    pub(crate) rules: PodRules,
}

#[derive(Default)]
pub(crate) struct PodSelection(pub(crate) Vec<Selection>);

impl PodSelection {
    /// Records a source. Without `names` it reads all namespaces.
    pub(crate) fn add_namespaces(&mut self, source: SourceSection<'_>, names: Option<Vec<String>>) {
        let regex = names.map(|names| Vec::from_iter(names.iter().map(|name| exactly(name))).join("|"));
        let included = vec![Vec::from_iter(regex.map(|regex| Test::new("namespace", regex)))];
        self.0.push(Selection { id: source.id.to_owned(), at: source.at, included, ..Selection::default() });
    }

    /// Returns what the source that was recorded last includes.
    pub(crate) fn latest(&self) -> Vec<Tests> {
        self.0.last().map(|source| source.included.clone()).unwrap_or_default()
    }
}

/// Writes the stages. Call it after all sources and before any other stage, which might change the labels.
pub(crate) fn write(conversion: &mut Conversion) {
    let all = std::mem::take(&mut conversion.pod_selection).0;
    let body = Body::default();
    let pods = of_pods(conversion);
    let included: Vec<Tests> = all.iter().flat_map(|source| source.included.clone()).collect();
    if let Some(Selection { id, at, .. }) = all.iter().find(|source| !source.included.contains(&Tests::new())) {
        let part = SourceSection { id, at: *at, body: &body };
        match complement(&included) {
            None => conversion.lost(part, *at, "its selection is too complex, so all pods are read", DROP_OTHERS),
            Some(others) if others.is_empty() => {
                conversion.changed(part, "its selection has no effect, because another source reads all pods", "");
            }
            Some(others) => {
                let by_namespace = included.iter().flatten().all(|test| test.field == "namespace");
                let stem = if by_namespace { "other-namespaces" } else { "other-containers" };
                for tests in others {
                    put(conversion, part, stem, Signal::Logs, &pods, &Action::Drop(tests));
                }
            }
        }
    }
    let mut temporary = BTreeSet::new();
    for (index, Selection { id, at, included, excluded, labels, rules }) in all.iter().enumerate() {
        let part = SourceSection { id, at: *at, body: &body };
        let others = all.iter().enumerate().filter(|(other, _)| *other != index);
        let is_alone =
            |own: &Tests| others.clone().flat_map(|(_, other)| &other.included).all(|other| are_disjoint(own, other));
        temporary.extend(rules.write(conversion, part, any_of(included).filter(is_alone)));
        for tests in excluded {
            match all.len() {
                1 => {
                    _ = put(conversion, part, "excluded-containers", Signal::Logs, &pods, &Action::Drop(tests.clone()))
                }
                _ => conversion.lost(part, *at, "its excluded containers are read, like those of others", DROP_OTHERS),
            }
        }
        for tests in any_of(included).map_or_else(|| included.clone(), |tests| vec![tests]) {
            let kept = pods.iter().filter(|mark| tests.iter().all(|test| test.field != mark.field));
            let scope: Tests = kept.chain(&tests).cloned().collect();
            for (name, value) in labels {
                put(conversion, part, name, Signal::Logs, &scope, &Action::Set(name.clone(), value.clone()));
                conversion.line_labels.insert(name.clone());
            }
        }
    }
    pod_rules::delete(conversion, temporary);
}

/// Returns the alternatives that hold where none of these does, or `None` if there are too many.
fn complement(alternatives: &[Tests]) -> Option<Vec<Tests>> {
    let negated = |tests: &Tests| Vec::from_iter(tests.iter().map(|test| vec![test.clone().negated(true)]));
    if let Some(tests) = any_of(alternatives) {
        return Some(negated(&tests));
    }
    alternatives.iter().try_fold(vec![Tests::new()], |before, tests| {
        let product =
            before.iter().flat_map(|one| negated(tests).into_iter().map(|other| [one.clone(), other].concat()));
        Some(Vec::from_iter(product)).filter(|product| product.len() <= STAGES_MAX)
    })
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
    (glob.matches('*').count() <= STAGES_MAX).then_some(())?;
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

pub(super) fn not_limited(conversion: &mut Conversion, part: SourceSection<'_>) {
    let fix = "drop the other pods' records by `namespace` in `process`";
    conversion.lost(
        part,
        part.at,
        "it was limited to some namespaces, but now pods of all namespaces are included",
        fix,
    );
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
                Vec::from_iter(alternatives.iter().map(crate::read::features::process::shown)).join(", ")
            });
            assert_eq!(shown.as_deref(), wanted, "{pattern}");
        }
    }
}
