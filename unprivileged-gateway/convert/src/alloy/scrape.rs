//! Converts scrape components to scrape jobs.

use super::AlloyConversion;
use super::targets::{Feed, Origin};
use crate::conversion::{Conversion, SourceSection};
use crate::pods::{Purpose, pick};
use crate::process::{Action, put};
use crate::relabel::{self, Rule};
use crate::scrape_job::{self, section};
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeMap;

/// Alloy's interval where none is given; ours is shorter.
const INTERVAL: &str = "1m";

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
    common = scrape_job::settings(&mut alloy.conversion, part, &common);
    let job = alloy.conversion.text(part, "job_name").unwrap_or_else(|| Text::from(part.id));
    if !alloy.note_clustering(part) {
        common.put("clustered", Yaml::word(false));
    }
    let mut groups: BTreeMap<String, Group<'_>> = BTreeMap::new();
    for feed in &feeds {
        let kind = match feed.origin {
            Origin::Fixed => {
                fixed(&mut alloy.conversion, feed, &mut groups);
                continue;
            }
            Origin::Part(found) => alloy.graph.parts[found].kind.as_str(),
        };
        match kind {
            "discovery.kubernetes" => annotated(alloy, part, feed, &common),
            "prometheus.exporter.self" => {
                own(alloy, part, feed, &common, "self", "the gateway's own metrics, with `job=\"bulkhead\"`")
            }
            "prometheus.exporter.unix" => own(
                alloy,
                part,
                feed,
                &common,
                "host",
                "metrics of this host under the same names, with `job=\"host\"`",
            ),
            "discovery.file" => in_files(alloy, at, feed, &common, &job),
            "discovery.dns" => by_name(&mut alloy.conversion, feed, &mut groups),
            _ => {
                feed.part.body.mark_all_read();
                let fix = if kind.starts_with("prometheus.exporter.") {
                    super::processors::advice(kind)
                } else {
                    "list its targets below `scrape.static`, write them to a file for `scrape.files`, or write a ServiceMonitor"
                };
                alloy.conversion.lost(
                    part,
                    feed.part.at,
                    format!("targets of `{}` are not found here", feed.part.id),
                    fix,
                );
            }
        }
    }
    alloy.conversion.finish(part, &scrape_job::IRRELEVANT);
    let stem = alloy.name(at);
    for group in groups.into_values() {
        let mut out = Map::default();
        out.put("targets", super::list(group.addresses.into_iter().map(Yaml::Text)));
        out.add(&common);
        out.add(&group.settings);
        let mut labels = Map::default();
        labels.put("job", Yaml::Text(job.clone()));
        labels.add(&group.labels);
        out.put("labels", labels);
        scrape_job::rules(&mut alloy.conversion, &group.rules, &mut out, "relabel");
        listed(alloy, at, "static", &stem, out);
    }
}

/// Writes a job and records its path.
fn listed(alloy: &mut AlloyConversion<'_>, at: usize, kind: &str, stem: &str, out: Map) {
    let part = alloy.part(at);
    let jobs = alloy.conversion.out.at(&["scrape", kind]);
    let name = jobs.free(stem);
    jobs.put(&name, out);
    jobs.note(&name, part.id);
    alloy.conversion.kept(part, &format!("scrape.{kind}.{name}"));
    alloy.jobs.entry(at).or_default().push(["scrape", kind, &name].map(str::to_owned).to_vec());
}

/// Targets that differ in nothing but their address.
#[derive(Default)]
struct Group<'a> {
    addresses: Vec<Text>,
    labels: Map,
    settings: Map,
    rules: Vec<SourceSection<'a>>,
}

fn fixed<'a>(conversion: &mut Conversion, feed: &Feed<'a>, groups: &mut BTreeMap<String, Group<'a>>) {
    let target = feed.part;
    let Some(address) = conversion.text(target, "__address__") else {
        target.body.mark_all_read();
        return conversion.lost(target, target.at, "a target has no `__address__`", "name it below `scrape.static`");
    };
    let mut group = Group { rules: feed.rules.clone(), ..Group::default() };
    for entry in target.body.0.iter().filter(|entry| entry.name != "__address__") {
        let Some(text) = conversion.read(target, entry) else { continue };
        scrape_job::target_label(
            conversion,
            SourceSection { at: entry.at, ..target },
            (&entry.name, Yaml::Text(text)),
            !feed.rules.is_empty(),
            (&mut group.settings, &mut group.labels),
        );
    }
    let (mut key, rules) = (String::new(), feed.rules.iter().map(|rule| rule.at));
    group.labels.write(0, &mut key);
    group.settings.write(0, &mut key);
    key.push_str(&format!("{:?}", rules.collect::<Vec<_>>()));
    groups.entry(key).or_insert(group).addresses.push(address);
}

fn by_name<'a>(conversion: &mut Conversion, feed: &Feed<'a>, groups: &mut BTreeMap<String, Group<'a>>) {
    let addresses = crate::prometheus::by_name(conversion, feed.part);
    if !addresses.is_empty() {
        let group = Group { addresses, rules: feed.rules.clone(), ..Group::default() };
        groups.insert(format!("dns {:?}", feed.part.at), group);
    }
}

fn in_files(alloy: &mut AlloyConversion<'_>, at: usize, feed: &Feed<'_>, common: &Map, job: &Text) {
    let paths = alloy.conversion.texts(feed.part, "files");
    alloy.conversion.finish(feed.part, &[("refresh_interval", "is 5 s")]);
    let mut out = Map::default();
    out.put("paths", super::list(paths.into_iter().map(Yaml::Text)));
    out.add(common);
    out.at(&["labels"]).put("job", Yaml::Text(job.clone()));
    scrape_job::rules(&mut alloy.conversion, &feed.rules, &mut out, "relabel");
    let stem = alloy.name(at);
    listed(alloy, at, "files", &stem, out);
}

/// The gateway's own metrics, or those of the host: a section, not a target.
fn own(
    alloy: &mut AlloyConversion<'_>,
    part: SourceSection<'_>,
    feed: &Feed<'_>,
    common: &Map,
    section: &str,
    what: &str,
) {
    let conversion = &mut alloy.conversion;
    let mut rules = Vec::new();
    for rule in &feed.rules {
        match Rule::read(rule.body).is_some_and(|rule| {
            rule.action != "replace" || rule.sources.iter().chain([&rule.target]).any(|name| name.starts_with("__"))
        }) {
            true => conversion.lost(
                *rule,
                rule.at,
                format!("a rule for the target of `scrape.{section}` is not applied"),
                "write a stage of `process`",
            ),
            false => rules.extend(relabel::rule(conversion, *rule)),
        }
        rule.body.mark_all_read();
    }
    if !rules.is_empty() {
        let job = if section == "self" { "bulkhead" } else { section };
        put(conversion, part, section, "metrics", &vec![("job".to_owned(), job.to_owned())], &Action::Relabel(rules));
    }
    conversion.finish(feed.part, &[]);
    let mut out = Map::default();
    out.put_if_set("interval", common.get("interval").cloned());
    let scrape = alloy.conversion.out.at(&["scrape"]);
    scrape.put(section, out);
    scrape.note(section, feed.part.id);
    alloy.conversion.kept(part, &format!("scrape.{section}"));
    alloy.conversion.changed(feed.part, what, "look whether queries and dashboards name another `job`");
}

fn annotated(alloy: &mut AlloyConversion<'_>, part: SourceSection<'_>, feed: &Feed<'_>, common: &Map) {
    let picked = pick(&mut alloy.conversion, feed.part, &feed.rules, Purpose::Scrape);
    if !picked.annotated {
        let fix = "annotate them with `prometheus.io/scrape: \"true\"`, or write a PodMonitor or ServiceMonitor";
        return alloy.conversion.lost(
            part,
            feed.part.at,
            "its pods or services are not those with the usual annotation",
            fix,
        );
    }
    let mut out = Map::default();
    for key in ["interval", "clustered"] {
        out.put_if_set(key, common.get(key).cloned());
    }
    out.put("exclude_apps", super::list(picked.excluded.into_iter().map(Yaml::text)));
    scrape_job::not_for_annotated(&mut alloy.conversion, part, common);
    if part.id != "prometheus.scrape.annotated_pods" {
        alloy.conversion.changed(
            part,
            "its series have `job=\"prometheus.scrape.annotated_pods\"`",
            "look whether queries name the old `job`",
        );
    }
    section(&mut alloy.conversion, part, "annotated_pods", out);
}

pub(super) fn monitors(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let mut out = Map::default();
    out.put("interval", Yaml::word(INTERVAL));
    if let Some(scrape) = part.below("scrape") {
        alloy.conversion.put_duration(scrape, "default_scrape_interval", &mut out, "interval");
        if alloy.conversion.text(scrape, "default_scrape_timeout").is_some_and(|timeout| timeout.plain() != Some("10s"))
        {
            alloy.conversion.changed(
                part,
                "a monitor without a timeout has 10 s",
                "write `scrapeTimeout` into the monitors that need more",
            );
        }
        for name in ["enable_protobuf_negotiation", "scrape_native_histograms"] {
            if scrape.body.peek(name).is_some() {
                alloy.conversion.put_flag(scrape, name, &mut out, "native_histograms");
            }
        }
        alloy.conversion.finish(scrape, &scrape_job::IRRELEVANT);
    }
    let clustered = alloy.note_clustering(part);
    out.put("clustered", Yaml::word(clustered));
    let fix = "monitors of all namespaces are served; limit them by the gateway's rights (docs/kubernetes.md) or remove those that are not wanted";
    let limited = |entry: &&crate::value::Setting| !matches!(&entry.value, Value::List(items) if items.is_empty());
    if let Some(entry) = part.body.take("namespaces").filter(limited) {
        alloy.conversion.lost(part, entry.at, "it was limited to some namespaces", fix);
    }
    if let Some(selector) = part.below("selector") {
        selector.body.mark_all_read();
        alloy.conversion.lost(part, selector.at, "it was limited by a selector", fix);
    }
    for rule in part.each("rule") {
        rule.body.mark_all_read();
        alloy.conversion.lost(
            part,
            rule.at,
            "a rule for targets of all monitors is not applied",
            "write it into `relabelings` of the monitors",
        );
    }
    let irrelevant = [
        ("informer_sync_timeout", "needs no setting"),
        ("kubernetes_role", "needs no setting: endpoint slices are read"),
    ];
    alloy.conversion.finish(part, &irrelevant);
    let both = "ServiceMonitors and PodMonitors are served together";
    let other = if part.id.contains("podmonitors") { "servicemonitors" } else { "podmonitors" };
    if !alloy.graph.parts.iter().any(|part| part.kind.ends_with(other)) {
        alloy.conversion.changed(
            part,
            both,
            "remove monitors of the other kind that nothing served before and that are not wanted",
        );
    }
    section(&mut alloy.conversion, part, "servicemonitors", out);
}
