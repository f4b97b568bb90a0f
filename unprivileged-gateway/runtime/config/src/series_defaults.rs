//! Finds the destinations whose `series` is `true` by default, because scraped series would otherwise go nowhere.

use crate::DestinationKind;
use crate::yaml_tree::{Entry, Node, Value};

/// The sections that may yield series, which are not OTLP.
const SOURCES: [&[&str]; 3] = [&["scrape"], &["receive", "remote_write"], &["receive", "edge"]];

/// Returns the kinds and names of the destinations that could take series as OTLP metrics, unless there are no series
/// or a destination takes them.
pub(crate) fn needed(tree: &Node) -> Vec<(&'static str, String)> {
    let has_series = SOURCES.iter().any(|path| map_at(tree, path).is_some());
    let destinations = |kind: &str| {
        let entries = map_at(tree, &["send", kind]).unwrap_or_default().iter();
        entries.filter(|entry| matches!(entry.node.value, Value::Map(_)) && has_metrics(&entry.node))
    };
    let states_series = |to: &Entry| to.node.entry("series").is_some_and(|series| is_text(&series.node, "true"));
    let mut kinds = DestinationKind::ALL.iter().filter(|kind| kind.facts().takes_series);
    let translating = DestinationKind::ALL.iter().filter(|kind| kind.facts().translates_series).map(|kind| kind.name());
    let candidates = Vec::from_iter(translating.flat_map(|kind| destinations(kind).map(move |to| (kind, to))));
    let is_taken = kinds.any(|kind| destinations(kind.name()).next().is_some())
        || candidates.iter().any(|(_, to)| states_series(to));

    if !has_series || is_taken {
        return Vec::new();
    }
    candidates.into_iter().map(|(kind, to)| (kind, to.key.clone())).collect()
}

fn map_at<'a>(tree: &'a Node, path: &[&str]) -> Option<&'a [Entry]> {
    let node = path.iter().try_fold(tree, |node, key| Some(&node.entry(key)?.node))?;
    if let Value::Map(entries) = &node.value { Some(entries) } else { None }
}

fn has_metrics(destination: &Node) -> bool {
    match destination.entry("signals").map(|signals| &signals.node.value) {
        Some(Value::List(signals)) => signals.iter().any(|signal| is_text(signal, "metrics")),
        Some(_) => false,
        None => true,
    }
}

fn is_text(node: &Node, text: &str) -> bool {
    matches!(&node.value, Value::Scalar(scalar) if scalar.text.eq_ignore_ascii_case(text))
}

#[cfg(test)]
mod tests {
    use crate::{FakeEnvironment, Request, load};

    #[test]
    fn an_otlp_destination_takes_series_only_if_there_are_some_that_would_go_nowhere() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (scrape, url) = ("scrape: { host: {} }", "'http://b:1'");
        for (sources, own, others, expected) in [
            (scrape, "", String::new(), true),
            ("receive: { remote_write: {} }", "signals: [ metrics ]", String::new(), true),
            ("receive: { otlp: {} }", "", String::new(), false),
            (scrape, "series: false", String::new(), false),
            (scrape, "signals: [ traces ]", String::new(), false),
            (scrape, "", format!("}}, remote_write: {{ b: {{ url: {url} }}"), false),
            (scrape, "", format!("b: {{ endpoint: {url}, series: true }}"), false),
            (scrape, "", format!("b: {{ endpoint: {url}, series: false }}"), true),
        ] {
            let send = format!("send: {{ otlp: {{ a: {{ endpoint: 'http://a:1', {own} }}, {others} }} }}");
            std::fs::write(&file, format!("storage: {{ path: /s }}\nlocal_view: {{}}\n{sources}\n{send}\n")).unwrap();
            let request = Request { files: vec![file.path().into()], ..Request::default() };
            let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
            assert_eq!(config.send.otlp["a"].series, expected, "{sources} {send}");
        }
    }
}
