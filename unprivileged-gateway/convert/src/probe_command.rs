//! Writes the command that starts the probe, and what the operator must know about its access to files.

use crate::conversion::{Conversion, SourceSection};
use crate::log_sources::{Kind, Source};
use crate::report::ItemStatus;
use crate::routes::Flow;
use crate::value::Body;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// Lets the probe announce the containers to `scrape.containers`, if no source reads their logs anyway. Call it before
/// the routes are written.
pub(crate) fn name_containers(conversion: &mut Conversion) {
    let has = |path: &[&str]| conversion.out.map(path).is_some();
    if !has(&["scrape", "containers"]) || has(&["logs", "docker"]) || conversion.is_in_chart() {
        return;
    }
    let mut rule = Map::default();
    rule.put("action", Yaml::word("drop"));
    let logs = conversion.out.at(&["logs"]);
    logs.at(&["docker"]).put("relabel", Yaml::List(vec![rule.into()]));
    logs.note("docker", "gives `scrape.containers` the names and images; the rule keeps the lines from being stored");
    // Without a reader of logs, the gateway would not take the probe's announcements.
    conversion.out.at(&["local_view"]);
    conversion.probe_flags.extend(["--containers", "--start-at docker=end"].map(str::to_owned));
    let part = SourceSection { id: "logs.docker", at: Default::default(), body: &Body::default() };
    let source = Source::new(Kind::Docker, None).name();
    conversion.routes.flows.push(Flow::new(part, "logs", &source, BTreeSet::new()));
}

pub(crate) fn write(conversion: &mut Conversion) {
    let mut seen = BTreeSet::new();
    conversion.probe_flags.retain(|flag| seen.insert(flag.clone()));
    let flags = conversion.probe_flags.join(" ");
    let reads_files = ["pods", "files", "docker"].iter().any(|key| conversion.out.map(&["logs", key]).is_some());
    if reads_files && !flags.contains("--start-at") {
        let what = "the old read positions are not imported, so the first start sends the existing lines again";
        let fix = "see \"Avoid sending old lines again\" in docs/guides/converting.md";
        conversion.report.add(ItemStatus::Changed, Default::default(), "logs", what, fix);
    }
    if conversion.is_in_chart() {
        if !flags.is_empty() {
            let about = "Set the equivalents of these flags in `collector.probe.files` and `collector.probe.pods`:";
            conversion.report.command(about, [flags]);
        }
        return;
    }
    if !conversion.out.has("probe") {
        return;
    }
    let mut command = "probe --peer-uid GATEWAY_UID".to_owned();
    if conversion.out.map(&["profiles", "cpu"]).is_none() {
        command += " --no-cpu";
    }
    if conversion.out.map(&["logs", "files"]).is_some() {
        command += " --group adm";
        let what = "the probe gives up root, so it reads only files that the groups `root` and `adm` may read";
        let fix = "add a `--group` for each further group, and make private directories readable by one; the probe's \
            log names each file that it skips";
        conversion.report.add(ItemStatus::Changed, Default::default(), "logs.files", what, fix);
    }
    let about = "Start the probe as root. GATEWAY_UID is the ID of the gateway's user.";
    conversion.report.command(about, [format!("{command} {flags}")]);
}
