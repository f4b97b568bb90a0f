//! Converts Grafana Agent's static mode, whose instances hold the configurations of Prometheus and Promtail.
//!
//! Its flow mode has Alloy's syntax and is read as Alloy. Limitation: `traces` is reported as lost.

mod integrations;

use crate::conversion::{Conversion, SourceSection};
use crate::read::input::Document;
use crate::read::{prometheus, promtail};
use crate::value::Body;
use crate::yaml_output::Map;

const THROUGH_ALLOY: &str =
    "convert the file with `alloy convert --source-format=static` first, and then convert the result";

pub(crate) fn convert(conversion: &mut Conversion, documents: &[Document]) {
    for (at, body) in documents {
        let part = SourceSection { id: "agent", at: *at, body };
        // Early versions named the sections after the backends.
        let section = |names: [&str; 2]| names.into_iter().find_map(|name| part.below(name));
        let empty = Body::default();
        let of_metrics = section(["metrics", "prometheus"]).unwrap_or(SourceSection { body: &empty, ..part });
        metrics(conversion, of_metrics, part);
        let events = part.below("integrations").and_then(|all| all.below("eventhandler"));
        if let Some(section) = section(["logs", "loki"]) {
            logs(conversion, section, events);
        }
        if let Some(traces) = section(["traces", "tempo"]) {
            traces.body.mark_all_used();
            conversion.lost(part, traces.at, "`traces` is not converted", THROUGH_ALLOY);
        }
        conversion.finish(part, &[("server", "is replaced by `http`, on port 12345")]);
    }
}

fn metrics(conversion: &mut Conversion, part: SourceSection<'_>, root: SourceSection<'_>) {
    let empty = Body::default();
    let global = part.below("global").unwrap_or(SourceSection { body: &empty, ..part });
    let common = prometheus::job_defaults(conversion, global);
    let mut external = Map::default();
    conversion.put_labels(global, "external_labels", &mut external, "external_labels");
    let instances: Vec<_> = part.each("configs").collect();
    let has_own = |instance: &SourceSection<'_>| instance.each("remote_write").next().is_some();
    let mut destinations: Vec<_> = instances.iter().flat_map(|instance| instance.each("remote_write")).collect();
    let mut uses_global = !instances.iter().all(has_own);
    if let Some(all) = root.below("integrations") {
        let own: Vec<_> = all.each("prometheus_remote_write").collect();
        let to = if own.is_empty() { global.each("remote_write").collect() } else { own.clone() };
        if integrations::convert(conversion, all, root, &common, to.iter().map(|to| to.at).collect()) {
            uses_global |= own.is_empty();
            destinations.extend(own);
        }
    }
    if !uses_global {
        for unused in global.each("remote_write") {
            conversion.without_effect(unused, "nothing uses this default");
        }
    } else {
        destinations.extend(global.each("remote_write"));
    }
    for instance in instances {
        instance.body.take("name");
        let before = conversion.graph.sources.all().len();
        prometheus::jobs(conversion, instance, &common);
        let to = if has_own(&instance) { instance } else { global }.each("remote_write").map(|to| to.at).collect();
        if instance.each("scrape_configs").next().is_some() {
            conversion.graph.add_scrapes(instance, before, to);
        }
        if conversion.flag(instance, "host_filter") == Some(true) {
            let fix = "run one clustered gateway, or select pods by `spec.nodeName=${K8S_NODE_NAME}`";
            conversion.lost(
                instance,
                instance.at,
                "`host_filter` is not supported, so targets on other nodes are also scraped",
                fix,
            );
        }
    }
    for (at, destination) in destinations.into_iter().enumerate() {
        prometheus::remote_write(conversion, destination, at, &external);
    }
    let storage = "is replaced by `storage`";
    let irrelevant = ["wal_directory", "wal_cleanup_age", "wal_cleanup_period"].map(|key| (key, storage));
    let of_instances = ["configs.wal_truncate_frequency", "configs.min_wal_time", "configs.max_wal_time"];
    conversion.finish(part, &[irrelevant, of_instances.map(|key| (key, storage))].concat());
}

fn logs(conversion: &mut Conversion, part: SourceSection<'_>, events: Option<SourceSection<'_>>) {
    let instances: Vec<_> = part.each("configs").collect();
    let mut global = part.below("global");
    if instances.iter().all(|instance| promtail::clients(*instance).next().is_some())
        && let Some(unused) = &global.take()
    {
        conversion.without_effect(*unused, "every instance has its own clients");
    }
    let names: Vec<_> = instances.iter().map(|instance| conversion.plain(*instance, "name")).collect();
    if let Some(events) = events.map(|events| SourceSection { id: "eventhandler", ..events }) {
        let name = conversion.plain(events, "logs_instance").or(Some("default".to_owned()));
        let instance = names.iter().position(|other| *other == name).map_or(part, |at| instances[at]);
        let sources = crate::features::log_sources::events::agent(conversion, events);
        sources.connect(&mut conversion.graph, events, &promtail::destinations(instance, &instances, global));
    }
    promtail::instances(conversion, &instances, global);
    conversion.finish(part, &[("positions_directory", crate::features::log_files::POSITIONS)]);
}
