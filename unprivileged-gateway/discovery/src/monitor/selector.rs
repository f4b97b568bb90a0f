//! Selects a monitor's objects by namespace and labels.
//!
//! It examines the object before any meta label is written, and decides as the generated relabelling rules 1 and 2 would have. Those treat values as
//! expressions, so a value `v1.2` matches `v1x2`, here too.

use super::object_cache::{Named, ObjectCache};
use super::spec::{NamespaceSelector, Selector};
use model::relabel::{Budget, Pattern};
use pods::object::Map;
use std::sync::Arc;

/// A label selector, ready for use.
#[derive(Clone, Debug)]
pub(super) struct LabelSelector(Vec<(String, Test)>);

#[derive(Clone, Debug)]
enum Test {
    In(Pattern),
    NotIn(Pattern),
    Exists,
    DoesNotExist,
}

impl LabelSelector {
    pub(super) fn new(selector: &Selector) -> Result<LabelSelector, String> {
        let mut budget = Budget::default();
        let mut pattern = |key: &str, values: &str| {
            Pattern::new(values, &mut budget)
                .map_err(|why| format!("`selector`: the value `{values}` of `{key}` {why}"))
        };
        let mut tests = Vec::new();
        for (key, value) in &selector.match_labels {
            tests.push((key.clone(), Test::In(pattern(key, value)?)));
        }
        for one in &selector.match_expressions {
            let test = match one.operator.as_str() {
                "In" => Test::In(pattern(&one.key, &one.values.join("|"))?),
                "NotIn" => Test::NotIn(pattern(&one.key, &one.values.join("|"))?),
                "Exists" => Test::Exists,
                "DoesNotExist" => Test::DoesNotExist,
                other => {
                    return Err(format!(
                        "`selector`: `{other}` is no operator; write In, NotIn, Exists or DoesNotExist"
                    ));
                }
            };
            tests.push((one.key.clone(), test));
        }
        Ok(LabelSelector(tests))
    }

    pub(super) fn matches(&self, labels: &Map) -> bool {
        self.0.iter().all(|(key, test)| match (test, labels.get(key)) {
            (Test::In(pattern), value) => value.is_some_and(|value| pattern.is_match(value)),
            (Test::NotIn(pattern), value) => !value.is_some_and(|value| pattern.is_match(value)),
            (Test::Exists, value) => value.is_some(),
            (Test::DoesNotExist, value) => value.is_none(),
        })
    }
}

/// The objects of the namespaces that a monitor in `own` selects, each once.
pub(super) fn within<'a, T: Named>(
    cache: &'a ObjectCache<T>,
    selector: &'a NamespaceSelector,
    own: &'a str,
) -> Box<dyn Iterator<Item = &'a Arc<T>> + 'a> {
    if selector.any {
        Box::new(cache.iter())
    } else if selector.match_names.is_empty() {
        Box::new(cache.within(own))
    } else {
        let names = &selector.match_names;
        let first = |(at, name): (usize, &'a String)| (!names[..at].contains(name)).then_some(name);
        Box::new(names.iter().enumerate().filter_map(first).flat_map(|name| cache.within(name)))
    }
}
