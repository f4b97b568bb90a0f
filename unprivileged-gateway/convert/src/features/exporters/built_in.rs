//! Converts the exporters of the metrics of the host, its containers and the program itself to sections of `scrape`.
//!
//! These sections have no rules and no choice of collectors, so stages of `process` do that work.

use super::find;
use crate::conversion::{Conversion, SourceSection};
use crate::features::relabel::{self, Rule};
use crate::features::scrape_job;
use crate::features::steps::put;
use crate::graph::{Action, Job, Signal, SourceKind, Test, may_write, within};
use crate::report::Cost;
use crate::value::{Text, Value, as_text};
use crate::yaml_output::{Map, Yaml};

/// A source that is built in, and the `job` of its series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct BuiltIn {
    pub(crate) kind: SourceKind,
    pub(crate) job: &'static str,
}

pub(crate) const HOST: BuiltIn = BuiltIn { kind: SourceKind::Host, job: "integrations/unix" };
pub(crate) const CONTAINERS: BuiltIn = BuiltIn { kind: SourceKind::Containers, job: "integrations/cadvisor" };
pub(crate) const OWN: BuiltIn = BuiltIn { kind: SourceKind::Own, job: "bulkhead" };

/// The collectors of `scrape.host`, each with an expression for the names of its metrics. It is empty for
/// those that have a key of their own.
const COLLECTORS: [(&str, &str); 19] = [
    ("cpu", "node_cpu_.*"),
    ("diskstats", "node_disk_.*"),
    ("entropy", "node_entropy_.*"),
    ("filefd", "node_filefd_.*"),
    ("filesystem", "node_filesystem_.*"),
    ("hwmon", ""),
    ("loadavg", "node_load.*"),
    ("meminfo", "node_memory_.*"),
    ("netdev", "node_network_.*"),
    ("netstat", "node_netstat_.*"),
    ("pressure", "node_pressure_.*"),
    ("sockstat", "node_sockstat_.*"),
    ("stat", "node_(?:boot_time_seconds|context_switches_total|forks_total|intr_total|procs_.*)"),
    ("systemd", ""),
    ("textfile", ""),
    ("time", "node_time_.*"),
    ("timex", ""),
    ("uname", "node_uname_info"),
    ("vmstat", "node_vmstat_.*"),
];

/// The settings that exclude series, each with the metrics and the label that its expression applies to.
const EXCLUSIONS: [(&str, &str, &str); 4] = [
    ("filesystem.fs_types_exclude", "node_filesystem_.*", "fstype"),
    ("filesystem.mount_points_exclude", "node_filesystem_.*", "mountpoint"),
    ("netdev.device_exclude", "node_network_.*", "device"),
    ("disk.device_exclude", "node_disk_.*", "device"),
];

/// The settings that name a directory, each with its key in `scrape.host` and its default.
const PATHS: [(&str, &str, &str); 4] = [
    ("rootfs_path", "root", "/"),
    ("procfs_path", "proc", "/proc"),
    ("sysfs_path", "sys", "/sys"),
    ("textfile.directory", "textfile", ""),
];

/// The settings of cAdvisor that say how it gets its figures.
const OF_CADVISOR: [&str; 6] = [
    "docker_host",
    "containerd_host",
    "containerd_namespace",
    "use_docker_tls",
    "storage_duration",
    "resctrl_interval",
];

const WITHOUT_EFFECT: [&str; 4] =
    ["filesystem.mount_timeout", "netclass.ignored_devices", "udev_data_path", "include_exporter_metrics"];

/// Returns whether the settings of a host exporter ask for something that only node_exporter can collect.
pub(crate) fn needs_node_exporter(part: SourceSection<'_>) -> bool {
    let is_among = |value: &Value, all: &[&str]| {
        as_text(value).is_some_and(|text| text.plain().is_some_and(|text| all.contains(&text)))
    };
    let is_built_in = |value: &Value| match value {
        Value::List(items) => items.iter().all(|item| is_among(&item.value, &COLLECTORS.map(|(name, _)| name))),
        other => *other == Value::Null,
    };
    let value = |path: &str| find(part, path).map(|(_, entry)| &entry.value);
    !["set_collectors", "enable_collectors"].into_iter().filter_map(value).all(is_built_in)
}

/// Converts the rules for the exporter's target that a stage can apply to its series instead.
pub(crate) fn target_rules(conversion: &mut Conversion, rules: &[SourceSection<'_>], section: BuiltIn) -> Vec<Yaml> {
    let needs_target = |rule: Rule| {
        rule.action != "replace" || rule.sources.iter().chain([&rule.target]).any(|name| name.starts_with("__"))
    };
    let convert = |rule: &SourceSection<'_>| {
        if !Rule::outline(rule.body).is_some_and(needs_target) {
            return relabel::rule(conversion, *rule);
        }
        let what = format!("a rule for the target of `{}` is not applied", section.kind);
        conversion.lose(*rule, what, "add a stage to `process`");
        None
    };
    rules.iter().filter_map(convert).collect()
}

/// Writes the section for an exporter, and the stages that select its series and apply these rules to them.
pub(crate) fn write(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    section: BuiltIn,
    interval: Option<Yaml>,
    rules: Vec<Yaml>,
) {
    let mut out = Map::default();
    out.put_if_set("interval", interval);
    out.put_if_set("job", (section != OWN).then(|| Yaml::text(section.job)));
    match section.kind {
        SourceKind::Host => select_series(conversion, part, section, &mut out),
        SourceKind::Containers => select_containers(conversion, part, &mut out),
        _ => {
            conversion.changed(part, "it is replaced by the gateway's own metrics", "check the queries for its metrics")
        }
    }
    scrape_job::section(conversion, part, section.kind, out);
    let writes = |rule: &&Yaml, label| may_write(std::slice::from_ref(*rule), label);
    let last_writer = |label| rules.iter().rfind(|rule| writes(rule, label));
    match last_writer("job") {
        Some(rule) => {
            let job = constant(rule).map_or(Job::Unknown, |job| Job::Renamed(job.to_owned()));
            conversion.graph.sources.entry(section.kind).job = job;
        }
        None if section != OWN => {}
        None => {
            let what = format!("its series have `job=\"{}\"`", section.job);
            conversion.changed(part, what, "check whether queries and dashboards use another `job`");
        }
    }
    if last_writer("instance").and_then(Yaml::map).is_none_or(|rule| rule.has("source_labels")) {
        let what = "the host's name in the label `instance` is `node.name`, which defaults to K8S_NODE_NAME, or else \
            to the host name";
        conversion.changed(part, what, "set `node.name` if the series have another name now");
    }
    if !rules.is_empty() {
        put(
            conversion,
            part,
            section.kind.key(),
            Signal::Metrics,
            &vec![Test::new("job", section.job)],
            &Action::Relabel(rules),
        );
    }
    let fix = "if it matters, run node_exporter with this setting in place of `scrape.host`, and list it below \
        `scrape.static`";
    conversion.finish_with(part, &[], if section.kind == SourceKind::Host { fix } else { "" });
}

/// Returns the value that a converted rule always writes.
fn constant(rule: &Yaml) -> Option<&str> {
    let rule = rule.map().filter(|rule| !rule.has("source_labels") && !rule.has("regex"))?;
    rule.get("replacement")?.plain().filter(|value| !value.contains('$'))
}

fn select_containers(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    out.put("services", Yaml::word(conversion.flag(part, "docker_only") != Some(true)));
    let allowed = conversion.texts(part, "allowlisted_container_labels");
    let has_all = conversion.flag(part, "store_container_labels") != Some(false);
    let labels = if has_all { vec![Text::from("*")] } else { allowed };
    out.put("container_labels", Yaml::List(labels.into_iter().map(Yaml::Text).collect()));
    for key in ["enabled_metrics", "disabled_metrics", "disable_root_cgroup_stats"] {
        part.body.take(key);
    }
    let what = "it needs cgroup v2, and has cAdvisor's series for CPU, memory, I/O, network and processes, whichever \
        were enabled; there are none for the usage of file systems, and none for slices";
    conversion.changed(part, what, "compare your queries with docs/guides/collecting-metrics.md");
    conversion.skip(part, &OF_CADVISOR.map(|key| (key, "is not needed")));
}

/// Writes the keys of `scrape.host`, and the stages that drop the series which the host exporter did not collect.
fn select_series(conversion: &mut Conversion, part: SourceSection<'_>, section: BuiltIn, out: &mut Map) {
    let [only, enabled, disabled] =
        ["set_collectors", "enable_collectors", "disable_collectors"].map(|key| conversion.texts(part, key));
    if only.is_empty() {
        let names = COLLECTORS.map(|(name, _)| name).join(", ");
        let what = format!("the built-in host metrics have the same names, but only the collectors {names}");
        conversion.costly(Cost::Missing, part, what, "run node_exporter for others, such as netclass and nvme");
    }
    let is_off = |name: &str| {
        let is_in = |names: &[Text]| names.iter().any(|other| other.plain() == Some(name));
        is_in(&disabled) || !only.is_empty() && !is_in(&only) && !is_in(&enabled)
    };
    for (path, key, default) in PATHS {
        let given = find(part, path).and_then(|(block, entry)| conversion.text(block, &entry.name));
        let is_unused = key == "textfile" && is_off(key) || key == "sys" && is_off("hwmon");
        out.put_if_set(key, given.filter(|given| given.plain() != Some(default) && !is_unused).map(Yaml::Text));
    }
    out.put_if_set("hwmon", (!is_off("hwmon")).then(|| Yaml::word(true)));
    out.put_if_set("timex", (!is_off("timex")).then(|| Yaml::word(true)));
    // The exporter collects systemd's units only on request.
    let names_systemd = only.iter().chain(&enabled).any(|name| name.plain() == Some("systemd"));
    if names_systemd && !is_off("systemd") {
        out.put("systemd", Yaml::word(true));
        let what = "systemd's targets have no `node_systemd_unit_state`";
        conversion.changed(part, what, "query `node_systemd_system_running` or the services of a target instead");
    }
    let dropped = COLLECTORS.iter().filter(|(name, metrics)| is_off(name) && !metrics.is_empty());
    let off: Vec<&str> = dropped.map(|(_, metrics)| *metrics).collect();
    let mut dropped = Vec::from_iter((!off.is_empty()).then(|| vec![Test::new("name", off.join("|"))]));
    for (path, metrics, label) in EXCLUSIONS {
        let regex = find(part, path).and_then(|(block, entry)| conversion.plain(block, &entry.name));
        let Some(regex) = regex.filter(|regex| !regex.is_empty()) else { continue };
        dropped.push(vec![Test::new("name", metrics), Test::new(label, within(&regex))]);
        conversion.changed(part, "node_exporter's default exclusions apply in addition to the configured ones", "");
    }
    for tests in dropped {
        put(
            conversion,
            part,
            "host-exclusions",
            Signal::Metrics,
            &vec![Test::new("job", section.job)],
            &Action::Drop(tests),
        );
    }
    for path in WITHOUT_EFFECT {
        let Some((block, entry)) = find(part, path) else { continue };
        conversion.skip(block, &[(&entry.name, "is not needed")]);
    }
}
