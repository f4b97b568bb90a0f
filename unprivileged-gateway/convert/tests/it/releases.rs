//! Checks that converted values deploy what the old releases deployed, and no more.

use super::meaning::{LOKI, MIMIR, check};
use super::parts::assert_in;
use convert::{Input, SourceFormat, convert};

const OTLP: &str = "otelcol.receiver.otlp \"in\" {\ngrpc { endpoint = \"0.0.0.0:4317\" }\n\
    output { traces = [otelcol.exporter.otlp.o.input] }\n}\n\
    otelcol.exporter.otlp \"o\" {\nclient { endpoint = \"t:4317\" }\n}\n";

/// Returns values of Alloy's chart with this configuration, these keys below `alloy`, and these other keys.
fn values(config: &str, alloy: &str, rest: &str) -> String {
    format!("alloy: {{ configMap: {{ content: {config:?} }}, {alloy} }}\n{rest}\n")
}

fn scrape(more: &str) -> String {
    format!(
        "prometheus.scrape \"s\" {{\ntargets = [{{ __address__ = \"t:1\" }}]\n{more}\n\
         forward_to = [prometheus.remote_write.m.receiver]\n}}\n{MIMIR}"
    )
}

#[test]
fn two_releases_become_one_without_mounts_of_the_node() {
    let inputs = ["alloy-gateway.values.yaml", "alloy-collector.values.yaml"].map(|name| {
        let path = super::tests_dir().join("../../../helm/tests/cluster").join(name);
        Input { name: name.to_owned(), text: std::fs::read_to_string(path).expect("failed to read the values") }
    });
    let done = convert(SourceFormat::Alloy, inputs.into()).unwrap_or_else(|unreadable| panic!("{unreadable}"));

    assert_eq!(done.losses, [""; 0]);
    assert_in(
        &done.yaml,
        &["\ngateway:\n", "\ncollector:\n", "perfEventParanoid: 2", "formerService:\n    name: alloy\n"],
    );
    assert_in(&done.yaml, &["ingress:\n    enabled: true\n    host: alloy.example.org"]);
    for unwanted in ["enabled: false", "hostPath", "extraVolumeMounts"] {
        assert!(!done.yaml.contains(unwanted), "{unwanted}: {}", done.yaml);
    }
    assert_in(&done.report, &["nothing reads them", "`/run/containerd`"]);
}

#[test]
fn a_path_of_the_node_is_mounted_for_its_reader_only() {
    let files = "loki.source.file \"f\" {\ntargets = [{ __path__ = \"/data/a.log\" }]\n\
        forward_to = [loki.write.l.receiver]\n}\n";
    let mounts = "mounts: { extra: [ { name: a, mountPath: /data }, { name: b, mountPath: /dat } ] }";
    let volumes = "controller: { volumes: { extra: [ { name: a, hostPath: { path: /x } }, \
        { name: b, hostPath: { path: /y } } ] } }";
    let wanted = ["paths: [ /data/a.log ] extraVolumeMounts: - name: a mountPath: /data readOnly: true", "path: /x"];

    let result = check(&values(&format!("{files}{LOKI}"), mounts, volumes), &wanted, &[]);
    assert_eq!((result.matches("mountPath").count(), result.contains("/y")), (1, false), "{result}");
}

#[test]
fn every_target_is_still_scraped_once() {
    let clustered = values(&scrape("clustering { enabled = true }"), "clustering: { enabled: true }", "");
    check(&clustered, &["gateway: ", "collector: enabled: false"], &[]);
    check(
        &values(&scrape(""), "", "controller: { type: deployment }"),
        &["replicas: 1 autoscaling: enabled: false"],
        &[],
    );
}

#[test]
fn a_daemon_set_that_receives_keeps_its_address() {
    let old = values(OTLP, "", "fullnameOverride: otel\nserviceAccount: { create: true, name: otel }");
    let result = check(&old, &["formerService: name: otel service: internalTrafficPolicy: Cluster"], &[]);
    assert_eq!(result.matches("name: otel").count(), 1, "the old release owns the service account: {result}");
}

#[test]
fn two_releases_of_one_kind_are_a_loss() {
    let inputs = ["a", "b"].map(|name| Input { name: name.to_owned(), text: values(OTLP, "", "") });
    let done = convert(SourceFormat::Alloy, inputs.into()).unwrap_or_else(|unreadable| panic!("{unreadable}"));
    assert_in(&done.losses.join("\n"), &["an earlier file already configures the collector"]);
}

#[test]
fn a_file_of_the_node_is_mounted_or_reported() {
    let files = "loki.source.file \"f\" {\ntargets = [{ __path__ = \"/var/log/syslog\" }]\ntail_from_end = true\n\
        forward_to = [loki.write.l.receiver]\n}\n";
    let old = |alloy: &str| values(&format!("{files}{LOKI}"), alloy, "");

    let wanted = ["paths: [ /var/log/syslog ] start_at: end", "mountPath: /var/log readOnly: true"];
    check(&old("mounts: { varlog: true }"), &wanted, &[]);
    assert_in(&super::alloy(&old("")).report, &["no volume of the old pod contains `/var/log/syslog`"]);
}

fn pods_through_api(selectors: &str, rule: &str) -> String {
    let config = format!(
        "discovery.kubernetes \"p\" {{\nrole = \"pod\"\n{selectors}\n}}\n\
         discovery.relabel \"r\" {{\ntargets = discovery.kubernetes.p.targets\n{rule}\n}}\n\
         loki.source.kubernetes \"k\" {{\ntargets = discovery.relabel.r.output\n\
         forward_to = [loki.write.l.receiver]\n}}\n{LOKI}"
    );
    values(&config, "", "controller: { nodeSelector: { pool: tools } }")
}

#[test]
fn logs_that_were_read_through_the_api_are_read_on_every_node() {
    let result = check(&pods_through_api("", ""), &[], &[]);
    assert!(!result.contains("tolerations") && !result.contains("pool"), "{result}");

    let own_node = "selectors {\nrole = \"pod\"\n\
        field = \"spec.nodeName=\" + coalesce(sys.env(\"HOSTNAME\"), constants.hostname)\n}";
    check(&pods_through_api(own_node, ""), &["tolerations: []", "pool: tools"], &[]);
}

#[test]
fn rules_whose_result_differs_are_reported() {
    let rule = "rule {\nsource_labels = [\"__meta_kubernetes_pod_phase\"]\naction = \"keep\"\n}";
    assert_in(&super::alloy(&pods_through_api("", rule)).report, &["always appears as running"]);
}

const PORT: &str = "extraPorts: [ { name: old, port: 55680, targetPort: 4317 } ]";
const DEPLOYMENT: &str = "controller: { type: deployment }";

#[test]
fn the_same_ports_are_open() {
    check(&values(OTLP, PORT, DEPLOYMENT), &["ports: - name: old port: 55680 targetPort: 4317", "http: null"], &[]);
    check(
        &values(OTLP, &PORT.replace(" }", ", hostPort: 1 }"), ""),
        &[],
        &["the ports on the node change from 1 to 4317"],
    );
}

#[test]
fn a_load_balancer_is_kept_and_an_open_one_is_reported() {
    let internal = "annotations: { service.beta.kubernetes.io/azure-load-balancer-internal: 'true' }";
    for controller in ["", DEPLOYMENT] {
        let old = |more: &str| values(OTLP, PORT, &format!("{controller}\nservice: {{ type: LoadBalancer, {more} }}"));
        check(&old(internal), &["-internal: true spec: type: LoadBalancer"], &[]);
        check(&old(""), &["spec: type: LoadBalancer"], &["any client outside the cluster"]);
        assert!(!check(&old("").replace(PORT, ""), &[], &[]).contains("LoadBalancer"));
    }
}

#[test]
fn the_defaults_of_the_old_chart_are_written_out() {
    let scaled =
        |kind: &str| values(OTLP, "", &format!("controller: {{ type: {kind}, autoscaling: {{ enabled: true }} }}"));
    check(&scaled("deployment"), &["min: 2 max: 5 cpu: 0 memory: 80"], &[]);
    assert!(!check(&scaled("daemonset"), &[], &[]).contains("autoscaling"));

    let collector = "autoscaling: { enabled: true }\nalternateConfig: { \
        receivers: { otlp: { protocols: { grpc: {} } } }, \
        exporters: { prometheus: { endpoint: '${env:MY_POD_IP}:8889' } }, \
        service: { pipelines: { metrics: { receivers: [otlp], exporters: [prometheus] } } } }";
    check(collector, &["min: 1 max: 10 cpu: 80 memory: 0", "listen: 0.0.0.0:8889", "name: otlp port: 4317"], &[]);
}

#[test]
fn plain_manifests_become_values() {
    let config =
        format!("{{ apiVersion: v1, kind: ConfigMap, metadata: {{ name: c }}, data: {{ a.alloy: {OTLP:?} }} }}");
    let objects = "
---
apiVersion: apps/v1
kind: Deployment
spec:
  replicas: 3
  template:
    metadata: { labels: { app: a } }
    spec:
      nodeSelector: { pool: tools }
      volumes: [ { name: v, configMap: { name: c } } ]
      containers:
        - args: [ run, /etc/a.alloy, --storage.path=/tmp ]
          ports: [ { name: grpc, containerPort: 4317 } ]
          volumeMounts: [ { name: v, mountPath: /etc } ]
---
apiVersion: v1
kind: Service
metadata: { name: otel }
spec: { selector: { app: a }, ports: [ { name: in, port: 80, targetPort: grpc } ] }
";
    let old = format!("{config}{objects}");

    let wanted = ["replicas: 3", "name: otel spec: ports: - name: in port: 80 targetPort: 4317", "pool: tools"];
    assert!(!check(&old, &wanted, &[]).contains("extraVolumes"));
    check(&old.replace("storage.path", "config.format"), &[], &["flags are not converted"]);
    check(&old.replace("nodeSelector", "hostAliases"), &[], &["`hostAliases` is not converted"]);
    assert!(!check(&config, &["receive:"], &[]).contains("replicas"));
    check(&old.replace("--storage.path=/tmp", "--config=a, --config=b"), &[], &["flags are not converted"]);

    // It is unknown which of two workloads the values should replace.
    assert!(!check(&format!("{old}{objects}"), &["receive:"], &[]).contains("replicas"));

    let monitoring = "
---
apiVersion: v1
kind: Service
metadata: { name: otel-metrics }
spec: { selector: { app: a }, ports: [ { port: 12345 } ] }";
    check(&format!("{config}{monitoring}{objects}"), &wanted, &[]);
}

#[test]
fn new_ports_and_rights_are_reported() {
    let report = super::alloy(&values(OTLP, "mounts: { varlog: true }", "")).report;
    assert_in(&report, &["ports of the receivers: 4317", "watch the pods", "disk in `/var/lib/bulkhead`"]);

    let keys = "extraPorts: [ { name: a, port: 4317 } ], securityContext: { capabilities: { drop: [ SETUID ] } }";
    let report = super::alloy(&values(OTLP, keys, "")).report;
    assert_in(&report, &["lacked: SETUID, directories"]);
    assert!(!report.contains("ports of the receivers"), "{report}");
}

#[test]
fn pod_logs_are_still_read_on_nodes_with_docker() {
    let promtail = "config: { clients: [ url: 'http://l/push' ] }";
    let result = check(promtail, &["linkRoots: [ /var/lib/docker/containers ]"], &[]);
    assert!(!result.contains("extraVolume"), "{result}");
    assert_in(&super::alloy(promtail).report, &["lacked: CHOWN, SETGID, SETPCAP, SETUID"]);

    assert!(!check(&values(OTLP, "mounts: { dockercontainers: true }", ""), &[], &[]).contains("linkRoots"));
}

#[test]
fn a_daemon_set_of_the_collector_had_no_service_and_skipped_its_own_log() {
    let text = "mode: daemonset\npresets: { logsCollection: { enabled: true } }\n\
        config: { exporters: { prometheus: { endpoint: '0.0.0.0:9464' } }, \
        service: { pipelines: { traces: null, metrics: { exporters: [ prometheus ] } } } }";
    assert!(!check(text, &["hostPorts: true"], &[]).contains("formerService"));
    check(&format!("{text}\nservice: {{ enabled: true }}"), &["formerService"], &[]);
    assert_in(&super::alloy(text).report, &["skipped its own log", "metrics on these ports: 9464"]);
}
