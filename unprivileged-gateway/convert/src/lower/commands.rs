//! Adds the commands that start the result to the report, and what the operator must know about the probe's access.

use super::chart::SECRET;
use crate::conversion::Conversion;
use crate::graph::SourceKind;
use crate::report::{Cost, ItemStatus};
use crate::value::Piece;
use crate::yaml_output::Yaml;
use std::collections::BTreeSet;

pub(super) fn write(conversion: &mut Conversion) {
    let document = Yaml::Map(super::document(&conversion.graph));
    let mut variables = BTreeSet::new();
    required_variables(&document, &mut variables);
    // The gateway knows the host name without the variable.
    let has_host_name = variables.remove("HOSTNAME");
    let is_in_chart = conversion.is_in_chart();
    if is_in_chart {
        variables.remove("K8S_NODE_NAME");
    }
    if has_host_name && conversion.is_from_kubernetes && conversion.host_variable.is_none() {
        let what = "in a pod of Bulkhead's chart, the variable HOSTNAME is the name of the pod";
        let fix = "write K8S_NODE_NAME instead if the old pod had the name of its node there";
        conversion.report.add(ItemStatus::Changed, Default::default(), "HOSTNAME", what, fix);
    }
    if !variables.is_empty() {
        let about = "Give the gateway these variables, with the values that the old program had:";
        conversion.report.command(about, variables.iter().map(|name| format!("{name}=...")));
    }
    if is_in_chart && conversion.has_secrets() {
        let about = "Put the files that are listed above into a Secret, each under its own name:";
        conversion.report.command(about, [format!("kubectl create secret generic {SECRET} --from-file=NAME=PATH ...")]);
    }
    probe(conversion);
    if is_in_chart {
        let install = "helm install bulkhead helm/bulkhead -n NAMESPACE --set global.imageRegistry=REGISTRY \
            -f values.yaml -f trial.yaml";
        let about = "Save the result as `values.yaml`, and install the chart in the namespace of the old release. \
            `--trial` writes `trial.yaml`. Other keys that this report names are below a workload's `config`.";
        return conversion.report.command(about, [install]);
    }
    web_ui(conversion);
    let report = &mut conversion.report;
    report.command("Save the result as `gateway.yaml`, and check it:", ["gateway check -c gateway.yaml"]);
    report.command(
        "Start the gateway, after the old program has released any ports that both use:",
        ["gateway run -c gateway.yaml"],
    );
}

/// The result does only what the old program did, so it lacks the settings that most pages of the web UI need.
fn web_ui(conversion: &mut Conversion) {
    let has_view = conversion.graph.local_view.is_some();
    let retain = ["storage:", "  retain: { logs: 6h, traces: 6h, profiles: 6h }"];
    let view = (!has_view).then_some("local_view: {}");
    let about = "To have all pages of the web UI, and to search delivered records, merge this into the result:";
    conversion.report.command(about, view.into_iter().chain(retain));
}

/// Collects the variables that have no default.
fn required_variables<'y>(value: &'y Yaml, found: &mut BTreeSet<&'y str>) {
    match value {
        Yaml::Word(_) => {}
        Yaml::Text(text) => found.extend(text.0.iter().filter_map(|piece| match piece {
            Piece::Variable { name, default: None } => Some(name.as_str()),
            _ => None,
        })),
        Yaml::List(items) => {
            for item in items {
                required_variables(item, found);
            }
        }
        Yaml::Map(map) => {
            for (_, value) in map.entries() {
                required_variables(value, found);
            }
        }
    }
}

fn probe(conversion: &mut Conversion) {
    let mut seen = BTreeSet::new();
    let graph = &conversion.graph;
    let of_files = graph.probe_files.flags();
    let flags = graph.probe_flags.iter().chain(&of_files).map(String::as_str);
    let flags: Vec<&str> = flags.filter(|flag| seen.insert(*flag)).collect();
    let flags = flags.join(" ");
    let reads_files = graph.sources.has_any(&[SourceKind::Pods, SourceKind::Files, SourceKind::Docker]);
    if conversion.is_in_chart() || graph.probe.is_none() {
        return;
    }
    let mut command = "probe --peer-uid GATEWAY_UID".to_owned();
    if !graph.sources.has(SourceKind::CpuProfiles) {
        command += " --no-cpu";
    }
    if graph.sources.has(SourceKind::Files) {
        command += " --group adm";
        let what = "the probe gives up root, so it reads only files that the groups `root` and `adm` may read";
        let fix = "add a `--group` for each further group, and make private directories readable by one; the probe's \
            log names each file that it skips";
        conversion.report.add_costly(Cost::Missing, Default::default(), "logs.files", what, fix);
    }
    let mut about = "Start the probe as root. GATEWAY_UID is the ID of the gateway's user.".to_owned();
    if reads_files && !flags.contains("--start-at") {
        about += " Its first start sends the existing lines again, unless you add `--start-at`.";
    }
    conversion.report.command(about, [format!("{command} {flags}")]);
}
