//! Writes the settings for the time in which the old program runs too, as a second file that overrides the result.
//!
//! Logs and profiles get a label that tells them from the old program's. Series get none, because queries would then
//! count them twice. In the chart, the probe also skips the lines that the old program has sent.

use crate::yaml_output::{Map, Yaml};

const HEADER: &str =
    "# Use this file after the converted one while the old collector runs too, and then leave it out.\n";
/// The sections that may have destinations.
const SECTIONS: [&[&str]; 3] = [&["send"], &["gateway", "config", "send"], &["collector", "config", "send"]];

pub(crate) fn write(result: &Map) -> String {
    let mut trial = Map::default();
    for section in SECTIONS {
        for kind in ["loki", "pyroscope"] {
            let path = [section, &[kind]].concat();
            for (name, destination) in result.map(&path).into_iter().flat_map(Map::entries) {
                add_label(destination, trial.at(&path).at(&[name, "external_labels"]));
            }
        }
    }

    let reads_pods = result.map(&["collector", "config", "logs", "pods"]).is_some();
    if reads_pods {
        trial.at(&["collector", "probe", "pods"]).put("start_at", Yaml::word("end"));
    }
    for (set, _) in result.map(&["collector", "probe", "files"]).into_iter().flat_map(Map::entries) {
        trial.at(&["collector", "probe", "files", set]).put("start_at", Yaml::word("end"));
    }

    let mut text = HEADER.to_owned();
    trial.write(0, &mut text);
    text
}

/// A label that the destination has already keeps its value.
fn add_label(destination: &Yaml, labels: &mut Map) {
    let own = destination.map().and_then(|keys| keys.map(&["external_labels"]));
    let name = if own.is_some_and(|own| own.has("collector")) { "trial_collector" } else { "collector" };
    labels.put(name, Yaml::text("bulkhead"));
}
