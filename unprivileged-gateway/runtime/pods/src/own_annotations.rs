//! Finds the `bulkhead/...` annotations of a pod that have no effect.

use crate::hop::FORWARDER;
use crate::object::Pod;

/// Returns the warning about a pod, unless its earlier version has had the same one.
pub fn new_warning(pod: &Pod, earlier: Option<&Pod>) -> Option<String> {
    let found = warning(pod)?;
    let is_repeated = earlier.and_then(warning).is_some_and(|previous| previous == found);
    if is_repeated { None } else { Some(found) }
}

fn warning(pod: &Pod) -> Option<String> {
    let (key, _) = pod.meta.annotations.iter().find(|(key, value)| is_ignored(pod, key, value))?;
    let help = if key == FORWARDER {
        "set it to `true` or `false`"
    } else {
        "use bulkhead/forwarder, bulkhead/parse, or bulkhead/parse.CONTAINER with a container of the pod"
    };
    Some(format!("ignoring the annotation {key}; {help}"))
}

fn is_ignored(pod: &Pod, key: &str, value: &str) -> bool {
    if key == FORWARDER {
        return value.parse::<bool>().is_err();
    }
    if let Some(name) = key.strip_prefix("bulkhead/parse.") {
        return pod.containers.iter().all(|container| container.name != name);
    }
    key.starts_with("bulkhead/") && key != "bulkhead/parse"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_without_effect_gets_one_warning() {
        for (key, value, is_reported) in [
            (FORWARDER, "true", false),
            (FORWARDER, "yes", true),
            ("bulkhead/parse", "json", false),
            ("bulkhead/prase", "json", true),
            ("bulkhead/parse.web", "json", false),
            ("bulkhead/parse.wbe", "json", true),
            ("example.org/other", "a", false),
        ] {
            let mut pod = crate::sample("a", "10.0.0.1");
            pod.meta.annotations.insert(key.to_owned(), value.to_owned());
            assert_eq!(new_warning(&pod, None).is_some(), is_reported, "{key}: {value}");
            assert_eq!(new_warning(&pod, Some(&pod)), None);
        }
    }
}
