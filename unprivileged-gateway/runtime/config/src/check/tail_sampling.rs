//! Validates the keys `tail_sampling` and `follow_traces` of destinations.

use super::conditions;
use crate::checker::Checker;
use crate::{Config, DestinationRef, TailSampling};
use model::signal::Signal;

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    for (name, to) in config.send.all() {
        let path = format!("send.{}.{name}", to.kind());
        check_sampling(config, checker, &format!("{path}.tail_sampling"), to);
        check_following(config, checker, &path, to);
    }
}

fn check_sampling(config: &Config, checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    let Some(settings) = to.facts().tail_sampling else { return };
    for finding in settings.compile().1 {
        conditions::report(config, checker, path, &format!("`{path}.{}`", finding.key), finding);
    }
    check_inverted(settings, checker, path);
    if !to.signals().contains(&Signal::Traces) {
        let message = format!("`{path}` has no effect, because the destination gets no traces");
        return checker.error(path, message, "add `traces` to its `signals`, or remove the key");
    }
    if config.cluster.as_ref().is_some_and(|cluster| cluster.enabled && cluster.key_file.is_none()) {
        let message = format!("`{path}` needs a cluster key, without which members cannot exchange summaries");
        checker.error(path, message, "set `cluster.key_file` on all members");
    }
    let is_alone = config.cluster.as_ref().is_none_or(|cluster| !cluster.enabled);
    if is_alone && config.fleet.is_some() && config.receive.otlp.is_some() {
        let message = format!("`{path}` sees only the spans of this node, so traces of several nodes are incomplete");
        checker.warning(path, message, "send the spans to the cluster, directly or with `send.edge`");
    }
    let retained = config.storage.retain.get(&Signal::Traces).copied().unwrap_or_default();
    if retained < settings.late_window {
        let message =
            format!("spans that `{path}` has not chosen are deleted before a late error can turn the decision");
        checker.warning(path, message, "set `storage.retain.traces` to at least `late_window`, or shorten that");
    }
}

/// In older collectors, `invert_match` excluded traces that other policies selected. Now it only selects the others.
fn check_inverted(settings: &TailSampling, checker: &mut Checker<'_>, path: &str) {
    let policies = serde_json::to_value(&settings.policies).unwrap_or_default();
    let policies = policies.as_array().map_or(&[][..], Vec::as_slice);
    if policies.iter().all(|policy| policy["type"] != "always_sample") {
        return;
    }

    for (at, policy) in policies.iter().enumerate() {
        if policy.as_object().into_iter().flatten().any(|(_, section)| section["invert_match"] == true) {
            let at = format!("{path}.policies.{at}");
            let message = format!("`{at}` has no effect, because `always_sample` keeps every trace");
            checker.warning(&at, message, "to exclude traces, use a policy `drop` without `invert_match`");
        }
    }
}

fn check_following(config: &Config, checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    let Some(followed) = &to.common().follow_traces else { return };
    let at = format!("{path}.follow_traces");
    if config.send.find(followed).and_then(|to| to.facts().tail_sampling).is_none() {
        let message = format!("`{at}` names no destination that has `tail_sampling`");
        return checker.error(&at, message, "write it as `otlp/NAME`");
    }
    if !to.signals().contains(&Signal::Logs) || !to.routing().can_release(Signal::Logs) {
        let message = format!("`{at}` has no effect, because the destination holds no log lines back");
        let help = "add `where: { level: { not: debug } }` and `release_ignores: [ level ]` to a destination of logs";
        return checker.error(&at, message, help);
    }
    let is_unparsed =
        |logs: &crate::Logs| logs.parse.is_none() && logs.pods.as_ref().is_some_and(|it| it.parse.is_none());
    if config.probe.is_some() && config.logs.as_ref().is_some_and(is_unparsed) {
        let message = format!("the lines of pods have no trace IDs for `{at}`, because they are not parsed");
        checker.warning(&at, message, "set `logs.pods.parse: auto`");
    }
    let is_collector = config.fleet.as_ref().is_some_and(|fleet| !fleet.allow_queries) && config.cluster.is_none();
    if is_collector && config.receive.otlp.is_none() {
        checker.warning(&at, format!("`{at}` gets no decisions from the gateways"), "set `fleet.allow_queries: true`");
    }
}
