//! Intervals of scrape jobs, and the settings for UTF-8 names.

use super::alloy;
use super::meaning::{MIMIR, check};
use super::parts::assert_in;
use convert::{Converted, Input, SourceFormat, convert};

fn prometheus(global: &str, job: &str, labels: &str) -> Converted {
    let text = format!(
        "global: {{ {global} }}\nremote_write: [ {{ url: 'http://p/w' }} ]\n\
         scrape_configs: [ {{ job_name: j, static_configs: [ {{ targets: [ a ], labels: {{ {labels} }} }} ], {job} }} \
         ]\n"
    );
    convert(SourceFormat::Prometheus, vec![Input { name: "prometheus.yml".into(), text }])
        .expect("the input should be valid YAML")
}

#[test]
fn an_interval_is_kept_or_moved_into_the_range_and_reported() {
    let table = [
        ("scrape_interval: 500ms, scrape_timeout: 400ms", "", "interval: 500ms\n      timeout: 400ms\n", ""),
        ("scrape_interval: 6h", "", "interval: 6h\n", ""),
        ("scrape_interval: 0", "", "interval: 1m\n", ""),
        ("scrape_interval: 20ms", "", "interval: 100ms\n", "every 100ms instead of every 20ms"),
        ("scrape_interval: 1w, scrape_timeout: 2d", "", "interval: 1d\n      timeout: 1d\n", "instead of every 7d"),
        ("scrape_timeout: 5s", "__scrape_interval__: 50ms", "interval: 100ms\n      timeout: 100ms\n", "every 50ms"),
    ];
    for (job, labels, yaml, loss) in table {
        let done = prometheus("metric_name_validation_scheme: legacy", job, labels);
        assert_in(&done.yaml, &[yaml]);
        assert_in(&done.losses.concat(), &[loss]);
        assert_eq!(done.losses.len(), usize::from(!loss.is_empty()), "{:?}", done.losses);
    }
}

#[test]
fn names_follow_the_job_then_the_global_settings_then_the_default_of_prometheus_3() {
    let validation = "metric_name_validation_scheme";
    let escaping = "metric_name_escaping_scheme";
    let table = [
        (String::new(), String::new(), Some("utf8")),
        (format!("{validation}: legacy"), String::new(), None),
        (format!("{escaping}: dots"), String::new(), Some("dots")),
        (format!("{escaping}: dots"), format!("{validation}: utf8"), Some("utf8")),
        (String::new(), format!("{validation}: legacy"), None),
        (String::new(), format!("{validation}: utf8, {escaping}: values"), Some("values")),
    ];
    for (global, job, names) in table {
        let done = prometheus(&global, &job, "");
        let (scrape, send) = done.yaml.split_once("\nsend:").expect("the output should have a destination");
        assert_eq!(scrape.lines().find_map(|line| line.trim().strip_prefix("names: ")), names, "{global}; {job}");
        assert_eq!(send.contains("names: utf8"), !global.contains("legacy"));
        assert_eq!(done.losses, [""; 0]);
    }
}

#[test]
fn alloy_escapes_names_by_default() {
    let job = |setting: &str| {
        alloy(&format!(
            "prometheus.scrape \"j\" {{\ntargets = [{{ __address__ = \"a:1\" }}]\n{setting}\n\
             forward_to = [prometheus.remote_write.p.receiver]\n}}\n\
             prometheus.remote_write \"p\" {{\nendpoint {{\nurl = \"http://p/w\"\n}}\n}}\n"
        ))
    };
    assert!(!job("").yaml.contains("names:"));
    assert_in(&job("metric_name_validation_scheme = \"utf8\"").yaml, &["names: utf8"]);
}

#[test]
fn the_fallback_protocol_is_kept() {
    let table = [
        ("PrometheusText0.0.4", None),
        ("OpenMetricsText1.0.0", Some("openmetrics")),
        ("PrometheusProto", Some("protobuf")),
    ];
    for (protocol, format) in table {
        let done = prometheus("", &format!("fallback_scrape_protocol: {protocol}"), "");
        assert_eq!(done.yaml.lines().find_map(|line| line.trim().strip_prefix("fallback_format: ")), format);
        assert_eq!(done.losses, [""; 0]);
    }
}

#[test]
fn rules_behind_one_of_two_jobs_also_reach_up() {
    let job = |name: &str, to: &str| {
        format!(
            "prometheus.scrape \"{name}\" {{\ntargets = [{{ __address__ = \"t:1\" }}]\n\
            forward_to = [{to}.receiver]\n}}\n"
        )
    };
    let with = |rule: &str| {
        let rules =
            format!("prometheus.relabel \"r\" {{\n{rule}\nforward_to = [prometheus.remote_write.m.receiver]\n}}\n");
        [job("a", "prometheus.relabel.r"), job("b", "prometheus.remote_write.m"), rules, MIMIR.to_owned()].concat()
    };

    let renames = "rule {\ntarget_label = \"job\"\nreplacement = \"shop\"\n}";
    check(&with(renames), &[r"signal: metrics where: job: prometheus\\.scrape\\.a relabel: - target_label: job"], &[]);
    let spares = "rule {\nsource_labels = [\"__name__\"]\nregex = \"go_.*\"\naction = \"drop\"\n}";
    check(&with(spares), &["metric_relabel:"], &[]);
    assert!(!check(&with(""), &[], &[]).contains("relabel"));
}

#[test]
fn jobs_whose_names_are_unknown_keep_their_own_tenants() {
    let job = |name: &str| {
        format!(
            "prometheus.scrape \"{name}\" {{\ntargets = [{{ __address__ = \"t:1\" }}]\nhonor_labels = true\n\
             forward_to = [prometheus.remote_write.{name}.receiver]\n}}\n\
             prometheus.remote_write \"{name}\" {{\nendpoint {{ url = \"http://m/{name}\" }}\n}}\n"
        )
    };
    let result = check(&(job("a") + &job("b")), &["replacement: prometheus.scrape.a"], &[]);
    assert_eq!([result.matches("where: ").count(), result.matches("action: labeldrop").count()], [2, 2], "{result}");
}
