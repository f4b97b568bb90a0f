//! The naive baseline: turns a text exposition into a record in the most obvious way.
//!
//! Every line is split, every label becomes two `String`s in a `BTreeMap`, and the maps are compared with those of the
//! previous scrape. It supports neither escapes nor timestamps, and is correct otherwise.

use metrics::series::{STALE, SeriesWriter, Type};
use std::collections::{BTreeMap, BTreeSet, HashMap};

type Labels = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct Naive {
    last: BTreeSet<Labels>,
}

impl Naive {
    /// Returns the record of a scrape, without report series such as `up`. Fails on an invalid line.
    pub(crate) fn scraped(&mut self, target: &[(&str, &str)], body: &str, at_ms: i64) -> Result<Vec<u8>, String> {
        let mut writer = SeriesWriter::new(&[]);
        let mut seen = BTreeSet::new();
        let mut help = HashMap::new();
        for line in body.lines().filter(|line| !line.is_empty()) {
            let invalid = || format!("cannot parse the line {line:?}");
            if let Some(comment) = line.strip_prefix("# ") {
                let words: Vec<&str> = comment.splitn(3, ' ').collect();
                match words[..] {
                    ["HELP", family, text] => drop(help.insert(family.to_owned(), text.to_owned())),
                    ["TYPE", family, kind] => {
                        let text = help.get(family).cloned().unwrap_or_default();
                        writer.family(family, Type::of_name(kind), &text);
                    }
                    _ => {}
                }
                continue;
            }
            let (series, value) = line.rsplit_once(' ').ok_or_else(invalid)?;
            let value: f64 = value.parse().map_err(|_| invalid())?;
            let labels = labels(series, target).ok_or_else(invalid)?;
            let pairs: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            writer.series(&pairs, value, at_ms);
            seen.insert(labels);
        }
        for vanished in self.last.difference(&seen) {
            let pairs: Vec<(&str, &str)> =
                vanished.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
            writer.series(&pairs, f64::from_bits(STALE), at_ms);
        }
        self.last = seen;
        Ok(writer.finish())
    }
}

fn labels(series: &str, target: &[(&str, &str)]) -> Option<Labels> {
    let (name, inner) = series.split_once('{').unwrap_or((series, "}"));
    let mut labels = Labels::new();
    labels.insert("__name__".to_owned(), name.to_owned());
    let mut rest = inner.strip_suffix('}')?;
    while !rest.is_empty() {
        let (name, after) = rest.split_once("=\"")?;
        let (value, after) = after.split_once('"')?;
        if !value.is_empty() {
            labels.insert(name.to_owned(), value.to_owned());
        }
        rest = after.strip_prefix(',').unwrap_or(after);
    }
    for (name, value) in target {
        if let Some(clash) = labels.insert((*name).to_owned(), (*value).to_owned()) {
            labels.insert(format!("exported_{name}"), clash);
        }
    }
    Some(labels)
}
