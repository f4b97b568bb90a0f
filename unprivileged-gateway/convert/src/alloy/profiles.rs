//! Profiles: fetched from programs, sampled by the probe, pushed by SDKs.

use super::Move;
use super::targets::{Feed, Origin};
use crate::conversion::{Desk, Part};
use crate::pods::{Purpose, pick};
use crate::value::Value;
use crate::yaml_output::{Map, Yaml};

/// Alloy's blocks, our words, and whether Alloy fetches it unless told otherwise.
const TYPES: [(&str, &str, bool); 6] = [
    ("profile.process_cpu", "cpu", true),
    ("profile.memory", "memory", true),
    ("profile.mutex", "mutex", true),
    ("profile.block", "block", true),
    ("profile.goroutine", "goroutine", true),
    ("profile.fgprof", "fgprof", false),
];

pub(super) fn pull(moving: &mut Move<'_>, at: usize) {
    let part = moving.part(at);
    let (feeds, unclear) = moving.tracker.feeds(part, "targets");
    for (place, why) in unclear {
        moving.desk.lost(part, place, format!("its targets come from {why}"), "list them below `profiles.pull.static`");
    }
    let mut out = Map::default();
    moving.desk.put_duration(part, "scrape_interval", &mut out, "interval");
    let types = types(&mut moving.desk, part);
    let clustered = moving.note_clustering(part);
    out.put("clustered", Yaml::word(clustered));
    let pull = moving.desk.out.at(&["profiles", "pull"]);
    let before: Vec<Yaml> = match pull.get("types") {
        Some(Yaml::List(types)) => types.clone(),
        _ => Vec::new(),
    };
    let more: Vec<Yaml> = types.into_iter().map(Yaml::word).filter(|word| !before.contains(word)).collect();
    pull.extend("types", more);
    let differs = ["interval", "clustered"].iter().any(|key| pull.has(key) && pull.get(key) != out.get(key));
    if differs {
        moving.desk.changed(
            part,
            "`profiles.pull` exists once, with the settings of the first part",
            "look whether its interval fits",
        );
    } else {
        pull.add(&out);
    }
    for feed in &feeds {
        match feed.origin {
            Origin::Fixed => program(moving, at, feed),
            Origin::Part(found) if moving.graph.parts[found].kind == "discovery.kubernetes" => {
                if !pick(&mut moving.desk, feed.part, &feed.rules, Purpose::Profiles).annotated {
                    let cure = "annotate them with `profiles.grafana.com/cpu.scrape: \"true\"`";
                    moving.desk.lost(part, feed.part.at, "its pods are not those with the usual annotation", cure);
                }
            }
            Origin::Part(_) => {
                feed.part.body.tick_all();
                let what = format!("targets of `{}` are not found here", feed.part.id);
                moving.desk.lost(part, feed.part.at, what, "list them below `profiles.pull.static`");
            }
        }
    }
    let _name = part.body.take("job_name");
    let moot = [
        ("scrape_timeout", "follows from the interval"),
        ("delta_profiling_duration", "is a second less than the interval"),
        ("enable_http2", "is not needed"),
        ("follow_redirects", "is not done"),
        ("job_name", "is the type's own"),
    ];
    moving.desk.finish(part, &moot);
    moving.desk.out.at(&["profiles"]).note("pull", part.id);
    moving.desk.kept(part, "profiles.pull");
}

fn types(desk: &mut Desk, part: Part<'_>) -> Vec<&'static str> {
    let config = part.below("profiling_config");
    let mut types = Vec::new();
    for (name, ours, usual) in TYPES {
        let block = config.and_then(|config| config.below(name));
        let wanted = block.and_then(|block| desk.flag(block, "enabled")).unwrap_or(usual || block.is_some());
        if let Some(block) = block {
            let _delta = block.body.take("delta");
            if block.body.take("path").is_some_and(|path| wanted && path.value != Value::Null) {
                desk.changed(
                    part,
                    format!("`{name}` is fetched from the path of Go's `net/http/pprof`"),
                    "where it is another, say so by the annotation `.path`",
                );
            }
            desk.finish(block, &[]);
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
                && desk.flag(block, "enabled") != Some(false)
            {
                desk.changed(part, format!("`{name}` becomes `{instead}`: the difference is made here"), "");
                block.body.tick_all();
                if !types.contains(&instead) {
                    types.push(instead);
                }
            }
        }
        desk.finish(config, &[]);
    }
    types
}

fn program(moving: &mut Move<'_>, at: usize, feed: &Feed<'_>) {
    let (part, target) = (moving.part(at), feed.part);
    let desk = &mut moving.desk;
    for rule in &feed.rules {
        rule.body.tick_all();
        desk.lost(
            *rule,
            rule.at,
            "labels of listed programs are not changed by rules",
            "write the labels below `profiles.pull.static`",
        );
    }
    let Some(address) = desk.text(target, "__address__") else {
        target.body.tick_all();
        return desk.lost(part, target.at, "a target has no `__address__`", "name it below `profiles.pull.static`");
    };
    let mut labels = Map::default();
    for entry in target.body.0.iter().filter(|entry| entry.name != "__address__") {
        match desk.read(target, entry) {
            Some(text) if !entry.name.starts_with("__") => labels.put(&entry.name, Yaml::Text(text)),
            Some(_) => desk.lost(part, entry.at, format!("`{}` is not set", entry.name), ""),
            None => {}
        }
    }
    let stem = match labels.get("service_name") {
        Some(Yaml::Text(name)) => crate::conversion::slug(name.plain().unwrap_or("programs")),
        _ => crate::conversion::slug(&moving.graph.parts[at].label),
    };
    let programs = desk.out.at(&["profiles", "pull", "static"]);
    let name = programs.free(&stem);
    let out = programs.at(&[&name]);
    out.put("targets", super::list([Yaml::Text(address)]));
    if !labels.is_empty() {
        out.put("labels", labels);
    }
}

/// What runs as bytecode or is compiled while it runs.
const INTERPRETED: [&str; 7] = ["python", "perl", "php", "hotspot", "ruby", "v8", "dotnet"];

pub(super) fn ebpf(moving: &mut Move<'_>, at: usize) {
    let part = moving.part(at);
    let (feeds, unclear) = moving.tracker.feeds(part, "targets");
    for feed in &feeds {
        feed.part.body.tick_all();
        feed.rules.iter().for_each(|rule| rule.body.tick_all());
    }
    let desk = &mut moving.desk;
    let mut out = Map::default();
    desk.put_duration(part, "collect_interval", &mut out, "window");
    if out.has("window") && out.get("window") != Some(&Yaml::Word("15s".into())) {
        desk.changed(
            part,
            "windows are cut by the probe",
            "start the probe with `--window` and the same number of seconds",
        );
    }
    let rate = desk
        .text(part, "sample_rate")
        .and_then(|rate| rate.plain().map(str::to_owned))
        .unwrap_or_else(|| "19".to_owned());
    if rate != "97" {
        desk.changed(
            part,
            format!("stacks are sampled 97 times a second instead of {rate}"),
            format!("start the probe with `--hz {rate}` for as many as before"),
        );
    }
    if !feeds.is_empty() || !unclear.is_empty() {
        desk.changed(
            part,
            "every process of the node is profiled, not only those of its targets",
            "query by `service_name`: `ebpf/<namespace>/<container>` as before",
        );
    }
    let named: Vec<&str> =
        INTERPRETED.into_iter().filter(|name| desk.flag(part, &format!("{name}_enabled")) != Some(false)).collect();
    if !named.is_empty() {
        let what = format!("functions of interpreted code have no names of their own ({})", named.join(", "));
        desk.lost(
            part,
            part.at,
            what,
            "profile such programs by their own SDK, which can push to the OTLP port at /ingest",
        );
    }
    if desk.text(part, "off_cpu_threshold").is_some_and(|share| !matches!(share.plain(), Some("0"))) {
        desk.lost(
            part,
            part.at,
            "time off the processor is not sampled",
            "pull mutex and block profiles of programs that offer them",
        );
    }
    let moot = [
        ("targets_only", "is as if it were false"),
        ("demangle", "is done"),
        ("go_enabled", "is done"),
        ("symb_cache_path", "needs no setting"),
        ("symb_cache_size", "needs no setting"),
        ("pid_cache_size", "needs no setting"),
        ("build_id_cache_size", "needs no setting"),
        ("same_file_cache_size", "needs no setting"),
        ("container_id_cache_size", "needs no setting"),
        ("cache_rounds", "needs no setting"),
        ("collect_user_profile", "is always so"),
        ("collect_kernel_profile", "is always so"),
        ("lazy_mode", "needs no setting"),
        ("verbose_mode", "needs no setting"),
        ("debug_info", "needs no setting: names are found on the node"),
    ];
    desk.finish(part, &moot);
    let profiles = desk.out.at(&["profiles"]);
    profiles.put("cpu", out);
    profiles.note("cpu", part.id);
    desk.kept(part, "profiles.cpu");
}

pub(super) fn pushed(moving: &mut Move<'_>, at: usize) {
    let part = moving.part(at);
    part.body.tick_all();
    let cure = "let SDKs push to the port of OTLP over HTTP (4318), and see that `receive.otlp.http` is open";
    moving.desk.changed(part, "`/ingest` is served on the port of OTLP over HTTP", cure);
    if !moving.graph.parts.iter().any(|part| part.kind == "otelcol.receiver.otlp") {
        let receive = moving.desk.out.at(&["receive", "otlp"]);
        receive.put("http", Yaml::text("0.0.0.0:4318"));
        receive.put("auth", Yaml::word("none"));
    }
    moving.desk.kept(part, "receive.otlp.http");
}
