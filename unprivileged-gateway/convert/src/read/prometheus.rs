//! Converts `prometheus.yml`.
//!
//! Jobs and remote writes map key by key. Storage and rules do not: this gateway only forwards samples, and rules must
//! be evaluated by a program that stores them.

use crate::connections;
use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::kubernetes::discovery::role_job;
use crate::features::{access, scrape_job};
use crate::graph::{Destination, DestinationKind, SourceKind};
use crate::read::input::Document;
use crate::value::{Body, Setting, Text, Value};
use crate::yaml_output::{Map, Yaml};

/// Prometheus' default interval.
const INTERVAL: &str = "1m";
const PORT: &str = "9090";

pub(crate) fn convert(conversion: &mut Conversion, documents: &[Document]) {
    for (at, body) in documents {
        whole(conversion, SourceSection { id: "prometheus.yml", at: *at, body });
    }
}

fn whole(conversion: &mut Conversion, part: SourceSection<'_>) {
    let empty = Body::default();
    let global = part.below("global").unwrap_or(SourceSection { body: &empty, ..part });
    let mut common = job_defaults(conversion, global);
    let mut external = Map::default();
    let is_set = |key| global.body.peek(key).is_some();
    if !is_set("metric_name_validation_scheme") && !is_set("metric_name_escaping_scheme") {
        common.put("names", Yaml::word("utf8"));
        let fix = "remove `names: utf8` if this was Prometheus 2";
        conversion.changed(global, "names may be UTF-8, as in Prometheus 3", fix);
    }
    if conversion.plain(global, "metric_name_validation_scheme").as_deref() != Some("legacy") {
        external.put("names", Yaml::word("utf8"));
    }
    jobs(conversion, part, &common);
    if let Some(url) = conversion.send_to.take() {
        return keep_storing(conversion, part, global, &url);
    }
    conversion.put_labels(global, "external_labels", &mut external, "external_labels");
    for (at, remote) in part.each("remote_write").enumerate() {
        remote_write(conversion, remote, at, &external);
    }
    crate::features::otlp::prometheus_receiver(conversion, part);
    crate::features::ports::replace_targets(conversion, part, PORT);
    if part.body.peek("remote_write").is_none() {
        let fix = "name the Prometheus that keeps storing them, as in `--send-to http://localhost:9090`";
        conversion.lost(part, part.at, "Prometheus stored the samples itself, but the gateway only forwards them", fix);
    }
    for (name, what, fix) in [
        (
            "rule_files",
            "the gateway does not evaluate rules",
            "keep them in the Prometheus or Mimir that stores the samples",
        ),
        (
            "alerting",
            "the gateway does not send alerts",
            "keep this section in the Prometheus or Mimir that stores the samples",
        ),
        ("remote_read", "remote read is not supported", "query that backend directly"),
    ] {
        for inner in part.each(name) {
            inner.body.mark_all_used();
        }
        if let Some(entry) = part.body.take(name).filter(|entry| has_values(&entry.value)) {
            conversion.lost(part, entry.at, what, fix);
        }
    }
    conversion.finish(
        global,
        &[
            ("evaluation_interval", "applies only to rules, which the gateway does not evaluate"),
            ("rule_query_offset", "applies only to rules, which the gateway does not evaluate"),
            ("query_log_file", "applies only to queries, which the gateway does not serve"),
        ],
    );
    conversion.finish(
        part,
        &[
            ("storage", "is not needed, because the gateway does not store samples for queries"),
            ("tracing", "is not needed, because the gateway's own spans are shown in the web UI"),
        ],
    );
}

/// Returns whether a section has anything but empty lists, and the defaults of an Alertmanager without targets.
fn has_values(value: &Value) -> bool {
    let counts = |entry: &&Setting| !["scheme", "timeout", "api_version"].contains(&entry.name.as_str());
    match value {
        Value::List(items) => items.iter().any(|item| has_values(&item.value)),
        Value::Map(body) => body.0.iter().filter(counts).any(|entry| has_values(&entry.value)),
        value => !crate::tree::is_unset(value),
    }
}

/// Sends the samples to the Prometheus at `url`, which keeps all sections other than its jobs.
fn keep_storing(conversion: &mut Conversion, part: SourceSection<'_>, global: SourceSection<'_>, url: &str) {
    let mut out = Map::default();
    access::put_given_url(conversion, part, url, "/api/v1/write", &mut out);
    out.put("names", Yaml::word("utf8"));
    let native = conversion.flag(global, "scrape_native_histograms").unwrap_or(false);
    out.put("native_histograms", Yaml::word(native));
    conversion.add_destination(part, Destination::new(DestinationKind::RemoteWrite, "prometheus", part.at, out));
    // Its limits for all jobs, such as `sample_limit`, would no longer have an effect there.
    let stays = ["external_labels", "evaluation_interval", "rule_query_offset", "query_log_file"];
    conversion.finish(global, &stays.map(|key| (key, "stays in Prometheus")));
    let mut remaining = Vec::new();
    for entry in part.body.0.iter().filter(|entry| !entry.name.starts_with("scrape_config")) {
        entry.mark_all_used();
        remaining.extend(has_values(&entry.value).then_some(entry.name.as_str()));
    }
    let remaining =
        if remaining.is_empty() { "no section".to_owned() } else { format!("`{}`", remaining.join("`, `")) };
    let about = format!(
        "When the gateway runs, remove `scrape_configs` from the file of Prometheus, which then has {remaining}. \
         Restart Prometheus now with this further flag:"
    );
    conversion.report.command(about, ["--web.enable-remote-write-receiver"]);
    conversion.finish(part, &[]);
}

/// Returns the job defaults that `global` sets.
pub(crate) fn job_defaults(conversion: &mut Conversion, global: SourceSection<'_>) -> Map {
    let mut common = Map::default();
    common.put("interval", Yaml::word(INTERVAL));
    conversion.put_duration(global, "scrape_interval", &mut common, "interval");
    conversion.put_duration(global, "scrape_timeout", &mut common, "timeout");
    scrape_job::put_names(conversion, global, &mut common);
    scrape_job::put_histograms(conversion, global, &mut common);
    common
}

/// The supported kinds of service discovery.
const SUPPORTED_DISCOVERY: [&str; 5] =
    ["static_configs", "file_sd_configs", "dns_sd_configs", "http_sd_configs", "kubernetes_sd_configs"];

/// Converts the jobs below `scrape_configs`.
pub(crate) fn jobs(conversion: &mut Conversion, part: SourceSection<'_>, common: &Map) {
    for config in part.each("scrape_configs") {
        let name = conversion.plain(config, "job_name").unwrap_or_else(|| "default".to_owned());
        let id = format!("job {name}");
        one_job(conversion, SourceSection { id: &id, ..config }, &name, common);
    }
    if let Some(files) = part.body.take("scrape_config_files") {
        conversion.lost(part, files.at, "jobs in other files are not read", "convert those files too");
    }
}

fn one_job(conversion: &mut Conversion, part: SourceSection<'_>, name: &str, common: &Map) {
    let settings = scrape_job::settings(conversion, part, common);
    let relabel: Vec<SourceSection<'_>> = part.each("relabel_configs").collect();
    let metric: Vec<SourceSection<'_>> = part.each("metric_relabel_configs").collect();
    // `found` holds the keys that define the source of the targets.
    let write = |conversion: &mut Conversion, kind: SourceKind, found: Option<Map>, settings: &Map, labels: &Map| {
        let Some(mut out) = found else { return };
        out.add(settings);
        out.at(&["labels"]).put("job", Yaml::text(name));
        out.at(&["labels"]).add(labels);
        scrape_job::rules(conversion, &relabel, &mut out, "relabel");
        scrape_job::rules(conversion, &metric, &mut out, "metric_relabel");
        scrape_job::add(conversion, part, kind, &slug(name), out);
    };
    for key in SUPPORTED_DISCOVERY.into_iter().filter(|key| part.body.peek(key).is_some()) {
        connections::check(conversion, part, "metrics", &format!("prometheus.{key}"), "remote_write");
    }
    let no_labels = Map::default();
    for group in part.each("static_configs") {
        let targets = conversion.texts(group, "targets");
        let mut given = Map::default();
        let mut labels = Map::default();
        let mut settings = settings.clone();
        conversion.put_labels(group, "labels", &mut given, "labels");
        for (name, value) in given.at(&["labels"]).entries() {
            scrape_job::target_label(
                conversion,
                group,
                name,
                value.clone(),
                !relabel.is_empty(),
                &mut settings,
                &mut labels,
            );
        }
        scrape_job::fit_times(conversion, group, &mut settings);
        write(conversion, SourceKind::StaticJob, listed("targets", targets), &settings, &labels);
    }
    for found in part.each("file_sd_configs") {
        let paths = conversion.texts(found, "files");
        conversion.finish(found, &[("refresh_interval", "is always 5s")]);
        write(conversion, SourceKind::FileJob, listed("paths", paths), &settings, &no_labels);
    }
    for found in part.each("dns_sd_configs") {
        let targets = by_name(conversion, found);
        write(conversion, SourceKind::StaticJob, listed("targets", targets), &settings, &no_labels);
    }
    for found in part.each("http_sd_configs") {
        let server = scrape_job::http_discovery(conversion, found);
        write(conversion, SourceKind::HttpJob, server, &settings, &no_labels);
    }
    for found in part.each("kubernetes_sd_configs") {
        let objects = role_job(conversion, found);
        write(conversion, SourceKind::KubernetesJob, objects, &settings, &no_labels);
    }
    let others: Vec<_> = part
        .body
        .0
        .iter()
        .filter(|entry| entry.name.ends_with("_sd_configs") && !SUPPORTED_DISCOVERY.contains(&entry.name.as_str()))
        .collect();
    for entry in others {
        entry.mark_used();
        for it in part.each(&entry.name).chain(relabel.iter().chain(&metric).copied()) {
            it.body.mark_all_used();
        }
        let fix = "write the targets to a file with another program, and list that file below `scrape.files`";
        conversion.lost(part, entry.at, format!("discovery with `{}` is not supported", entry.name), fix);
    }
    conversion.finish(part, &scrape_job::IRRELEVANT);
}

/// Returns a map with this list, unless the list is empty.
fn listed(key: &str, items: Vec<Text>) -> Option<Map> {
    let mut out = Map::default();
    out.put_if_set(key, (!items.is_empty()).then(|| Yaml::List(items.into_iter().map(Yaml::Text).collect())));
    (!out.is_empty()).then_some(out)
}

/// Converts DNS discovery to `dns4+`, `dns6+` and `dnssrv+` targets.
pub(crate) fn by_name(conversion: &mut Conversion, part: SourceSection<'_>) -> Vec<Text> {
    let kind = conversion.plain(part, "type").unwrap_or_else(|| "SRV".to_owned()).to_ascii_uppercase();
    let port = conversion.text(part, "port");
    let mut targets = Vec::new();
    for name in conversion.texts(part, "names") {
        match (kind.as_str(), &port) {
            ("SRV", _) => targets.push(Text::from("dnssrv+").join(name)),
            ("A" | "AAAA", Some(port)) => {
                let prefix = if kind == "A" { "dns4+" } else { "dns6+" };
                targets.push(Text::from(prefix).join(name).join(Text::from(":")).join(port.clone()))
            }
            _ => conversion.lost(
                part,
                part.at,
                format!("DNS records of the type {kind} are not supported"),
                "list the targets explicitly",
            ),
        }
    }
    conversion.finish(part, &[("refresh_interval", "is always 30s")]);
    targets
}

/// Converts the entry number `at` of `remote_write`.
pub(crate) fn remote_write(conversion: &mut Conversion, part: SourceSection<'_>, at: usize, external: &Map) {
    let name = conversion
        .plain(part, "name")
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| if at == 0 { "default".into() } else { format!("default-{}", at + 1) });
    let id = format!("remote_write {name}");
    let part = SourceSection { id: &id, ..part };
    let mut out = Map::default();
    access::put_address(conversion, part, "url", &mut out, "url");
    if conversion.plain(part, "protobuf_message").is_some_and(|message| message.contains("v2")) {
        out.put("protocol", Yaml::word(2));
    }
    let native = conversion.flag(part, "send_native_histograms").unwrap_or(false);
    out.put("native_histograms", Yaml::word(native));
    out.add(external);
    out.put("timeout", Yaml::word(access::LONG_TIMEOUT));
    access::put_destination(conversion, part, &mut out);
    let rules: Vec<SourceSection<'_>> = part.each("write_relabel_configs").collect();
    scrape_job::rules(conversion, &rules, &mut out, "write_relabel");
    conversion.finish(part, &access::SENDING);
    conversion.add_destination(part, Destination::new(DestinationKind::RemoteWrite, &slug(&name), part.at, out));
}
