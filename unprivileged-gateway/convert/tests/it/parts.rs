//! Checks the conversion of single components, and the report for those that cannot be converted.

use super::alloy;
use super::meaning::check;

/// Converts a scrape job with these settings that sends to one Prometheus.
fn scraped(settings: &str, more: &str) -> convert::Converted {
    alloy(&format!(
        "prometheus.scrape \"j\" {{\nforward_to = [prometheus.remote_write.p.receiver]\n{settings}\n}}\n{more}\n\
         prometheus.remote_write \"p\" {{\nendpoint {{\nurl = \"http://p/api/v1/write\"\n}}\n}}\n"
    ))
}

pub(crate) fn assert_in(text: &str, all: &[&str]) {
    for part in all {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

#[test]
fn listed_targets_keep_their_labels_and_settings_by_group() {
    let targets = "targets = concat([\n{ __address__ = \"a:1\", env = \"x\" },\n\
        { \"__address__\" = sys.env(\"B\") + \":2\", env = \"x\" },\n\
        ], [{ __address__ = \"c:3\", __metrics_path__ = \"/m\" }])\n\
        scrape_timeout = \"5s\"\nsample_limit = 100\nhonor_labels = true\nbearer_token_file = \"/t\"\n\
        body_size_limit = \"1MB\"\n";
    let done = scraped(targets, "");
    let wanted = [
        "targets:\n        - a:1\n        - ${B}:2\n",
        "targets: [ c:3 ]",
        "path: /m",
        "interval: 1m",
        "timeout: 5s",
        "samples: 100",
        "honor_labels: true",
        "bearer_file: /t",
        "body: 1MB",
        "job: prometheus.scrape.j",
        "clustered: false",
    ];
    assert_in(&done.yaml, &wanted);
    assert_eq!(done.losses, [""; 0]);
}

#[test]
fn file_dns_host_and_self_targets_are_converted() {
    let more = "discovery.file \"f\" {\nfiles = [\"/t/*.yaml\"]\n}\ndiscovery.dns \"d\" {\nnames = [\"x.y\"]\n\
        type = \"A\"\nport = 80\n}\n\
        prometheus.exporter.unix \"u\" { }\nprometheus.exporter.self \"s\" { }\n";
    let targets = "targets = array.concat(discovery.file.f.targets, discovery.dns.d.targets, \
        prometheus.exporter.unix.u.targets, prometheus.exporter.self.s.targets)";
    let done = scraped(targets, more);
    assert_in(
        &done.yaml,
        &[
            "paths: [ \"/t/*.yaml\" ]",
            "targets: [ dns4+x.y:80 ]",
            "  host:\n    interval: 1m",
            "  self:\n    interval: 1m",
        ],
    );
    assert_eq!(done.losses, [""; 0]);
}

#[test]
fn rules_move_to_the_job_or_destination_with_the_same_effect() {
    let rule = |id: &str, to: &str| {
        format!(
            "prometheus.relabel \"{id}\" {{\nforward_to = [{to}]\nrule {{\nsource_labels = [\"__name__\"]\n\
             regex = \"{id}_.*\"\naction = \"drop\"\n}}\n}}\n"
        )
    };
    let scrape = |id: &str, to: &str| {
        format!("prometheus.scrape \"{id}\" {{\ntargets = [{{ __address__ = \"{id}:1\" }}]\nforward_to = [{to}]\n}}\n")
    };
    let end = "prometheus.remote_write \"p\" {\nendpoint {\nurl = \"http://p/w\"\nwrite_relabel_config {\n\
        regex = \"own\"\naction = \"labeldrop\"\n}\n}\n}\n";
    let text = [
        scrape("a", "prometheus.relabel.one.receiver"),
        rule("one", "prometheus.relabel.all.receiver"),
        scrape("b", "prometheus.relabel.all.receiver"),
        rule("all", "prometheus.remote_write.p.receiver"),
        end.to_owned(),
    ]
    .concat();
    let done = alloy(&text);
    assert_eq!(done.losses, [""; 0]);
    let (jobs, send) = done.yaml.split_once("send:").expect("the output should have a destination");
    assert_in(
        jobs,
        &["metric_relabel:\n        - source_labels: [ __name__ ]\n          regex: \"one_.*\"\n          action: \
             drop\n"],
    );
    assert!(!jobs.contains("all_") && !send.contains("one_"), "{}", done.yaml);
    assert!(
        send.find("all_") < send.find("own") && send.contains("all_"),
        "the rules of `prometheus.relabel` should come before the destination's own:\n{send}"
    );
    // The rules apply to two of three jobs, so they fit neither a job nor the destination. `job` identifies their
    // series.
    let part = alloy(&(text.clone() + &scrape("c", "prometheus.remote_write.p.receiver")));
    assert_eq!(part.losses, [""; 0]);
    assert_in(
        &part.yaml,
        &["where:\n      job: \"prometheus\\\\.scrape\\\\.a|prometheus\\\\.scrape\\\\.b\"\n    relabel:\n", "all_.*"],
    );
    let with_honor_labels =
        scrape("c", "prometheus.remote_write.p.receiver").replace("targets", "honor_labels = true\ntargets");
    let part = alloy(
        &(text.replace("targets = [{ __address__ = \"b", "honor_labels = true\ntargets = [{ __address__ = \"b")
            + &with_honor_labels),
    );
    assert!(
        part.losses.iter().any(|loss| loss.contains("prometheus.relabel.all: it applies to only some")),
        "{:?}",
        part.losses
    );
}

/// Lines of pods pass `STAGES`, and OTLP reaches the same Loki on a separate path.
const BESIDE_OTLP: &str = r#"
discovery.kubernetes "k" {
    role = "pod"
}
loki.source.kubernetes "s" {
    targets    = discovery.kubernetes.k.targets
    forward_to = [loki.process.p.receiver]
}
loki.process "p" {
    forward_to = [loki.write.w.receiver]
    STAGES
}
otelcol.receiver.otlp "in" {
    grpc { }
    output {
        logs = [otelcol.exporter.loki.e.input]
    }
}
otelcol.exporter.loki "e" {
    forward_to = [TO]
}
loki.write "w" {
    endpoint {
        url = "http://l/loki/api/v1/push"
    }
}
"#;

fn beside_otlp(stages: &str, to: &str) -> convert::Converted {
    alloy(&BESIDE_OTLP.replace("STAGES", stages).replace("TO", to))
}

#[test]
fn stages_of_one_branch_do_not_affect_other_branches() {
    let drop = "stage.drop {\nexpression = \"noise\"\n}";
    let done = beside_otlp(drop, "loki.write.w.receiver");
    assert_in(&done.yaml, &["where:\n      stream: \"stdout|stderr\"\n    drop:\n      line: noise\n"]);
    let both = beside_otlp(drop, "loki.process.p.receiver");
    assert_in(&both.yaml, &["- name: p\n    signal: logs\n    drop:"]);
    assert_in(&both.yaml, &["line: alloy_json\n  # loki.process.p\n"]);
    let otlp = "otelcol.processor.attributes \"a\" {\naction {\nkey = \"env\"\nvalue = \"prod\"\naction = \"upsert\"\n\
        }\noutput {\nlogs = [otelcol.exporter.loki.e.input]\n}\n}\n";
    let text =
        BESIDE_OTLP.replace("logs = [otelcol.exporter.loki.e.input]", "logs = [otelcol.processor.attributes.a.input]");
    let done = alloy(&format!("{}{otlp}", text.replace("STAGES", "").replace("TO", "loki.write.w.receiver")));
    assert_in(&done.yaml, &["where:\n      source: otlp\n    transform: [ \"set(log.attributes["]);
    let labels = beside_otlp("stage.label_drop {\nvalues = [\"pod\"]\n}", "loki.write.w.receiver");
    assert_in(
        &labels.yaml,
        &[
            "stream: \"stdout|stderr\"\n      source: \".*\"\n    relabel:\n",
            "      - action: labeldrop\n        regex: pod\n",
        ],
    );
}

#[test]
fn unconnected_components_are_skipped_and_unknown_ones_are_lost() {
    let done = scraped(
        "targets = some.new_function(1)",
        "loki.write \"used\" {\nendpoint {\nurl = \"http://x/\"\n}\n}\nloki.write \"alone\" {\nendpoint {\n\
         url = \"http://x/\"\n}\n}\ndiscovery.kubernetes \"k\" {\nrole = \"pod\"\n}\nloki.source.gelf \"s\" {\n\
         forward_to = [loki.write.used.receiver]\n}\n",
    );
    assert!(!done.yaml.contains("alone"), "{}", done.yaml);
    assert_in(
        &done.report,
        &[
            "`loki.write.alone` | config.alloy:10 | not connected",
            "`discovery.kubernetes.k` | config.alloy:15 | not connected",
        ],
    );
    assert_eq!(done.losses.len(), 2, "{:#?}", done.losses);
    assert_in(&done.losses[0], &["config.alloy:3", "the function `some.new_function`"]);
    assert_in(&done.losses[1], &["`loki.source.gelf` is not built in"]);
}

#[test]
fn credentials_move_to_files_and_variables_stay() {
    let done = alloy(
        "local.file \"key\" {\nfilename = \"/run/key\"\nis_secret = true\n}\n\
         otelcol.auth.basic \"b\" {\nusername = \"u\"\npassword = local.file.key.content\n}\n\
         otelcol.receiver.otlp \"in\" {\nhttp { }\noutput {\nlogs = [otelcol.exporter.otlphttp.out.input]\n}\n}\n\
         otelcol.exporter.otlphttp \"out\" {\nclient {\nendpoint = \"https://o/otlp\"\n\
         auth = otelcol.auth.basic.b.handler\ntls {\nca_file = \"/ca\"\n}\nheaders = {\n\"X-Scope-OrgID\" = \"t\",\n\
         x = sys.env(\"X\"),\n}\n}\n}\n",
    );
    assert_in(
        &done.yaml,
        &["password_file: /run/key", "ca_file: /ca", "x: ${X}", "protocol: http", "signals: [ logs ]"],
    );
    assert_eq!(done.losses, [""; 0]);
}

#[test]
fn external_labels_reach_the_streams_that_had_no_such_label() {
    let text = "loki.source.file \"f\" {\n\
        targets = [{ __path__ = \"/a\" }, { __path__ = \"/b\", job = \"own\" }]\n\
        forward_to = [loki.write.w.receiver]\n}\n\
        loki.write \"w\" {\nendpoint {\nurl = \"http://l/loki/api/v1/push\"\n}\n\
        external_labels = { job = \"x\", instance = \"i\" }\n}\n";
    check(text, &["f: labels: job: x own: labels: job: own", "external_labels: job: x instance: i"], &[]);
    let journal = "clients: [ { url: 'http://l', external_labels: { job: x, unit: y } } ]\n\
        scrape_configs: [ journal: {} ]\n";
    check(journal, &["journal: labels: job: x"], &["on logs of `logs.journal`, the built-in label `unit` overrides"]);
}

#[test]
fn exporter_fed_only_by_unsupported_connectors_is_not_a_destination() {
    let done = alloy(
        "otelcol.receiver.otlp \"in\" {\ngrpc { }\noutput {\ntraces = [otelcol.connector.count.m.input]\n}\n}\n\
         otelcol.connector.count \"m\" {\noutput {\nmetrics = [otelcol.exporter.otlp.out.input]\n}\n}\n\
         otelcol.exporter.otlp \"out\" {\nclient {\nendpoint = \"http://o:4317\"\n}\n}\n",
    );
    assert!(!done.yaml.contains("send:"), "{}", done.yaml);
    assert!(
        done.losses.iter().any(|loss| loss.contains("otelcol.exporter.otlp.out: it only received")),
        "{:?}",
        done.losses
    );
    assert!(done.losses.iter().any(|loss| loss.contains("a collector behind the gateway")), "{:?}", done.losses);
}

#[test]
fn a_step_without_input_creates_no_destination() {
    let done = alloy(
        "otelcol.exporter.loki \"dry\" {\nforward_to = [loki.write.dry.receiver]\n}\n\
         loki.write \"dry\" {\nendpoint {\nurl = \"http://l/loki/api/v1/push\"\n}\n}\n",
    );
    assert!(!done.yaml.contains("send:"), "{}", done.yaml);
    assert_in(
        &done.report,
        &[
            "`otelcol.exporter.loki.dry` | config.alloy:1 | not connected",
            "`loki.write.dry` | config.alloy:4 | not connected",
        ],
    );
}

#[test]
fn promtail_stages_convert_like_those_of_alloy() {
    let text = "scrape_configs:\n  - job_name: pods\n    kubernetes_sd_configs: [ { role: pod } ]\n    \
        pipeline_stages:\n\
        \x20     - labeldrop: [ pod, nothing ]\n      - labelallow: [ namespace, app, stream ]\n      - sampling: { \
        rate: 0.1 }\n      - sampling: { rate: 0.5 }\n\
        \x20     - match: { selector: '{app=~\"a|b\"}', stages: [ { static_labels: { team: x } } ] }\n\
        \x20     - match: { selector: '{app=\"c\"} != \"d\"', action: drop }\n      - drop: { longer_than: 8kb }\n";
    let input = convert::Input { name: "promtail.yml".to_owned(), text: text.to_owned() };
    let done = convert::convert(convert::SourceFormat::Promtail, vec![input])
        .unwrap_or_else(|unreadable| panic!("{unreadable}"));
    let stages = [
        "    relabel:\n      - action: labeldrop\n        regex: pod\n",
        "    relabel:\n      - action: labelkeep\n        regex: \"namespace|app|stream\"\n",
        "    sample: 10%\n",
        "    where:\n      app: \"a|b\"\n    set:\n      team: x\n",
        "    drop:\n      app: c\n      line:\n        not: d\n",
    ];
    assert_in(&done.yaml, &stages);
    assert!(!done.yaml.contains("stream: \"stdout"), "{}", done.yaml);
    assert_in(&done.report, &["two of them together keep the smaller percentage"]);
    assert_in(&done.losses.join("\n"), &["it has no client", "nothing was collected"]);
    assert_eq!(done.losses.len(), 2, "{:#?}", done.losses);
    assert_in(&done.losses.join("\n"), &["it has no client"]);
}

#[test]
fn processors_are_reported_for_the_signals_that_they_change() {
    let way = |processor: &str| {
        alloy(
            &format!(
                "otelcol.receiver.otlp \"in\" {{\ngrpc {{ }}\noutput {{\ntraces = [otelcol.processor.X.input]\n\
             logs = [otelcol.processor.X.input]\n}}\n}}\n{processor}\n\
             loki.source.journal \"j\" {{\nforward_to = [loki.write.w.receiver]\n}}\nloki.write \"w\" {{\n\
             endpoint {{\nurl = \"http://l/loki/api/v1/push\"\n}}\n}}\n\
             otelcol.exporter.otlp \"out\" {{\nclient {{\nendpoint = \"http://o:4317\"\n}}\n}}\n"
            )
            .replace(
                "processor.X",
                if processor.contains("filter") { "processor.filter.x" } else { "processor.transform.x" },
            ),
        )
    };
    let output = "output {\ntraces = [otelcol.exporter.otlp.out.input]\nlogs = [otelcol.exporter.otlp.out.input]\n}\n}";
    let traces =
        way(&format!("otelcol.processor.filter \"x\" {{\ntraces {{\nspan = [\"name == \\\"a\\\"\"]\n}}\n{output}"));
    assert!(!traces.losses.iter().any(|loss| loss.contains("filter")), "{:#?}", traces.losses);
    assert_in(&traces.yaml, &["    signal: traces\n    context: span\n    drop: [ \"name == "]);
    let later = way(&format!("otelcol.processor.filter \"x\" {{\ntrace_conditions = [\"true\"]\n{output}"));
    assert_in(&later.yaml, &["    signal: traces\n    drop: [ \"true\" ]"]);
    let later = way(&format!(
        "otelcol.processor.transform \"x\" {{\nstatements {{\ntrace = [\"delete_key(span.attributes, \\\"a\\\")\"]\n\
         }}\n{output}"
    ));
    assert_in(&later.yaml, &["    signal: traces\n    transform: [ \"delete_key(span.attributes, "]);
}
