//! Converts scrape components to scrape jobs.

use super::state::AlloyConversion;
use super::targets::{Feed, TargetOrigin};
use crate::conversion::{Conversion, SourceSection};
use crate::features::defaults::Defaults;
use crate::features::exporters::{self, Identity, built_in};
use crate::features::kubernetes::compare::{self, Consumer};
use crate::features::kubernetes::discovery::role_job;
use crate::features::{relabel, scrape_job};
use crate::graph::SourceKind;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeMap;

/// Alloy's default interval, which is longer than the gateway's.
pub(super) const INTERVAL: &str = "1m";

/// The maximum number of targets of exporters in one job, where each copy of a rule counts as one.
const TARGETS_MAX: usize = 1_000;

pub(super) fn scrape(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    for (place, why) in unclear {
        alloy.conversion.lost(
            part,
            place,
            format!("its targets come from {why}"),
            "list them below `scrape.static` or `scrape.files`",
        );
    }
    let mut common = Map::default();
    common.put("interval", Yaml::word(INTERVAL));
    common.put("native_histograms", Yaml::word(false));
    common = scrape_job::settings(&mut alloy.conversion, part, &common);
    let job = alloy.conversion.text(part, "job_name").unwrap_or_else(|| Text::from(part.id));
    if !alloy.note_clustering(part) {
        common.put("clustered", Yaml::word(false));
    }
    let mut groups: BTreeMap<String, TargetGroup<'_>> = BTreeMap::new();
    for feed in &feeds {
        let kind = match feed.origin {
            TargetOrigin::Fixed => {
                fixed(&mut alloy.conversion, feed, &mut groups);
                continue;
            }
            TargetOrigin::Part(found) => alloy.graph.components[found].kind.as_str(),
        };
        match kind {
            "discovery.kubernetes" => discovered(alloy, at, feed, SourceKind::KubernetesJob, role_job, &common, &job),
            "discovery.http" => {
                discovered(alloy, at, feed, SourceKind::HttpJob, scrape_job::http_discovery, &common, &job)
            }
            "prometheus.exporter.self" => own(alloy, at, feed, &common, built_in::OWN),
            "prometheus.exporter.unix" if !built_in::needs_node_exporter(feed.part) => {
                own(alloy, at, feed, &common, built_in::HOST);
            }
            "prometheus.exporter.cadvisor" => own(alloy, at, feed, &common, built_in::CONTAINERS),
            "discovery.file" => discovered(alloy, at, feed, SourceKind::FileJob, in_files, &common, &job),
            "discovery.dns" => by_name(&mut alloy.conversion, feed, &mut groups),
            _ if replaced(alloy, feed, &mut groups) => {}
            _ => {
                for unused in feed.rules.iter().chain([&feed.part]) {
                    unused.body.mark_all_used();
                }
                let fix = "list its targets below `scrape.static`, write them to a file for `scrape.files`, or create \
                    a ServiceMonitor";
                alloy.conversion.lost(
                    part,
                    feed.part.at,
                    format!("discovery with `{}` is not supported", feed.part.id),
                    fix,
                );
            }
        }
    }
    alloy.conversion.finish(part, &scrape_job::IRRELEVANT);
    let stem = alloy.name(at);
    for group in groups.into_values() {
        let mut out = Map::default();
        out.put("targets", Yaml::list(group.addresses.into_iter().map(Yaml::Text)));
        out.add(&common);
        out.add(&group.settings);
        scrape_job::fit_times(&mut alloy.conversion, part, &mut out);
        let mut labels = Map::default();
        labels.put("job", Yaml::Text(job.clone()));
        labels.add(&group.labels);
        out.put("labels", labels);
        put_rules(&mut alloy.conversion, part, &group.rules, &Defaults::of_scrape(&common, &job), &mut out);
        listed(alloy, at, SourceKind::StaticJob, &stem, out);
    }
}

fn put_rules(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    old: &[SourceSection<'_>],
    defaults: &Defaults,
    job: &mut Map,
) {
    let rules: Vec<Yaml> = old.iter().filter_map(|rule| relabel::rule(conversion, *rule)).collect();
    let is_complete = rules.len() == old.len();
    let rules = defaults.around(rules);
    if is_complete && job.get("role").and_then(Yaml::plain) == Some("pod") {
        compare::rules(conversion, part, Consumer::Scrape(defaults), old, &rules);
    }
    if !rules.is_empty() {
        job.extend("relabel", rules);
    }
}

/// Adds a job, and records it as one of its component.
fn listed(alloy: &mut AlloyConversion<'_>, at: usize, kind: SourceKind, stem: &str, out: Map) {
    let part = alloy.part(at);
    let id = scrape_job::add(&mut alloy.conversion, part, kind, stem, out);
    alloy.conversion.graph.sources.entry(id.clone()).section.note(part.id);
    alloy.jobs.entry(at).or_default().push(id);
}

/// Targets that differ only in their address.
#[derive(Default)]
struct TargetGroup<'a> {
    addresses: Vec<Text>,
    labels: Map,
    settings: Map,
    rules: Vec<SourceSection<'a>>,
}

fn fixed<'a>(conversion: &mut Conversion, feed: &Feed<'a>, groups: &mut BTreeMap<String, TargetGroup<'a>>) {
    let target = feed.part;
    let Some(address) = conversion.text(target, "__address__") else {
        target.body.mark_all_used();
        return conversion.lost(target, target.at, "a target has no `__address__`", "list it below `scrape.static`");
    };
    let mut group = TargetGroup { rules: feed.rules.clone(), ..TargetGroup::default() };
    for entry in target.body.0.iter().filter(|entry| entry.name != "__address__") {
        let Some(text) = conversion.read(target, entry) else { continue };
        scrape_job::target_label(
            conversion,
            SourceSection { at: entry.at, ..target },
            &entry.name,
            Yaml::Text(text),
            !feed.rules.is_empty(),
            &mut group.settings,
            &mut group.labels,
        );
    }
    let mut key = String::new();
    let rules = feed.rules.iter().map(|rule| rule.at);
    group.labels.write(0, &mut key);
    group.settings.write(0, &mut key);
    key.push_str(&format!("{:?}", rules.collect::<Vec<_>>()));
    groups.entry(key).or_insert(group).addresses.push(address);
}

/// Adds the targets of an exporter that a program beside the gateway replaces. Returns false for any other component.
fn replaced<'a>(
    alloy: &mut AlloyConversion<'a>,
    feed: &Feed<'a>,
    groups: &mut BTreeMap<String, TargetGroup<'a>>,
) -> bool {
    let TargetOrigin::Part(at) = feed.origin else { return false };
    let Some(name) = alloy.graph.components[at].kind.strip_prefix("prometheus.exporter.") else { return false };
    let (address, targets) = alloy.exporters.entry(at).or_insert_with(|| {
        let job = Text::from(format!("integrations/{name}"));
        let host = Text::variable(alloy.conversion.host_variable().to_owned());
        let identity = Identity { job: job.clone(), host, instance: None };
        exporters::convert(&mut alloy.conversion, feed.part, name, identity)
            .unwrap_or_else(|| alloy.beside.exporter(&mut alloy.conversion, alloy.graph, at, job))
    });
    if targets.len() * (feed.rules.len() + 1) + groups.len() > TARGETS_MAX {
        return false;
    }
    for (settings, labels) in targets.iter().cloned() {
        let group = TargetGroup { addresses: vec![address.clone()], labels, settings, rules: feed.rules.clone() };
        groups.insert(format!("exporter {:05}", groups.len()), group);
    }
    true
}

fn by_name<'a>(conversion: &mut Conversion, feed: &Feed<'a>, groups: &mut BTreeMap<String, TargetGroup<'a>>) {
    let addresses = crate::read::prometheus::by_name(conversion, feed.part);
    if !addresses.is_empty() {
        let group = TargetGroup { addresses, rules: feed.rules.clone(), ..TargetGroup::default() };
        groups.insert(format!("dns {:?}", feed.part.at), group);
    }
}

fn in_files(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Map> {
    let mut out = Map::default();
    out.put("paths", Yaml::list(conversion.texts(part, "files").into_iter().map(Yaml::Text)));
    conversion.finish(part, &[("refresh_interval", "is always 5s")]);
    Some(out)
}

/// Reads a discovery component, and returns the keys of a job that define the source of its targets.
type ReadDiscovery = fn(&mut Conversion, SourceSection<'_>) -> Option<Map>;

/// Writes a job of the section `kind` for the targets of one discovery component.
fn discovered(
    alloy: &mut AlloyConversion<'_>,
    at: usize,
    feed: &Feed<'_>,
    kind: SourceKind,
    read: ReadDiscovery,
    common: &Map,
    job: &Text,
) {
    let Some(mut out) = read(&mut alloy.conversion, feed.part) else { return };
    out.add(common);
    out.at(&["labels"]).put("job", Yaml::Text(job.clone()));
    put_rules(&mut alloy.conversion, alloy.graph.part(at), &feed.rules, &Defaults::of_scrape(common, job), &mut out);
    let stem = alloy.name(at);
    listed(alloy, at, kind, &stem, out);
}

/// Converts the exporter of the metrics of Alloy, the host or its containers, which becomes a section instead of a
/// target.
fn own(alloy: &mut AlloyConversion<'_>, at: usize, feed: &Feed<'_>, common: &Map, section: built_in::BuiltIn) {
    alloy.built_in_jobs.push((at, section.kind.into()));
    let rules = built_in::target_rules(&mut alloy.conversion, &feed.rules, section);
    built_in::write(&mut alloy.conversion, feed.part, section, common.get("interval").cloned(), rules);
    alloy.conversion.kept(alloy.graph.part(at), &section.kind.to_string());
}
