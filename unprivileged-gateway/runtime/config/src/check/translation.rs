//! Validates the settings of the translation between OTLP metrics and series.

use super::checker::Checker;
use crate::{Config, RemoteWrite};
use metrics::translate::ALL_ATTRIBUTES;
use model::signal::Signal;

/// Reports settings of either direction that have no effect.
pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let has_all = |names: &[String]| names.iter().any(|name| name == ALL_ATTRIBUTES);
    for (name, RemoteWrite { otlp, .. }) in &config.send.remote_write {
        let path = |key: &str| format!("send.remote_write.{name}.otlp.{key}");
        if !otlp.ignored_attributes.is_empty() && !has_all(&otlp.resource_attributes) {
            let path = path("ignored_attributes");
            let help = "set `resource_attributes: [\"*\"]`, or remove this list";
            checker.warning(
                &path,
                format!("`{path}` has no effect, because `resource_attributes` does not contain `\"*\"`"),
                help,
            );
        }
        let lists = [
            ("resource_attributes", &otlp.resource_attributes),
            ("ignored_attributes", &otlp.ignored_attributes),
            ("instance_attributes", &otlp.instance_attributes),
        ];
        for (key, names) in lists {
            let is_all = |name: &str| key == "resource_attributes" && name == ALL_ATTRIBUTES;
            if let Some(at) = names.iter().position(|name| name.contains(ALL_ATTRIBUTES) && !is_all(name)) {
                let message = format!("`{}` contains a pattern, but only exact names are supported", path(key));
                checker.error(&format!("{}.{at}", path(key)), message, "list each attribute");
            }
        }
    }
    let has_otlp_metrics = config.send.otlp.values().any(|to| to.signals.contains(&Signal::Metrics));
    if config.receive.remote_write.is_some() && has_otlp_metrics {
        super::local_sources::require_destination(config, checker, "receive.remote_write", Signal::Metrics);
    }
    for (name, to) in &config.send.otlp {
        if to.series && !to.signals.contains(&Signal::Metrics) {
            let path = format!("send.otlp.{name}.series");
            let message = format!("`{path}` has no effect, because the destination does not send metrics");
            checker.error(&path, message, "add `metrics` to its `signals`");
        }
    }
}
