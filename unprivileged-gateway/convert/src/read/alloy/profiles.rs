//! Converts the sources of profiles: pprof endpoints, eBPF sampling, and pushes from SDKs.

use super::AlloyConversion;
use super::targets::{Feed, TargetOrigin};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::SourceKind;
use crate::read::features::kubernetes::pods::for_profiles;
use crate::value::Value;
use crate::yaml_output::{Map, Yaml};

/// Each profile type's block in Alloy, its name in the gateway, and whether Alloy fetches it by default.
const TYPES: [(&str, &str, bool); 6] = [
    ("profile.process_cpu", "cpu", true),
    ("profile.memory", "memory", true),
    ("profile.mutex", "mutex", true),
    ("profile.block", "block", true),
    ("profile.goroutine", "goroutine", true),
    ("profile.fgprof", "fgprof", false),
];

pub(super) fn pull(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    for (place, why) in unclear {
        alloy.conversion.lost(
            part,
            place,
            format!("its targets come from {why}"),
            "list them below `profiles.pull.static`",
        );
    }
    let mut out = Map::default();
    alloy.conversion.put_duration(part, "scrape_interval", &mut out, "interval");
    let types = types(&mut alloy.conversion, part);
    let clustered = alloy.note_clustering(part);
    out.put("clustered", Yaml::word(clustered));
    let pull = alloy.conversion.graph.sources.entry(SourceKind::PulledProfiles).keys();
    let before: Vec<Yaml> = match pull.get("types") {
        Some(Yaml::List(types)) => types.clone(),
        _ => Vec::new(),
    };
    let more: Vec<Yaml> = types.into_iter().map(Yaml::word).filter(|word| !before.contains(word)).collect();
    pull.extend("types", more);
    let differs = ["interval", "clustered"].iter().any(|key| pull.has(key) && pull.get(key) != out.get(key));
    if differs {
        alloy.conversion.changed(
            part,
            "there is only one `profiles.pull`, and it uses the settings of the first component",
            "check that its interval is suitable",
        );
    } else {
        pull.add(&out);
    }
    for feed in &feeds {
        match feed.origin {
            TargetOrigin::Fixed => program(alloy, at, feed),
            TargetOrigin::Part(found) if alloy.graph.components[found].kind == "discovery.kubernetes" => {
                if !for_profiles(&mut alloy.conversion, feed.part, &feed.rules) {
                    let fix = "annotate them with `profiles.grafana.com/cpu.scrape: \"true\"`";
                    alloy.conversion.lost(
                        part,
                        feed.part.at,
                        "its pods are not selected by the standard annotation",
                        fix,
                    );
                }
            }
            TargetOrigin::Part(_) => {
                feed.part.body.pass_over();
                let what = format!("discovery with `{}` is not supported", feed.part.id);
                alloy.conversion.lost(part, feed.part.at, what, "list them below `profiles.pull.static`");
            }
        }
    }
    let _name = part.body.take("job_name");
    let irrelevant = [
        ("scrape_timeout", "is derived from the interval"),
        ("delta_profiling_duration", "is always one second less than the interval"),
        ("enable_http2", "is not needed"),
        ("follow_redirects", "is not supported for profiles"),
        ("job_name", "is determined by the profile type"),
    ];
    alloy.conversion.finish(part, &irrelevant);
    alloy.conversion.graph.sources.entry(SourceKind::PulledProfiles).section.note(part.id);
    alloy.conversion.kept(part, "profiles.pull");
}

fn types(conversion: &mut Conversion, part: SourceSection<'_>) -> Vec<&'static str> {
    let config = part.below("profiling_config");
    let mut types = Vec::new();
    for (name, ours, is_default) in TYPES {
        let block = config.and_then(|config| config.below(name));
        let wanted = block.and_then(|block| conversion.flag(block, "enabled")).unwrap_or(is_default || block.is_some());
        if let Some(block) = block {
            let _delta = block.body.take("delta");
            if block.body.take("path").is_some_and(|path| wanted && path.value != Value::Null) {
                conversion.changed(
                    part,
                    format!("`{name}` is fetched from the default path of Go's `net/http/pprof`"),
                    "set a different path with the annotation `.path`",
                );
            }
            conversion.finish(block, &[]);
        }
        if wanted {
            types.push(ours);
        }
    }
    if let Some(config) = config {
        for (name, instead) in [
            ("profile.godeltaprof_memory", "memory"),
            ("profile.godeltaprof_mutex", "mutex"),
            ("profile.godeltaprof_block", "block"),
        ] {
            if let Some(block) = config.below(name)
                && conversion.flag(block, "enabled") != Some(false)
            {
                conversion.changed(
                    part,
                    format!("`{name}` becomes `{instead}`, and the gateway computes the deltas"),
                    "",
                );
                block.body.pass_over();
                if !types.contains(&instead) {
                    types.push(instead);
                }
            }
        }
        conversion.finish(config, &[]);
    }
    types
}

fn program(alloy: &mut AlloyConversion<'_>, at: usize, feed: &Feed<'_>) {
    let part = alloy.part(at);
    let target = feed.part;
    let conversion = &mut alloy.conversion;
    for rule in &feed.rules {
        rule.body.pass_over();
        conversion.lost(
            *rule,
            rule.at,
            "relabelling rules are not applied to static profiling targets",
            "set the labels below `profiles.pull.static`",
        );
    }
    let Some(address) = conversion.text(target, "__address__") else {
        target.body.pass_over();
        return conversion.lost(
            part,
            target.at,
            "a target has no `__address__`",
            "list it below `profiles.pull.static`",
        );
    };
    let mut labels = Map::default();
    for entry in target.body.0.iter().filter(|entry| entry.name != "__address__") {
        match conversion.read(target, entry) {
            Some(text) if !entry.name.starts_with("__") => labels.put(&entry.name, Yaml::Text(text)),
            Some(_) => conversion.lost(part, entry.at, format!("`{}` is not set", entry.name), ""),
            None => {}
        }
    }
    let stem = match labels.get("service_name") {
        Some(Yaml::Text(name)) => crate::conversion::slug(name.plain().unwrap_or("programs")),
        _ => crate::conversion::slug(&alloy.graph.components[at].label),
    };
    let programs = conversion.graph.sources.entry(SourceKind::PulledProfiles).keys().at(&["static"]);
    let name = programs.free(&stem);
    let out = programs.at(&[&name]);
    out.put("targets", super::list([Yaml::Text(address)]));
    if !labels.is_empty() {
        out.put("labels", labels);
    }
}

/// Interpreted and JIT-compiled runtimes.
const INTERPRETED: [&str; 7] = ["python", "perl", "php", "hotspot", "ruby", "v8", "dotnet"];

pub(super) fn ebpf(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    for feed in &feeds {
        feed.part.body.pass_over();
        for rule in &feed.rules {
            rule.body.pass_over();
        }
    }
    let conversion = &mut alloy.conversion;
    let mut out = Map::default();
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
    if !feeds.is_empty() || !unclear.is_empty() {
        conversion.changed(
            part,
            "every process on the node is profiled, not only its targets",
            "filter queries by `service_name`, which is `ebpf/<namespace>/<container>` as before",
        );
    }
    let named: Vec<&str> = INTERPRETED
        .into_iter()
        .filter(|name| conversion.flag(part, &format!("{name}_enabled")) != Some(false))
        .collect();
    if !named.is_empty() {
        let what = format!(
            "the settings for interpreted code are not converted, and its functions may be unnamed ({})",
            named.join(", ")
        );
        conversion.lost(
            part,
            part.at,
            what,
            "see docs/reference/probe.md for the supported languages; other programs can push from their SDK to \
             /ingest on the OTLP port",
        );
    }
    if conversion.text(part, "off_cpu_threshold").is_some_and(|share| !matches!(share.plain(), Some("0"))) {
        conversion.lost(
            part,
            part.at,
            "off-CPU sampling is not enabled by the conversion",
            "see docs/reference/probe.md for how to enable it, or pull mutex and block profiles from programs \
             that serve them",
        );
    }
    let irrelevant = [
        ("targets_only", "is always false"),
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
    part.body.pass_over();
    let fix = "point SDKs at the OTLP/HTTP port (4318), and make sure that `receive.otlp.http` is set";
    alloy.conversion.changed(part, "`/ingest` is served on the OTLP/HTTP port", fix);
    if !alloy.graph.components.iter().any(|part| part.kind == "otelcol.receiver.otlp") {
        let receive = alloy.conversion.graph.sources.entry(SourceKind::Otlp).keys();
        receive.put("http", Yaml::text("0.0.0.0:4318"));
        receive.put("auth", Yaml::word("none"));
    }
    alloy.conversion.kept(part, "receive.otlp.http");
}
