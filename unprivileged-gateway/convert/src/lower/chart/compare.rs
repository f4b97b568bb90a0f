//! Summarises what the old Helm release (Alloy's chart) and the new one (ours) deploy, and reports each difference.
//!
//! The new summary is read from the written values after Helm's merge with the chart's defaults, so it does not depend
//! on what the conversion meant to write. Limitation: it models the charts' templates, and does not render them.

use super::service::OWN_PORT;
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Graph, SourceKind};
use crate::report::Cost;
use crate::tree::{find, list, merge, peek};
use crate::value::{Body, Node, Setting, as_text};
use crate::yaml_input;
use crate::yaml_output::Map;
use std::collections::BTreeSet;

/// The defaults of our chart that the summary reads.
const DEFAULTS: &str = "
gateway:
  enabled: true
  replicas: 2
  autoscaling: { enabled: true, min: 2, max: 6, cpu: 70, memory: auto }
  config: { receive: { otlp: { grpc: '0.0.0.0:4317', http: '0.0.0.0:4318' } } }
collector:
  enabled: true
  config: { profiles: { cpu: {} } }
";

const NODE_DIRECTORIES: &str = "directories of the node";
/// A collector pod starts with these capabilities. Any container has them unless it drops them.
const START_CAPABILITIES: [&str; 4] = ["CHOWN", "SETGID", "SETPCAP", "SETUID"];
const PROFILER_PRIVILEGES: [&str; 4] = ["hostPID", "BPF", "PERFMON", "SYS_PTRACE"];

type Names = BTreeSet<String>;

#[derive(Default)]
pub(super) struct Deployment {
    listening_ports: Names,
    service_ports: Names,
    /// The ports of receivers that our chart adds to a former Service of the type ClusterIP.
    added_service_ports: Names,
    service_types: Names,
    host_ports: Names,
    ingress_hosts: Names,
    /// The number of replicas or the limits of autoscaling, as the report words them. A DaemonSet has none.
    pub(super) replicas: Option<String>,
    privileges: Names,
    takes_profiles: bool,
}

impl Deployment {
    /// Summarises values of Alloy's chart, whose configuration has become `graph`.
    pub(super) fn old(values: &Body, graph: &Graph) -> Deployment {
        let empty = Body::default();
        let alloy = block(values, "alloy").or(block(values, "agent")).unwrap_or(&empty);
        let mut old = Deployment {
            replicas: old_replicas(values),
            privileges: old_privileges(values, alloy),
            takes_profiles: graph.sources.has(SourceKind::CpuProfiles),
            ..Deployment::default()
        };
        for source in graph.sources.all().iter().filter(|source| source.id.kind.is_listener()) {
            add_listening_ports(&reread(&source.section.keys).unwrap_or_default(), &mut old.listening_ports);
        }

        if text(values, "service/enabled").as_deref() != Some("false") {
            old.add_service(text(values, "service/type"), list(alloy, "extraPorts"));
        }
        for port in list(alloy, "extraPorts").iter().filter_map(|port| port.value.body()) {
            if old.is_in_use(port) {
                old.host_ports.extend(text(port, "hostPort"));
            }
        }
        if is_on(values, "ingress/enabled") {
            old.ingress_hosts = texts(values, "ingress/hosts");
        }
        old
    }

    /// Summarises values of our chart, which include its defaults.
    fn new(values: &Body) -> Deployment {
        let mut new = Deployment::default();
        for workload in ["gateway", "collector"].into_iter().filter_map(|name| block(values, name)) {
            if !is_on(workload, "enabled") {
                continue;
            }
            if let Some(receivers) = block(workload, "config/receive") {
                add_listening_ports(receivers, &mut new.listening_ports);
            }
            new.add_service(text(workload, "formerService/spec/type"), list(workload, "formerService/spec/ports"));
            let is_internal = text(workload, "formerService/spec/type").is_none_or(|kind| kind == "ClusterIP");
            if is_internal && text(workload, "formerService/name").is_some() {
                new.added_service_ports = &new.listening_ports - &new.service_ports;
            }
            if is_on(workload, "service/hostPorts") {
                new.host_ports = new.listening_ports.clone();
            }
            new.ingress_hosts.extend(text(workload, "ingress/host"));
        }

        if is_on(values, "gateway/enabled") {
            new.replicas = text(values, "gateway/replicas");
            if let Some(scaling) = block(values, "gateway/autoscaling").filter(|it| is_on(it, "enabled")) {
                let limits = ["min", "max", "cpu", "memory"].map(|key| text(scaling, key).unwrap_or_default());
                new.replicas = Some(describe_autoscaling(limits));
            }
        }
        if is_on(values, "collector/enabled") {
            new.privileges.insert(NODE_DIRECTORIES.to_owned());
            new.privileges.extend(START_CAPABILITIES.map(str::to_owned));
            new.takes_profiles = block(values, "collector/config/profiles/cpu").is_some();
        }
        if new.takes_profiles {
            new.privileges.extend(PROFILER_PRIVILEGES.map(str::to_owned));
        }
        new
    }

    fn add_service(&mut self, kind: Option<String>, ports: &[Node]) {
        let kind = kind.unwrap_or_else(|| "ClusterIP".to_owned());
        for port in ports.iter().filter_map(|port| port.value.body()) {
            if self.is_in_use(port)
                && let Some(number) = text(port, "port")
            {
                self.service_ports.insert(number);
                self.service_types.insert(kind.clone());
            }
        }
    }

    /// Whether a port counts in the comparison. Those of OTLP and of the web UI count only if a receiver listens there,
    /// because values often list the former without using them, and both charts expose the latter.
    fn is_in_use(&self, port: &Body) -> bool {
        let target = text(port, "targetPort").or(text(port, "port")).unwrap_or_default();
        self.listening_ports.contains(&target) || !["4317", "4318", OWN_PORT].contains(&target.as_str())
    }
}

/// Reports how the release of the `result` differs from the old one.
pub(super) fn report(conversion: &mut Conversion, part: SourceSection<'_>, old: &Deployment, result: &Map) {
    let (Some(mut values), Some(given)) = (parse(DEFAULTS), reread(result)) else {
        return conversion.lost(part, part.at, "the deployments could not be compared", "compare the rendered charts");
    };
    merge(&mut values, given, true);
    let new = Deployment::new(&values);

    let another_object = "add a Service or an Ingress in `extraObjects` if it is still used";
    let ways_in = [
        ("the ports of the receivers", &old.listening_ports, &new.listening_ports, "correct `config.receive`"),
        ("the ports of the Service", &old.service_ports, &new.service_ports, another_object),
        ("the ports on the node", &old.host_ports, &new.host_ports, "check `collector.service.hostPorts`"),
        ("the hosts of the Ingress", &old.ingress_hosts, &new.ingress_hosts, another_object),
    ];
    for (subject, before, after, fix) in ways_in {
        if before != after {
            let what = format!("{subject} change from {} to {}", listed(before), listed(after));
            conversion.lost(part, part.at, what, fix);
        }
    }
    if !new.added_service_ports.is_empty() {
        let what =
            format!("the old Service also gets these ports of the receivers: {}", listed(&new.added_service_ports));
        conversion.costly(Cost::Access, part, what, "limit the senders with `networkPolicy.producers`");
    }
    for kind in new.service_types.difference(&old.service_types) {
        let what = format!("the type of the Service changes from {} to {kind}", listed(&old.service_types));
        conversion.lost(part, part.at, what, "correct `formerService.spec.type`");
    }
    if let (Some(before), Some(after)) = (&old.replicas, &new.replicas)
        && before != after
    {
        let what = format!("the gateway pods change from {before} to {after}");
        conversion.lost(part, part.at, what, "correct `gateway.replicas` and `gateway.autoscaling`");
    }

    for workload in ["gateway", "collector"] {
        let Some(offers) = block(&values, &format!("{workload}/config/send/prometheus")) else { continue };
        let mut ports = Names::new();
        add_listening_ports(offers, &mut ports);
        let what = format!("the chart's Service offers the metrics on these ports: {}", listed(&ports));
        conversion.costly(
            Cost::Access,
            part,
            what,
            "set `auth` below `send.prometheus` if not every pod may read them",
        );
    }

    let gained = &new.privileges - &old.privileges;
    let what = format!("the collector pods get privileges that the old pods lacked: {}", listed(&gained));
    if new.takes_profiles && !old.takes_profiles {
        conversion.lost(part, part.at, what, "set `collector.config.profiles.cpu` to `null`");
    } else if !gained.is_empty() {
        conversion.costly(Cost::Access, part, what, "give the namespace the Pod Security level `privileged`");
    }
}

fn old_replicas(values: &Body) -> Option<String> {
    if text(values, "controller/type")?.eq_ignore_ascii_case("daemonset") {
        return None;
    }
    for path in ["controller/autoscaling/horizontal", "controller/autoscaling"] {
        if let Some(scaling) = block(values, path).filter(|scaling| is_on(scaling, "enabled")) {
            let limits = super::AUTOSCALING.map(|(key, _, default)| text(scaling, key).unwrap_or(default.to_string()));
            return Some(describe_autoscaling(limits));
        }
    }
    Some(text(values, "controller/replicas").unwrap_or_else(|| "1".to_owned()))
}

pub(super) fn describe_autoscaling([min, max, cpu, memory]: [String; 4]) -> String {
    format!("between {min} and {max} (cpu: {cpu}, memory: {memory})")
}

fn old_privileges(values: &Body, alloy: &Body) -> Names {
    let mut privileges = texts(alloy, "securityContext/capabilities/add");
    let dropped = texts(alloy, "securityContext/capabilities/drop");
    if !dropped.iter().any(|name| name.eq_ignore_ascii_case("all")) {
        privileges.extend(&Names::from(START_CAPABILITIES.map(str::to_owned)) - &dropped);
    }
    if is_on(alloy, "securityContext/privileged") {
        privileges.extend(["BPF", "PERFMON", "SYS_PTRACE"].map(str::to_owned));
    }
    if is_on(values, "controller/hostPID") {
        privileges.insert("hostPID".to_owned());
    }
    let mut volumes = list(values, "controller/volumes/extra").iter().filter_map(|volume| volume.value.body());
    let has_host_path = volumes.any(|volume| volume.peek("hostPath").is_some());
    if has_host_path || is_on(alloy, "mounts/varlog") || is_on(alloy, "mounts/dockercontainers") {
        privileges.insert(NODE_DIRECTORIES.to_owned());
    }
    privileges
}

/// Adds the port of every listen address in the settings, at any depth.
fn add_listening_ports(settings: &Body, ports: &mut Names) {
    for entry in &settings.0 {
        if let Some(inner) = entry.body() {
            add_listening_ports(inner, ports);
        } else if ["grpc", "http", "listen", "tcp", "udp"].contains(&entry.name.as_str())
            && let Some(address) = as_text(&entry.value)
        {
            ports.extend(address.opening().rsplit(':').next().map(str::to_owned));
        }
    }
}

fn listed(names: &Names) -> String {
    if names.is_empty() {
        return "none".to_owned();
    }
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}

/// Turns the converter's output into its type for input, so that the same functions can read both.
fn reread(keys: &Map) -> Option<Body> {
    let mut yaml = String::new();
    keys.write(0, &mut yaml);
    parse(&yaml)
}

fn parse(yaml: &str) -> Option<Body> {
    yaml_input::parse(yaml, 0, yaml_input::typed).ok()
}

fn block<'a>(values: &'a Body, path: &str) -> Option<&'a Body> {
    find(values, path).and_then(Setting::body)
}

/// Returns the text at a path such as `service/type`, up to its first variable.
fn text(values: &Body, path: &str) -> Option<String> {
    Some(peek(values, path)?.opening().to_owned())
}

fn texts(values: &Body, path: &str) -> Names {
    list(values, path).iter().filter_map(|item| Some(as_text(&item.value)?.opening().to_owned())).collect()
}

fn is_on(values: &Body, path: &str) -> bool {
    text(values, path).as_deref() == Some("true")
}

#[cfg(test)]
mod tests {
    use super::super::as_yaml;
    use super::*;
    use crate::report::ItemStatus;
    use crate::value::Value;
    use crate::yaml_output::Yaml;

    #[test]
    fn the_defaults_are_those_of_the_chart() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../helm/bulkhead/values.yaml");
        let chart = parse(&std::fs::read_to_string(path).unwrap()).unwrap();
        let mut merged = chart.clone();
        merge(&mut merged, parse(DEFAULTS).unwrap(), true);

        assert_eq!(Deployment::new(&chart).listening_ports, Deployment::new(&parse(DEFAULTS).unwrap()).listening_ports);
        assert_eq!(as_yaml(&Value::Map(merged)), as_yaml(&Value::Map(chart)));
    }

    #[test]
    fn a_result_that_leaves_everything_to_the_chart_differs_in_every_respect() {
        let old = "alloy: { extraPorts: [ { port: 55680, targetPort: 4317, hostPort: 4317 } ] }\n\
            controller: { type: deployment, autoscaling: { enabled: true } }\n\
            service: { type: LoadBalancer }\ningress: { enabled: true, hosts: [ a ] }";
        let old = parse(old).unwrap();
        let new =
            as_yaml(&Value::Map(parse("gateway: { formerService: { spec: { ports: [ port: 4317 ] } } }").unwrap()));
        let mut graph = Graph::default();
        graph.sources.entry(SourceKind::Otlp).keys().put("grpc", Yaml::text("0.0.0.0:4317"));
        let mut conversion = Conversion::default();
        let part = SourceSection { id: "values", at: Default::default(), body: &old };

        report(&mut conversion, part, &Deployment::old(&old, &graph), new.map().unwrap());

        let expected = [
            "the collector pods get privileges that the old pods lacked: BPF, PERFMON, SYS_PTRACE, \
                directories of the node, hostPID",
            "the gateway pods change from between 1 and 5 (cpu: 0, memory: 80) to between 2 and 6 (cpu: 70, \
             memory: auto)",
            "the hosts of the Ingress change from a to none",
            "the ports of the Service change from 55680 to 4317",
            "the ports of the receivers change from 4317 to 4317, 4318",
            "the ports on the node change from 4317 to none",
            "the type of the Service changes from LoadBalancer to ClusterIP",
        ];
        assert_eq!(Vec::from_iter(conversion.report.of(ItemStatus::Lost).map(|item| &item.what)), expected);
    }
}
