//! Metrics that are fetched.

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

pub(super) fn scrape(moving: &mut AlloyConversion<'_>, at: usize) {
    let part = moving.part(at);
    let (feeds, unclear) = moving.tracker.feeds(part, "targets");
    for (place, why) in unclear {
        moving.conversion.lost(
            part,
            place,
            format!("its targets come from {why}"),
            "list them below `scrape.static` or `scrape.files`",
        );
    }
    let mut common = Map::default();
    common.put("interval", Yaml::word(INTERVAL));
    common = scrape_job::settings(&mut moving.conversion, part, &common);
    let job = moving.conversion.text(part, "job_name").unwrap_or_else(|| Text::from(part.id));
    if !moving.note_clustering(part) {
        common.put("clustered", Yaml::word(false));
    }
    let mut groups: BTreeMap<String, Group<'_>> = BTreeMap::new();
    for feed in &feeds {
        let kind = match feed.origin {
            Origin::Fixed => {
                fixed(&mut moving.conversion, feed, &mut groups);
                continue;
            }
            Origin::Part(found) => moving.graph.parts[found].kind.as_str(),
        };
        match kind {
            "discovery.kubernetes" => annotated(moving, part, feed, &common),
            "prometheus.exporter.self" => {
                own(moving, part, feed, &common, "self", "the gateway's own metrics, with `job=\"bulkhead\"`")
            }
            "prometheus.exporter.unix" => own(
                moving,
                part,
                feed,
                &common,
                "host",
                "metrics of this host under the same names, with `job=\"host\"`",
            ),
            "discovery.file" => in_files(moving, at, feed, &common, &job),
            "discovery.dns" => by_name(&mut moving.conversion, feed, &mut groups),
            _ => {
                feed.part.body.tick_all();
                let fix = if kind.starts_with("prometheus.exporter.") {
                    super::processors::advice(kind)
                } else {
                    "list its targets below `scrape.static`, write them to a file for `scrape.files`, or write a ServiceMonitor"
                };
                moving.conversion.lost(
                    part,
                    feed.part.at,
                    format!("targets of `{}` are not found here", feed.part.id),
                    fix,
                );
            }
        }
    }
    moving.conversion.finish(part, &scrape_job::IRRELEVANT);
    let stem = moving.name(at);
    for group in groups.into_values() {
        let mut out = Map::default();
        out.put("targets", super::list(group.addresses.into_iter().map(Yaml::Text)));
        out.add(&common);
        out.add(&group.settings);
        let mut labels = Map::default();
        labels.put("job", Yaml::Text(job.clone()));
        labels.add(&group.labels);
        out.put("labels", labels);
        scrape_job::rules(&mut moving.conversion, &group.rules, &mut out, "relabel");
        listed(moving, at, "static", &stem, out);
    }
}

/// Writes a job down, and remembers where.
fn listed(moving: &mut AlloyConversion<'_>, at: usize, kind: &str, stem: &str, out: Map) {
    let part = moving.part(at);
    let jobs = moving.conversion.out.at(&["scrape", kind]);
    let name = jobs.free(stem);
    jobs.put(&name, out);
    jobs.note(&name, part.id);
    moving.conversion.kept(part, &format!("scrape.{kind}.{name}"));
    moving.jobs.entry(at).or_default().push(["scrape", kind, &name].map(str::to_owned).to_vec());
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
        target.body.tick_all();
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

fn in_files(moving: &mut AlloyConversion<'_>, at: usize, feed: &Feed<'_>, common: &Map, job: &Text) {
    let paths = moving.conversion.texts(feed.part, "files");
    moving.conversion.finish(feed.part, &[("refresh_interval", "is 5 s")]);
    let mut out = Map::default();
    out.put("paths", super::list(paths.into_iter().map(Yaml::Text)));
    out.add(common);
    out.at(&["labels"]).put("job", Yaml::Text(job.clone()));
    scrape_job::rules(&mut moving.conversion, &feed.rules, &mut out, "relabel");
    let stem = moving.name(at);
    listed(moving, at, "files", &stem, out);
}

/// The gateway's own metrics, or those of the host: a section, not a target.
fn own(
    moving: &mut AlloyConversion<'_>,
    part: SourceSection<'_>,
    feed: &Feed<'_>,
    common: &Map,
    section: &str,
    what: &str,
) {
    let conversion = &mut moving.conversion;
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
        rule.body.tick_all();
    }
    if !rules.is_empty() {
        let job = if section == "self" { "bulkhead" } else { section };
        put(conversion, part, section, "metrics", &vec![("job".to_owned(), job.to_owned())], &Action::Relabel(rules));
    }
    conversion.finish(feed.part, &[]);
    let mut out = Map::default();
    out.put_if_set("interval", common.get("interval").cloned());
    let scrape = moving.conversion.out.at(&["scrape"]);
    scrape.put(section, out);
    scrape.note(section, feed.part.id);
    moving.conversion.kept(part, &format!("scrape.{section}"));
    moving.conversion.changed(feed.part, what, "look whether queries and dashboards name another `job`");
}

fn annotated(moving: &mut AlloyConversion<'_>, part: SourceSection<'_>, feed: &Feed<'_>, common: &Map) {
    let picked = pick(&mut moving.conversion, feed.part, &feed.rules, Purpose::Scrape);
    if !picked.annotated {
        let fix = "annotate them with `prometheus.io/scrape: \"true\"`, or write a PodMonitor or ServiceMonitor";
        return moving.conversion.lost(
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
    scrape_job::not_for_annotated(&mut moving.conversion, part, common);
    if part.id != "prometheus.scrape.annotated_pods" {
        moving.conversion.changed(
            part,
            "its series have `job=\"prometheus.scrape.annotated_pods\"`",
            "look whether queries name the old `job`",
        );
    }
    section(&mut moving.conversion, part, "annotated_pods", out);
}

pub(super) fn monitors(moving: &mut AlloyConversion<'_>, at: usize) {
    let part = moving.part(at);
    let mut out = Map::default();
    out.put("interval", Yaml::word(INTERVAL));
    if let Some(scrape) = part.below("scrape") {
        moving.conversion.put_duration(scrape, "default_scrape_interval", &mut out, "interval");
        if moving
            .conversion
            .text(scrape, "default_scrape_timeout")
            .is_some_and(|timeout| timeout.plain() != Some("10s"))
        {
            moving.conversion.changed(
                part,
                "a monitor without a timeout has 10 s",
                "write `scrapeTimeout` into the monitors that need more",
            );
        }
        for name in ["enable_protobuf_negotiation", "scrape_native_histograms"] {
            if scrape.body.peek(name).is_some() {
                moving.conversion.put_flag(scrape, name, &mut out, "native_histograms");
            }
        }
        moving.conversion.finish(scrape, &scrape_job::IRRELEVANT);
    }
    let clustered = moving.note_clustering(part);
    out.put("clustered", Yaml::word(clustered));
    let fix = "monitors of all namespaces are served; limit them by the gateway's rights (docs/kubernetes.md) or remove those that are not wanted";
    let limited = |entry: &&crate::value::Setting| !matches!(&entry.value, Value::List(items) if items.is_empty());
    if let Some(entry) = part.body.take("namespaces").filter(limited) {
        moving.conversion.lost(part, entry.at, "it was limited to some namespaces", fix);
    }
    if let Some(selector) = part.below("selector") {
        selector.body.tick_all();
        moving.conversion.lost(part, selector.at, "it was limited by a selector", fix);
    }
    for rule in part.each("rule") {
        rule.body.tick_all();
        moving.conversion.lost(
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
    moving.conversion.finish(part, &irrelevant);
    let both = "ServiceMonitors and PodMonitors are served together";
    let other = if part.id.contains("podmonitors") { "servicemonitors" } else { "podmonitors" };
    if !moving.graph.parts.iter().any(|part| part.kind.ends_with(other)) {
        moving.conversion.changed(
            part,
            both,
            "remove monitors of the other kind that nothing served before and that are not wanted",
        );
    }
    section(&mut moving.conversion, part, "servicemonitors", out);
}
