//! Converts the sources of profiles: pprof endpoints, eBPF sampling, and pushes from SDKs.

use super::state::AlloyConversion;
use super::targets::{Feed, TargetOrigin};
use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::defaults::Defaults;
use crate::features::kubernetes::discovery::role_job;
use crate::features::kubernetes::pod_selection::put_jobs;
use crate::features::kubernetes::pods::for_profiles;
use crate::features::{access, relabel, scrape_job};
use crate::graph::SourceKind;
use crate::report::Cost;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// Each profile type's block in Alloy, its name in the gateway, and whether Alloy fetches it by default.
const TYPES: [(&str, &str, bool); 9] = [
    ("profile.process_cpu", "cpu", true),
    ("profile.memory", "memory", true),
    ("profile.mutex", "mutex", true),
    ("profile.block", "block", true),
    ("profile.goroutine", "goroutine", true),
    ("profile.fgprof", "fgprof", false),
    ("profile.godeltaprof_memory", "godeltaprof_memory", false),
    ("profile.godeltaprof_mutex", "godeltaprof_mutex", false),
    ("profile.godeltaprof_block", "godeltaprof_block", false),
];

const LIST_THEM: &str = "list them below `profiles.pull.static`";

pub(super) fn pull(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    for (place, why) in unclear {
        alloy.conversion.lost(part, place, format!("its targets come from {why}"), LIST_THEM);
    }

    let clustered = alloy.note_clustering(part);
    let stem = alloy.name(at);
    let conversion = &mut alloy.conversion;
    let mut common = requests(conversion, part);
    common.put("clustered", Yaml::word(clustered));
    let source = conversion.graph.sources.entry(SourceKind::PulledProfiles);
    source.section.note(part.id);
    source.keys().put("annotated_pods", Yaml::word(false));

    for feed in &feeds {
        let (section, job) = match feed.origin {
            TargetOrigin::Fixed => ("static", program(conversion, part, feed.part)),
            TargetOrigin::Part(found) if alloy.graph.components[found].kind == "discovery.kubernetes" => {
                ("kubernetes", role_job(conversion, feed.part))
            }
            TargetOrigin::Part(_) => {
                feed.part.body.mark_all_used();
                let what = format!("discovery with `{}` is not supported", feed.part.id);
                conversion.lost(part, feed.part.at, what, LIST_THEM);
                continue;
            }
        };
        let Some(mut job) = job else { continue };

        // A target's own labels override `job`.
        let own_labels = job.remove("labels");
        job.add(&common);
        job.at(&["labels"]).add(own_labels.as_ref().and_then(Yaml::map).unwrap_or(&Map::default()));
        let name = common.map(&["labels"]).and_then(|labels| labels.get("job")?.to_text()).unwrap_or_default();
        let rules = Defaults(vec![("job".to_owned(), name)]).around(target_rules(conversion, &feed.rules));
        job.put_if_set("relabel", (!rules.is_empty()).then_some(Yaml::List(rules)));

        let jobs = conversion.graph.sources.entry(SourceKind::PulledProfiles).keys().at(&[section]);
        jobs.put(&jobs.free(&stem), job);
    }

    let irrelevant = [
        ("scrape_timeout", "is derived from the interval"),
        ("delta_profiling_duration", "is always one second less than the interval"),
        ("enable_http2", "is not needed"),
    ];
    conversion.finish(part, &irrelevant);
    conversion.kept(part, "profiles.pull");
}

/// Returns the keys that all jobs of a component share.
fn requests(conversion: &mut Conversion, part: SourceSection<'_>) -> Map {
    let mut out = Map::default();
    let config = part.below("profiling_config");
    for (name, ours, is_default) in TYPES {
        let block = config.and_then(|config| config.below(name));
        let is_enabled = block.and_then(|block| conversion.flag(block, "enabled"));
        if !is_enabled.unwrap_or(is_default) {
            block.inspect(|block| block.body.mark_all_used());
            continue;
        }

        out.extend("types", vec![Yaml::word(ours)]);
        let Some(block) = block else { continue };
        block.body.take("delta");
        if let Some(path) = conversion.text(block, "path") {
            out.at(&["paths"]).put(ours, Yaml::Text(path));
        }
    }
    if let Some(config) = config {
        conversion.put_text(config, "path_prefix", &mut out, "path_prefix");
    }

    conversion.put_duration(part, "scrape_interval", &mut out, "interval");
    conversion.put_text(part, "scheme", &mut out, "scheme");
    scrape_job::put_params(conversion, part, &mut out);
    access::put_targets(conversion, part, &mut out);
    if out.remove("follow_redirects") == Some(Yaml::word(false)) {
        conversion.changed(part, "redirects are followed", "");
    }

    let job = conversion.text(part, "job_name").unwrap_or_else(|| Text::from(part.id));
    out.at(&["labels"]).put("job", Yaml::Text(job));
    out
}

/// Converts rules, in which the path of a request has the same label as in a scrape job.
fn target_rules(conversion: &mut Conversion, parts: &[SourceSection<'_>]) -> Vec<Yaml> {
    let mut rules = Vec::new();
    for part in parts {
        let Some(Yaml::Map(mut rule)) = relabel::rule(conversion, *part) else { continue };
        match rule.get("target_label").and_then(Yaml::plain) {
            Some("__profile_path__") => rule.put("target_label", Yaml::text("__metrics_path__")),
            Some("__profile_path_prefix__") => {
                conversion.lost(
                    *part,
                    part.at,
                    "a rule cannot set the prefix of the paths",
                    "set `path_prefix` in the job",
                );
                continue;
            }
            _ => {}
        }
        rules.push(rule.into());
    }
    rules
}

/// Returns the job of a listed target.
fn program(conversion: &mut Conversion, part: SourceSection<'_>, target: SourceSection<'_>) -> Option<Map> {
    let Some(address) = conversion.text(target, "__address__") else {
        target.body.mark_all_used();
        conversion.lost(part, target.at, "a target has no `__address__`", "list it below `profiles.pull.static`");
        return None;
    };

    let mut out = Map::default();
    out.put("targets", Yaml::list([Yaml::Text(address)]));
    // Alloy gives this name to a target without one.
    out.at(&["labels"]).put("service_name", Yaml::text("unspecified"));
    for entry in target.body.0.iter().filter(|entry| entry.name != "__address__") {
        match conversion.read(target, entry) {
            Some(text) if !entry.name.starts_with("__") => out.at(&["labels"]).put(&entry.name, Yaml::Text(text)),
            Some(_) => conversion.lost(part, entry.at, format!("`{}` is not set", entry.name), ""),
            None => {}
        }
    }
    Some(out)
}

/// Replaces the feeds of a `discovery.process` with those that it joins, which gave its processes their labels.
fn joined<'a>(alloy: &mut AlloyConversion<'a>, feed: Feed<'a>) -> Vec<Feed<'a>> {
    let is_process =
        matches!(feed.origin, TargetOrigin::Part(at) if alloy.graph.components[at].kind == "discovery.process");
    let mut inner = if is_process { alloy.tracker.feeds(feed.part, "join").0 } else { Vec::new() };
    if inner.is_empty() {
        return vec![feed];
    }

    alloy.conversion.finish_without(
        feed.part,
        &["refresh_interval", "discover_config"],
        "is not needed, because the probe finds processes itself",
    );
    for one in &mut inner {
        one.rules.extend(&feed.rules);
    }
    inner
}

/// Writes the rules that select and label the containers of `pyroscope.ebpf`.
fn put_containers(alloy: &mut AlloyConversion<'_>, at: usize, out: &mut Map) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    let feeds: Vec<Feed<'_>> = feeds.into_iter().flat_map(|feed| joined(alloy, feed)).collect();
    let conversion = &mut alloy.conversion;

    // Alloy's profiles have only the labels of their targets.
    let mut only_meta = Map::default();
    only_meta.put("regex", Yaml::text("__.*"));
    only_meta.put("action", Yaml::text("labelkeep"));

    let mut jobs = Map::default();
    let mut has_other_targets = !unclear.is_empty();
    for feed in &feeds {
        if matches!(feed.origin, TargetOrigin::Part(at) if alloy.graph.components[at].kind == "discovery.kubernetes") {
            let rules = [vec![only_meta.clone().into()], for_profiles(conversion, feed.part, &feed.rules)].concat();
            jobs.put(&jobs.free(&slug(feed.part.id)), Yaml::List(rules));
            continue;
        }

        has_other_targets = true;
        feed.part.body.mark_all_used();
        for rule in &feed.rules {
            rule.body.mark_all_used();
            let what = "rules apply only to the containers of pods, so its labels are not set";
            conversion.lost(*rule, rule.at, what, "write the rule in `profiles.cpu.relabel`, on `service_name`");
        }
    }

    if has_other_targets {
        let fix = "filter queries by `service_name`, which is `ebpf/PROGRAM` or `ebpf/container/ID` outside of pods";
        conversion.costly(Cost::Volume, part, "every process on the node is profiled, not only its targets", fix);
    }
    let profiles_others = conversion.flag(part, "targets_only") == Some(false) || has_other_targets;
    if profiles_others && !jobs.is_empty() {
        // Jobs are tried in the order of their names.
        jobs.put("other-processes", Yaml::List(Vec::new()));
    }
    put_jobs(out, jobs);
}

/// The runtimes whose functions the probe names.
const NAMED_RUNTIMES: [&str; 6] = ["python", "php", "hotspot", "ruby", "v8", "dotnet"];

pub(super) fn ebpf(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let mut out = Map::default();
    put_containers(alloy, at, &mut out);

    let conversion = &mut alloy.conversion;
    conversion.put_duration(part, "collect_interval", &mut out, "window");
    if out.has("window") && out.get("window") != Some(&Yaml::Word("15s".into())) {
        conversion.changed(
            part,
            "the probe determines the length of a profile",
            "start the probe with `--window` set to the same number of seconds",
        );
    }
    let rate = conversion
        .text(part, "sample_rate")
        .and_then(|rate| rate.plain().map(str::to_owned))
        .unwrap_or_else(|| "19".to_owned());
    if rate != "97" {
        conversion.changed(
            part,
            format!("stacks are sampled at 97 Hz instead of {rate} Hz"),
            format!("start the probe with `--hz {rate}` to keep the previous rate"),
        );
    }
    for name in NAMED_RUNTIMES {
        conversion.flag(part, &format!("{name}_enabled"));
    }
    if conversion.flag(part, "perl_enabled") == Some(true) {
        let fix = "such programs can push from their SDK to /ingest on the OTLP port";
        conversion.lost(part, part.at, "the functions of programs in perl have no names", fix);
    }
    if conversion.text(part, "off_cpu_threshold").is_some_and(|share| !matches!(share.plain(), Some("0"))) {
        conversion.lost(
            part,
            part.at,
            "off-CPU sampling is not enabled by the conversion",
            "see docs/guides/collecting-profiles.md for how to enable it, or pull mutex and block profiles from \
             programs that serve them",
        );
    }
    let irrelevant = [
        ("demangle", "is always enabled"),
        ("go_enabled", "is always enabled"),
        ("symb_cache_path", "is not needed"),
        ("symb_cache_size", "is not needed"),
        ("pid_cache_size", "is not needed"),
        ("build_id_cache_size", "is not needed"),
        ("same_file_cache_size", "is not needed"),
        ("container_id_cache_size", "is not needed"),
        ("cache_rounds", "is not needed"),
        ("collect_user_profile", "is always enabled"),
        ("collect_kernel_profile", "is always enabled"),
        ("lazy_mode", "is not needed"),
        ("verbose_mode", "is not needed"),
        ("debug_info", "is not needed, because symbols are resolved on the node"),
    ];
    conversion.finish(part, &irrelevant);
    conversion.add_source(part, SourceKind::CpuProfiles, out);
}

pub(super) fn pushed(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let port = part.below("http").and_then(|http| alloy.conversion.plain(http, "listen_port"));
    alloy.conversion.profiles_port = Some(port.unwrap_or_else(|| "8080".to_owned()));
    alloy.conversion.finish_without(
        part,
        &["http.listen_address", "http.listen_port"],
        "is replaced by `receive.otlp.http`",
    );
    let fix = if alloy.conversion.is_in_chart() {
        "`formerService` leads the old port there; point SDKs that do not use that Service at the new port"
    } else {
        "point SDKs at the OTLP/HTTP port (4318), and make sure that `receive.otlp.http` is set"
    };
    alloy.conversion.changed(part, "`/ingest` and `push.v1` are served on the OTLP/HTTP port", fix);
    if !alloy.graph.components.iter().any(|part| part.kind == "otelcol.receiver.otlp") {
        let receive = alloy.conversion.graph.sources.entry(SourceKind::Otlp).keys();
        receive.put("http", Yaml::text("0.0.0.0:4318"));
        receive.put("auth", Yaml::word("none"));
    }
    alloy.conversion.kept(part, "receive.otlp.http");
}
