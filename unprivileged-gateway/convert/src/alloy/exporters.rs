//! Replaces the exporters that Alloy embeds with the programs that they were made from.
//!
//! The report gets the command that starts the program on loopback, and the scrape job keeps the labels that Alloy gave
//! to the exporter's targets.

use super::graph::Graph;
use crate::conversion::{Conversion, SecretLocation, SourceSection, as_text};
use crate::process::is_identifier;
use crate::report::ItemStatus;
use crate::value::{Piece, Setting, Text, Value};
use crate::yaml_output::{Map, Yaml};

/// The value of the label `instance` in Alloy.
enum Instance {
    Host,
    Setting(&'static str),
    /// A part of a connection string, which may be secret.
    Unknown,
}

struct Exporter {
    name: &'static str,
    /// The command up to the port.
    command: &'static str,
    port: usize,
    instance: Instance,
    /// Each setting with its flag, or with the variable that holds a secret. A flag ends in `=` if it takes the value,
    /// and in `=@` if it takes a file with the value.
    options: &'static [(&'static str, &'static str)],
}

const EXPORTERS: [Exporter; 10] = [
    Exporter {
        name: "blackbox",
        command: "blackbox_exporter --web.listen-address=127.0.0.1:",
        port: 9115,
        instance: Instance::Host,
        options: &[("config_file", "--config.file="), ("config", "--config.file=@")],
    },
    Exporter {
        name: "cadvisor",
        command: "cadvisor --listen_ip=127.0.0.1 --port=",
        port: 9338,
        instance: Instance::Host,
        options: &[
            ("docker_host", "--docker="),
            ("docker_only", "--docker_only="),
            ("containerd_host", "--containerd="),
            ("storage_duration", "--storage_duration="),
            ("store_container_labels", "--store_container_labels="),
            ("allowlisted_container_labels", "--whitelisted_container_labels="),
            ("enabled_metrics", "--enable_metrics="),
            ("disabled_metrics", "--disable_metrics="),
        ],
    },
    Exporter {
        name: "elasticsearch",
        command: "elasticsearch_exporter --web.listen-address=127.0.0.1:",
        port: 9114,
        instance: Instance::Unknown,
        options: &[
            ("address", "--es.uri="),
            ("timeout", "--es.timeout="),
            ("all", "--es.all"),
            ("indices", "--es.indices"),
            ("shards", "--es.shards"),
            ("ca", "--es.ca="),
        ],
    },
    Exporter {
        name: "memcached",
        command: "memcached_exporter --web.listen-address=127.0.0.1:",
        port: 9150,
        instance: Instance::Setting("address"),
        options: &[("address", "--memcached.address="), ("timeout", "--memcached.timeout=")],
    },
    Exporter {
        name: "mongodb",
        command: "mongodb_exporter --collect-all --compatible-mode --web.listen-address=127.0.0.1:",
        port: 9216,
        instance: Instance::Unknown,
        options: &[("mongodb_uri", "MONGODB_URI")],
    },
    Exporter {
        name: "mysql",
        command: "mysqld_exporter --web.listen-address=127.0.0.1:",
        port: 9104,
        instance: Instance::Unknown,
        options: &[("lock_wait_timeout", "--exporter.lock_wait_timeout=")],
    },
    Exporter {
        name: "postgres",
        command: "postgres_exporter --web.listen-address=127.0.0.1:",
        port: 9187,
        instance: Instance::Unknown,
        options: &[
            ("data_source_names", "DATA_SOURCE_NAME"),
            ("disable_default_metrics", "--disable-default-metrics"),
            ("disable_settings_metrics", "--disable-settings-metrics"),
            ("custom_queries_config_path", "--extend.query-path="),
        ],
    },
    Exporter {
        name: "process",
        command: "process-exporter --web.listen-address=127.0.0.1:",
        port: 9256,
        instance: Instance::Host,
        options: &[("procfs_path", "--procfs="), ("track_children", "--children="), ("track_threads", "--threads=")],
    },
    Exporter {
        name: "redis",
        command: "redis_exporter --web.listen-address=127.0.0.1:",
        port: 9121,
        instance: Instance::Setting("redis_addr"),
        options: &[
            ("redis_addr", "--redis.addr="),
            ("redis_user", "--redis.user="),
            ("redis_password", "REDIS_PASSWORD"),
            ("namespace", "--namespace="),
            ("check_keys", "--check-keys="),
            ("is_cluster", "--is-cluster="),
        ],
    },
    Exporter {
        name: "snmp",
        command: "snmp_exporter --web.listen-address=127.0.0.1:",
        port: 9116,
        instance: Instance::Host,
        options: &[("config_file", "--config.file="), ("config", "--config.file=@")],
    },
];

/// The exporters that scrape other machines, each with its path.
const PROBES: [(&str, &str); 2] = [("blackbox", "/probe"), ("snmp", "/snmp")];
/// The port of a further exporter of the same kind is this plus its index in the graph.
const OTHER_PORTS: usize = 19_000;

/// The address of an exporter, and the settings and labels of each of its targets.
pub(super) type Targets = (Text, Vec<(Map, Map)>);

/// Converts a component, unless it is no known exporter.
pub(super) fn convert(conversion: &mut Conversion, graph: &Graph, at: usize) -> Option<Targets> {
    let (part, kind) = (graph.part(at), &graph.components[at].kind);
    let exporter = EXPORTERS.iter().find(|one| kind.strip_prefix("prometheus.exporter.") == Some(one.name))?;
    let is_first = graph.components[..at].iter().all(|other| other.kind != *kind);
    let port = if is_first { exporter.port } else { OTHER_PORTS + at };
    let program = exporter.command.split(' ').next().unwrap_or_default();
    let mut words = vec![format!("{}{port}", exporter.command)];
    for (name, option) in exporter.options {
        let Some(entry) = part.body.take(name) else { continue };
        if !option.starts_with('-') {
            words.insert(0, format!("{option}={}", secret(conversion, part, entry)));
        } else if let Some(flag) = option.strip_suffix('@') {
            // The setting holds the content of a file, which may contain secrets.
            words.push(match conversion.hidden(part, entry) {
                SecretLocation::File(path) => format!("{flag}{}", quoted(&path)),
                SecretLocation::Variable(text) => format!("{flag}<(printf %s {})", quoted(&text)),
            });
        } else if option.ends_with('=') {
            let value = public(entry).map_or_else(|| secret(conversion, part, entry), |text| quoted(&text));
            words.push(format!("{option}{value}"));
        } else if conversion.flag(part, name) == Some(true) {
            words.push((*option).to_owned());
        }
    }
    conversion.report.command(format!("Start the replacement for `{}`:", part.id), [words.join(" ")]);
    let what = format!("it is not built in, so the gateway scrapes `{program}` at 127.0.0.1:{port}");
    conversion.lost(part, part.at, what, "run that program beside the gateway, with the command of the report");
    conversion.report.add(ItemStatus::Beside, part.at, part.id, "", "");
    let instance = match exporter.instance {
        Instance::Host => Some(Text::variable("HOSTNAME".to_owned())),
        Instance::Setting(name) => part.body.peek(name).and_then(public).filter(|text| text.plain().is_some()),
        Instance::Unknown => None,
    };
    if instance.is_none() {
        let fix = "set `labels.instance` of its job to the value that its series have now";
        conversion.changed(part, "the label `instance` is the address of the exporter", fix);
    }
    let (job, mut labels) = (Text::from(format!("integrations/{}", exporter.name)), Map::default());
    labels.put("job", Yaml::Text(job.clone()));
    labels.put_if_set("instance", instance.map(Yaml::Text));
    let targets = match PROBES.iter().find(|(name, _)| *name == exporter.name) {
        Some((_, path)) => {
            // The label of a block is the name of its target.
            let blocks = part.body.0.iter().filter(|entry| entry.name == "target" && entry.body().is_some());
            let named = part.each("target").zip(blocks.map(|entry| entry.label.as_str()));
            let all = named.chain(part.each("targets").map(|target| (target, "")));
            all.map(|target| probed(conversion, target, path, &job, &labels)).collect()
        }
        None => vec![(Map::default(), labels)],
    };
    conversion.finish_with(part, &[], &format!("give `{program}` the equivalent setting"));
    Some((Text::from(format!("127.0.0.1:{port}")), targets))
}

fn probed(
    conversion: &mut Conversion,
    (target, label): (SourceSection<'_>, &str),
    path: &str,
    job: &Text,
    common: &Map,
) -> (Map, Map) {
    let (mut settings, mut own) = (Map::default(), Map::default());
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

/// Returns a value, or the values of a list with commas between them.
fn joined(value: &Value) -> Option<Text> {
    let Value::List(items) = value else { return as_text(value) };
    let texts = items.iter().map(|item| as_text(&item.value)).collect::<Option<Vec<_>>>()?;
    Some(texts.into_iter().reduce(|all, next| all.join(",".into()).join(next)).unwrap_or_default())
}

/// Returns a value that can be copied: it has no credentials or query of a URL, and a shell can expand its variables.
fn public(entry: &Setting) -> Option<Text> {
    let is_public = |piece: &Piece| match piece {
        Piece::Words(words) => !words.contains(['@', '?']),
        Piece::Variable { name, default } => is_identifier(name) && default.is_none(),
    };
    let can_be_written = |text: &Text| text.plain().is_some() || crate::yaml_output::can_be_unquoted(text);
    joined(&entry.value).filter(|text| text.0.iter().all(is_public) && can_be_written(text))
}

/// Returns a word for a shell that expands to a secret value.
fn secret(conversion: &mut Conversion, part: SourceSection<'_>, entry: &Setting) -> String {
    let value = match &entry.value {
        Value::List(items) if items.len() == 1 => &items[0].value,
        value => value,
    };
    match conversion.hidden(part, &Setting::new(entry.name.clone(), String::new(), entry.at, value.clone())) {
        SecretLocation::Variable(text) => quoted(&text),
        SecretLocation::File(path) => format!("\"$(cat {})\"", quoted(&path)),
    }
}

/// Returns a text as one word for a shell.
fn quoted(text: &Text) -> String {
    let word = |piece: &Piece| match piece {
        Piece::Variable { name, .. } if is_identifier(name) => format!("\"${{{name}}}\""),
        Piece::Words(words) if words.chars().all(|c| c.is_ascii_alphanumeric() || "/:.,_-".contains(c)) => {
            words.clone()
        }
        Piece::Words(words) | Piece::Variable { name: words, .. } => format!("'{}'", words.replace('\'', r"'\''")),
    };
    text.0.iter().map(word).collect()
}
