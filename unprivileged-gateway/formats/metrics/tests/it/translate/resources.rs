//! Tests that resources get distinct series, and that their attributes become the same labels as in Prometheus.

use super::*;
use metrics::translate::Collision;

type Attributes<'a> = &'a [(&'a str, &'a str)];

/// Builds a resource with one point of the counter `hits`.
fn writer(attributes: Attributes<'_>, start_s: u64, at_s: u64, value: f64) -> ResourceMetrics {
    let point = m::NumberDataPoint { start_time_unix_nano: start_s * SECOND, ..at(at_s, value) };
    let metrics = vec![a("hits", "", sum(CUMULATIVE, true, vec![point]))];
    let attributes = attributes.iter().map(|(key, value)| pair(key, value)).collect();
    let resource = Some(Resource { attributes, ..Default::default() });
    ResourceMetrics {
        resource,
        scope_metrics: vec![ScopeMetrics { metrics, ..Default::default() }],
        ..Default::default()
    }
}

fn process(pid: &str, start_s: u64, at_s: u64) -> ResourceMetrics {
    writer(&[("service.name", "shop"), ("host.name", "web-1"), ("process.pid", pid)], start_s, at_s, 1.0)
}

fn rows(translator: &mut Translator, received_s: i64, resource_metrics: Vec<ResourceMetrics>) -> Vec<Row> {
    let request = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();
    translated(translator, &request, &[], received_s * 1_000)
        .expect("the request is valid")
        .0
        .timeseries
        .iter()
        .map(naive::read)
        .collect()
}

fn instances(rows: &[Row], name: &str) -> Vec<String> {
    let named = rows.iter().filter(|row| row.labels["__name__"] == name);
    named.map(|row| row.labels.get("instance").cloned().unwrap_or_default()).collect()
}

/// Sends each process in a separate request, with a restart of the gateway after each, and returns their instances.
fn one_by_one(options: &TranslateOptions, processes: &[(&str, (u64, u64))]) -> Vec<String> {
    let mut checkpoint = Translator::default().checkpoint();
    let send = |(pid, times): &(&str, (u64, u64))| {
        let mut translator = with(TranslateOptions { start_zeros: StartZeros::Off, ..options.clone() });
        translator.restore(&checkpoint).expect("the checkpoint is valid");
        let rows = rows(&mut translator, times.1 as i64, vec![process(pid, times.0, times.1)]);
        checkpoint = translator.checkpoint();
        assert_eq!(translator.collisions(), []);
        instances(&rows, "hits_total")
    };
    processes.iter().flat_map(send).collect()
}

#[test]
fn resources_of_one_request_stay_apart_whichever_attribute_names_them() {
    let table: [(Attributes<'_>, &str, &str); 7] = [
        (&[("host.name", "h"), ("process.executable.name", "x")], "process.pid", "h/process.pid="),
        (&[("host.name", "h")], "container.id", "h/container.id="),
        (&[("service.name", "s")], "deployment.environment", "deployment.environment="),
        (&[("service.instance.id", "db:5432")], "postgresql.database.name", "db:5432/postgresql.database.name="),
        (&[("k8s.pod.name", "p"), ("k8s.node.name", "n")], "process.pid", "p/process.pid="),
        (&[("k8s.namespace.name", "n")], "k8s.job.name", "k8s.job.name=?/k8s.namespace.name=n"),
        (&[("service.name", "s"), ("process.pid", "1")], "host.name", ""),
    ];
    for (shared, differing, instance) in table {
        let one = |value| writer(&[shared, &[(differing, value)]].concat(), 0, 5, 1.0);
        let named =
            |value| if instance.contains('?') { instance.replace('?', value) } else { format!("{instance}{value}") };
        for values in [["a", "b"], ["b", "a"]] {
            let rows = rows(&mut Translator::default(), 5, values.map(one).into());
            assert_eq!(instances(&rows, "hits_total"), values.map(named), "{differing}");
            assert_eq!(instances(&rows, "target_info"), values.map(named), "{differing}");
        }
    }
}

#[test]
fn a_program_that_is_alone_keeps_its_instance_through_restarts() {
    // The second run has a later start time, and the third, which has none, reports a minute later.
    let runs = [("11", (10, 60)), ("11", (10, 120)), ("12", (125, 130)), ("13", (0, 190))];
    assert_eq!(one_by_one(&TranslateOptions::default(), &runs), ["web-1"; 4]);
}

#[test]
fn a_restart_ends_the_target_info_of_the_last_run() {
    let translator = &mut Translator::default();
    rows(translator, 60, vec![process("11", 10, 60)]);
    let infos: Vec<String> = rows(translator, 70, vec![process("12", 65, 70)]).iter().map(shown).collect();
    let infos: Vec<&String> = infos.iter().filter(|line| line.starts_with("target_info")).collect();
    assert_eq!(
        infos,
        ["target_info{host_name=web-1,process_pid=11} stale", "target_info{host_name=web-1,process_pid=12} 1"]
    );
}

#[test]
fn a_second_worker_gets_an_instance_of_its_own_until_it_is_alone() {
    for start in [0, 10] {
        let mut turns = vec![("11", (start, 60)), ("12", (start, 61)), ("11", (start, 120)), ("12", (start, 121))];
        turns.extend([("12", (start, 1_000)), ("12", (start, 1_060))]);
        let second = "web-1/process.pid=12";
        assert_eq!(
            one_by_one(&TranslateOptions::default(), &turns),
            ["web-1", second, "web-1", second, second, "web-1"]
        );
    }
}

#[test]
fn replicas_agree_whichever_worker_they_see_first() {
    let options = TranslateOptions { has_replicas: true, ..TranslateOptions::default() };
    for [first, second] in [["11", "12"], ["12", "11"]] {
        let instances =
            one_by_one(&options, &[(first, (10, 60)), (second, (10, 61)), ("11", (10, 70)), ("12", (10, 71))]);
        assert_eq!(instances[2..], ["web-1/process.pid=11", "web-1/process.pid=12"]);
    }
    let options = TranslateOptions { identifying: vec!["process.pid".into()], ..TranslateOptions::default() };
    assert_eq!(one_by_one(&options, &[("11", (10, 60))]), ["web-1/process.pid=11"]);
}

#[test]
fn colliding_resources_are_reported_with_the_attribute_that_differs() {
    let tenant = |id, at_s| writer(&[("service.name", "shop"), ("host.name", "h"), ("tenant.id", id)], 0, at_s, 1.0);
    let collision = [Collision { job: "shop".into(), instance: "h".into(), attribute: "tenant.id".into() }];
    let translator = &mut Translator::default();
    rows(translator, 5, vec![tenant("a", 5), tenant("b", 5)]);
    assert_eq!(translator.collisions(), collision);

    let translator = &mut Translator::default();
    rows(translator, 5, vec![tenant("a", 5)]);
    rows(translator, 6, vec![tenant("b", 6)]);
    assert_eq!(translator.collisions(), [], "the attribute may have changed");
    rows(translator, 7, vec![tenant("a", 7)]);
    assert_eq!(translator.collisions(), collision);

    let translator =
        &mut with(TranslateOptions { identifying: vec!["tenant.id".into()], ..TranslateOptions::default() });
    let rows = rows(translator, 5, vec![tenant("a", 5), tenant("b", 5)]);
    assert_eq!(instances(&rows, "hits_total"), ["h/tenant.id=a", "h/tenant.id=b"], "`identifying` separates them");
    assert_eq!(translator.collisions(), []);
}

#[test]
fn a_resource_that_spans_rounds_keeps_its_instance() {
    let wide = |pid| {
        let point = |n: u32| m::NumberDataPoint { attributes: vec![pair("n", &format!("{n:>9000}"))], ..at(5, 1.0) };
        let mut resource = process(pid, 0, 5);
        resource.scope_metrics[0].metrics = vec![a("hits", "", sum(CUMULATIVE, true, (0..700).map(point).collect()))];
        resource
    };
    let rows = rows(&mut Translator::default(), 5, vec![wide("11"), wide("12")]);
    let expected = ["web-1/process.pid=11", "web-1/process.pid=12"];
    assert_eq!(instances(&rows, "hits_total"), expected.map(|instance| vec![instance; 700]).concat());
    assert_eq!(instances(&rows, "target_info"), expected);
}

#[test]
fn target_info_arrives_with_a_long_value_cut_and_with_too_many_attributes() {
    let long = "ä".repeat(9_000);
    let names = (0..200).map(|n| format!("a{n:03}")).collect::<Vec<_>>();
    let info = |more: Attributes<'_>| {
        let resource = writer(&[&[("service.name", "shop")], more].concat(), 0, 5, 1.0);
        rows(&mut Translator::default(), 5, vec![resource]).remove(0).labels
    };
    let value = &info(&[("process.command", &long)])["process_command"];
    assert!(long.starts_with(value) && value.len() == 2_048, "{} bytes", value.len());
    let labels = info(&names.iter().map(|name| (name.as_str(), "v")).collect::<Vec<_>>());
    assert_eq!((&*labels["__name__"], &*labels["job"], labels.len()), ("target_info", "shop", 126));
}

#[test]
fn chosen_resource_attributes_become_labels_unless_the_point_has_them() {
    let labels = |promoted: &[&str], ignored: &[&str]| {
        let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
        let translator =
            &mut with(TranslateOptions { promoted: names(promoted), ignored: names(ignored), ..Default::default() });
        let mut resource = writer(&[("service.name", "shop"), ("cloud.region", "eu"), ("zone", "a")], 0, 5, 1.0);
        let point = m::NumberDataPoint { attributes: vec![pair("zone", "own")], ..at(5, 1.0) };
        resource.scope_metrics[0].metrics = vec![a("hits", "", sum(CUMULATIVE, true, vec![point]))];
        shown(&rows(translator, 5, vec![resource])[1])
    };
    assert_eq!(labels(&[], &[]), "hits_total{zone=own} 1");
    assert_eq!(labels(&["cloud.region", "zone", "absent"], &[]), "hits_total{cloud_region=eu,zone=own} 1");
    assert_eq!(labels(&["*"], &[]), "hits_total{cloud_region=eu,service_name=shop,zone=own} 1");
    assert_eq!(labels(&["*"], &["cloud.region"]), "hits_total{service_name=shop,zone=own} 1");
}

#[test]
fn attributes_with_one_label_are_joined_and_those_without_latin_letters_stay_apart() {
    let table: [(Attributes<'_>, &str); 3] = [
        (&[("peer_name", "x"), ("peer.name", "a"), ("peer-name", "")], "peer_name=a;x"),
        (&[("code", "1"), ("code", "2")], "code=2"),
        (&[("倉庫", "east"), ("商品", "tea")], "key_5009_5eab=east,key_5546_54c1=tea"),
    ];
    for (attributes, labels) in table {
        let attributes = attributes.iter().map(|(key, value)| pair(key, value)).collect();
        let gauge = Data::Gauge(m::Gauge { data_points: vec![m::NumberDataPoint { attributes, ..at(1, 1.0) }] });
        assert_eq!(lines(&mut Translator::default(), vec![a("x", "", gauge)]), [format!("x{{{labels}}} 1")]);
    }
}
