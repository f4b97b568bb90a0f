//! Replaces the exporters that Alloy and Grafana Agent embed with the programs that they were made from.
//!
//! The report gets the command that starts the program on loopback, and the scrape job keeps the labels that the old
//! program gave to the exporter's targets.

pub(crate) mod built_in;
mod command;
mod table;

use crate::conversion::{Conversion, SourceSection};
use crate::report::ItemStatus;
use crate::value::{Setting, Text};
use crate::yaml_output::{Map, Yaml};
use command::public;
use table::{EXPORTERS, Instance};

/// The exporters that scrape other machines, each with its path.
const PROBES: [(&str, &str); 2] = [("blackbox", "/probe"), ("snmp", "/snmp")];
/// The port of a further exporter of the same kind is this plus the number of exporters before it.
const OTHER_PORTS: usize = 19_000;

/// The address of an exporter, and the settings and labels of each of its targets.
pub(crate) type Targets = (Text, Vec<(Map, Map)>);

/// The labels that the old program gave to an exporter's targets.
pub(crate) struct Identity {
    pub(crate) job: Text,
    /// The `instance` of an exporter that describes its own host.
    pub(crate) host: Text,
    /// The `instance` that the configuration sets.
    pub(crate) instance: Option<Text>,
}

/// Returns a setting with the block that has it. Alloy has `a.b` in a block, and Grafana Agent as `a_b`.
fn find<'a>(part: SourceSection<'a>, path: &str) -> Option<(SourceSection<'a>, &'a Setting)> {
    let nested = path.split_once('.').and_then(|(block, name)| Some((part.below(block)?, name.to_owned())));
    let (block, name) = nested.unwrap_or_else(|| (part, path.replace('.', "_")));
    Some((block, block.body.peek(&name)?))
}

/// Returns whether there is a replacement for an exporter that has a flag for each setting other than `common`.
pub(crate) fn is_covered(part: SourceSection<'_>, name: &str, common: &[&str]) -> bool {
    EXPORTERS.iter().find(|one| one.name == name).is_some_and(|exporter| {
        let is_known = |key: &str| common.contains(&key) || exporter.options.iter().any(|option| option.0 == key);
        part.body.0.iter().all(|entry| is_known(&entry.name))
    })
}

/// Converts the exporter that Alloy has under this name, unless it has no replacement.
pub(crate) fn convert(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    Identity { job, host, instance }: Identity,
) -> Option<Targets> {
    let exporter = EXPORTERS.iter().find(|one| one.name == name)?;
    let ports = &mut conversion.exporter_ports;
    let port = if ports.contains(&exporter.port) { OTHER_PORTS + ports.len() } else { exporter.port };
    ports.insert(port);
    let program = exporter.command.split(' ').next().unwrap_or_default();
    let command = command::line(conversion, part, exporter, port);
    conversion.report.command(format!("Start the replacement for `{}`:", part.id), [command]);
    let what = format!("it is not built in, so the gateway scrapes `{program}` at 127.0.0.1:{port}");
    conversion.lost(part, part.at, what, "run that program beside the gateway, with the command of the report");
    conversion.report.add(ItemStatus::Beside, part.at, part.id, "", "");
    let instance = instance.or(match exporter.instance {
        Instance::Host => Some(host),
        Instance::Setting(name) => part.body.peek(name).and_then(public).filter(|text| text.plain().is_some()),
        Instance::Unknown => None,
    });
    if instance.is_none() {
        report_unknown_instance(conversion, part);
    }
    let mut labels = Map::default();
    labels.put("job", Yaml::Text(job.clone()));
    labels.put_if_set("instance", instance.map(Yaml::Text));
    let targets = match PROBES.iter().find(|(name, _)| *name == exporter.name) {
        Some((_, path)) => {
            // The label of a block is the name of its target.
            let blocks = part.body.0.iter().filter(|entry| entry.name == "target" && entry.body().is_some());
            let named = part.each("target").zip(blocks.map(|entry| entry.label.as_str()));
            let all = named.chain(part.each("targets").map(|target| (target, "")));
            all.map(|(target, label)| probed(conversion, target, label, path, &job, &labels)).collect()
        }
        None => vec![(Map::default(), labels)],
    };
    conversion.finish_with(part, &[], &format!("give `{program}` the equivalent setting"));
    Some((Text::from(format!("127.0.0.1:{port}")), targets))
}

pub(crate) fn report_unknown_instance(conversion: &mut Conversion, part: SourceSection<'_>) {
    let fix = "set `labels.instance` of its job to the value that its series have now";
    conversion.changed(part, "the label `instance` is the address of the exporter", fix);
}

fn probed(
    conversion: &mut Conversion,
    target: SourceSection<'_>,
    label: &str,
    path: &str,
    job: &Text,
    common: &Map,
) -> (Map, Map) {
    let mut settings = Map::default();
    let mut own = Map::default();
    settings.put("path", Yaml::text(path));
    for (name, parameter) in [("address", "target"), ("module", "module"), ("auth", "auth")] {
        match target.body.take(name).map(|entry| (entry, public(entry))) {
            Some((_, Some(value))) => settings.at(&["params"]).put_list(parameter, [value]),
            Some((entry, None)) => {
                let what = format!("`{name}` is computed or may contain a secret, and was not copied");
                conversion.lost(target, entry.at, what, format!("set `params.{parameter}` of its job"));
            }
            None => {}
        }
    }
    conversion.put_labels(target, "labels", &mut own, "labels");
    let labels = own.at(&["labels"]);
    labels.add(common);
    match conversion.text(target, "name").or((!label.is_empty()).then(|| label.into())) {
        Some(name) => labels.put("job", Yaml::Text(job.clone().join("/".into()).join(name))),
        None => conversion.lost(target, target.at, "a target has no `name`", "set `labels.job` of its job"),
    }
    (settings, labels.clone())
}
