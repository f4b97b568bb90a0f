//! The notices with which a job tells users about annotations of pods that it cannot follow.

use pods::object::Pod;
use std::sync::Arc;

/// Returns a sentence that names the first pod by name, counts the others, and ends with `what`.
pub(crate) fn notice<'a>(pods: impl Iterator<Item = &'a Arc<Pod>>, what: &str) -> Option<String> {
    let names: Vec<_> = pods.map(|pod| (&pod.meta.key.namespace, &pod.meta.key.name)).collect();
    let (namespace, name) = names.iter().min()?;
    let more = if names.len() > 1 { format!(" (like {} more)", names.len() - 1) } else { String::new() };
    Some(format!("the pod {namespace}/{name}{more} {what}"))
}

/// Returns a notice for each of `scrape`, `port` and `scheme` that some pod gives an invalid value. `prefix` is the
/// start of their names, and `read` returns the value of one.
pub(crate) fn invalid_values<'a>(
    pods: &[&'a Arc<Pod>],
    prefix: &str,
    read: impl Fn(&'a Pod, &str) -> Option<&'a str>,
) -> Vec<String> {
    let mut notices = Vec::new();
    for (field, expected) in [("scrape", "`true` or `false`"), ("port", "one number"), ("scheme", "`http` or `https`")]
    {
        let wrong = pods.iter().copied().filter(|&pod| read(pod, field).is_some_and(|value| !is_valid(field, value)));
        let effect = if field == "scrape" { "counts as `false`" } else { "is ignored" };
        notices.extend(notice(wrong, &format!("has an invalid `{prefix}{field}`, which {effect}; write {expected}")));
    }
    notices
}

/// Whether this value of `scrape` may be meant to enable scraping.
pub(crate) fn may_enable(scrape: &str) -> bool {
    !["", "false", "no", "off", "0"].iter().any(|word| scrape.eq_ignore_ascii_case(word))
}

fn is_valid(field: &str, value: &str) -> bool {
    match field {
        _ if value.is_empty() => true,
        "port" => value.parse::<u16>().is_ok(),
        // `HTTP` is ignored too, but it is the default.
        "scheme" => value == "https" || value.eq_ignore_ascii_case("http"),
        // This is `scrape`. The callers pass only the pods for which `may_enable` holds, so `false` does not get here.
        _ => value == "true",
    }
}
