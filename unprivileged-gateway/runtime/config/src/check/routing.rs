//! Validates the keys `where`, `release_ignores`, `hold_back`, `repeats` and `tenant` of destinations.

use super::conditions;
use crate::checker::Checker;
use crate::{Auth, Config, DestinationRef, Receiver, Tenant, TenantChoice};
use model::signal::Signal;
use model::tenant;
use process::route::{self, Route, RouteSettings, SENDER_TENANT};
use process::{Name, Selector};
use std::time::Duration;

const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_MAX: Duration = Duration::from_secs(30 * 86_400);

fn accepts_tenants(receiver: &Receiver<'_>) -> bool {
    receiver.tenant_header.is_some() || matches!(receiver.access.auth, Auth::TenantTokens(_))
}

/// Lets all listeners accept the usual header if a destination uses the tenants of senders, and nothing supplies them.
/// Where one listener or an edge does, the others are left alone, because their senders may not be trusted with it.
pub(super) fn default_tenant_header(config: &mut Config) {
    let uses_tenant = |settings: RouteSettings| fields(&settings).iter().any(|(_, field)| *field == SENDER_TENANT);
    let is_used = config.send.all().filter_map(|(_, to)| to.routing().route()).any(uses_tenant);
    if !is_used || config.receive.edge.is_some() || config.receivers().iter().any(accepts_tenants) {
        return;
    }
    for header in config.receive.tenant_headers() {
        *header = Some(tenant::HEADER.to_owned());
    }
}

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let mut is_sender_tenant_used = config.process.iter().any(|stage| stage.quota.is_some());
    let listener = config.receivers().into_iter().find(accepts_tenants);
    is_sender_tenant_used |= config.process.iter().any(|stage| stage.chosen.has_key(SENDER_TENANT));
    for id in config.usage.iter().flat_map(|usage| usage.destinations.keys()) {
        if config.send.find(id).is_none() {
            let message = format!("`usage.destinations` has a price for `{id}`, which is not a destination here");
            checker.warning(&format!("usage.destinations.{id}"), message, "write it as `KIND/NAME`, such as loki/main");
        }
    }
    for (name, to) in config.send.all() {
        let path = format!("send.{}.{name}", to.kind());
        check_tenant(checker, &path, to);
        check_release(config, checker, &path, to);
        check_hold_back(config, checker, &path, to);
        check_repeats(config, checker, &path, to);
        is_sender_tenant_used |= to.is_gateway();
        let Some(settings) = to.routing().route() else { continue };
        check_conditions(config, checker, &path, to, &settings);
        check_after_line(config, checker, &path, to, &settings);
        for (key, field) in fields(&settings) {
            let at = format!("{path}.{key}");
            if !to.signals().iter().any(|signal| route::has_field(*signal, field)) {
                let help = "`line` and `level` are fields of logs, `name` is a field of spans and metrics, and \
                    `trace_percent` is a field of spans";
                checker.error(&at, format!("the records of `{path}` have no field `{field}`"), help);
            }
            is_sender_tenant_used |= field == SENDER_TENANT;
        }
    }
    if let Some(section) = listener.map(|listener| listener.access.section).filter(|_| !is_sender_tenant_used) {
        let message = format!("`{section}` accepts the tenants of senders, but no destination uses them");
        let help = "add `tenant: { from: [ sender_tenant ], default: NAME }` to a destination";
        checker.warning(&section, message, help);
    }
}

fn check_after_line(
    config: &Config,
    checker: &mut Checker<'_>,
    path: &str,
    to: DestinationRef<'_>,
    settings: &RouteSettings,
) {
    if !to.signals().contains(&Signal::Logs) {
        return;
    }
    let held_back = settings.held_back.iter().filter(|rule| rule.signal == Signal::Logs).map(|rule| &rule.selector);
    let selectors = selectors(settings).chain(held_back);
    let mut names = Vec::from_iter(selectors.flat_map(|selector| process::names_of(selector, Signal::Logs, None)));
    names.extend(settings.tenant_fields.iter().filter_map(|name| Name::new(name, Signal::Logs)));
    conditions::check_in_entries(config, checker, path, &format!("`{path}`"), &names);
}

fn selectors(settings: &RouteSettings) -> impl Iterator<Item = &Selector> {
    [&settings.selector].into_iter().chain(settings.tenant_rules.iter().map(|(selector, _)| selector))
}

fn check_conditions(
    config: &Config,
    checker: &mut Checker<'_>,
    path: &str,
    to: DestinationRef<'_>,
    settings: &RouteSettings,
) {
    // Records of other gateways keep the names of their sources.
    let sources = config.receive.edge.is_none().then(|| conditions::sources(config));
    let mut reported = Vec::new();
    for finding in to.signals().iter().flat_map(|signal| Route::findings(settings, *signal, sources.as_deref())) {
        if !reported.contains(&finding.key) {
            reported.push(finding.key.clone());
            conditions::report(config, checker, path, &format!("`{path}.{}`", finding.key), finding);
        }
    }
    for selector in selectors(settings) {
        conditions::check_operators(checker, path, selector);
    }
    for leaf in selectors(settings).flat_map(Selector::leaves) {
        if let Selector::Text { key, .. } = leaf
            && !to.signals().iter().any(|signal| route::applies_to(*signal, leaf))
        {
            let at = format!("{path}.{key}");
            let help = "use `log` for logs, `span` for traces, `metric` or `datapoint` for metrics, or `resource`";
            checker.error(&at, format!("`{at}` has a path or a field that the records of `{path}` do not have"), help);
        }
    }
}

/// Returns the key and the name of each field that the settings read.
fn fields(settings: &RouteSettings) -> Vec<(String, &str)> {
    let conditions = selectors(settings).flat_map(Selector::fields).map(|(key, name)| (key.to_owned(), name));
    let from = settings.tenant_fields.iter().enumerate().map(|(at, name)| (format!("tenant.from.{at}"), name.as_str()));
    conditions.chain(from).collect()
}

fn check_release(config: &Config, checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    let common = to.common();
    let at = format!("{path}.release_ignores");
    if common.release_ignores.is_empty() || checker.is_tainted(&format!("{path}.where")) {
        return;
    }
    let signals: Vec<Signal> =
        [Signal::Logs, Signal::Traces].into_iter().filter(|s| to.signals().contains(s)).collect();
    if signals.is_empty() {
        let message = format!("`{at}` has no effect, because only logs and traces can be released");
        return checker.error(&at, message, "remove the key");
    }
    let (known, unknown): (Vec<_>, Vec<_>) =
        common.release_ignores.iter().enumerate().partition(|(_, field)| common.selector.has_key(field));
    for (number, field) in unknown {
        let message = format!("`{at}` names `{field}`, but `{path}.where` has no condition on that field");
        checker.error(&format!("{at}.{number}"), message, "list only fields of `where`, spelt as they are there");
    }
    for signal in signals {
        let is_held_back = known.iter().any(|(_, field)| route::has_field(signal, field));
        if is_held_back && config.storage.retain.get(&signal).is_none_or(Duration::is_zero) {
            let message = format!("the {signal} that `{path}` holds back are deleted before they can be released");
            checker.warning(&at, message, format!("set `storage.retain.{signal}` to a duration such as 6h"));
        }
    }
}

fn check_hold_back(config: &Config, checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    for (name, rule) in &to.common().hold_back {
        let at = format!("{path}.hold_back.{name}");
        let signal = rule.signal.signal();
        conditions::check_operators(checker, path, &rule.selector.selector(&format!("hold_back.{name}.where")));
        if !to.signals().contains(&signal) {
            let message = format!("`{at}` has no effect, because the destination gets no {signal}");
            checker.error(&format!("{at}.signal"), message, "name one of its signals");
        } else if signal != Signal::Metrics
            && config.storage.retain.get(&signal).is_none_or(Duration::is_zero)
            && config.send.complete_archive(to, signal).is_none()
        {
            let message = format!("the {signal} that `{at}` holds back are deleted before they can be released");
            checker.warning(&at, message, format!("set `storage.retain.{signal}` to a duration such as 6h"));
        }
        let Some(except) = &rule.except else { continue };
        let at = format!("{at}.except");
        if signal == Signal::Metrics {
            checker.error(&at, format!("`{at}` applies only to logs and traces"), "use a stage `sum` for fewer series");
        } else if crate::process::share(except).is_none_or(|share| share > 1.0) {
            checker.error(&at, format!("`{at}` is not a percentage"), "write one from 0% to 100%");
        }
    }
}

fn check_repeats(config: &Config, checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    let Some(repeats) = &to.common().repeats else { return };
    let at = format!("{path}.repeats");
    if !to.signals().contains(&Signal::Logs) {
        return checker.error(&at, format!("`{at}` has no effect, because the destination gets no logs"), "remove it");
    }
    checker.within(&format!("{at}.interval"), repeats.interval, Duration::from_secs(1), Duration::from_secs(60));
    let settings = repeats.route();
    for finding in Route::findings(&settings, Signal::Logs, None) {
        conditions::report(config, checker, path, &format!("`{path}.{}`", finding.key), finding);
    }
    for (key, field) in settings.selector.fields().filter(|(_, field)| !route::has_field(Signal::Logs, field)) {
        let help = "use `line`, `level`, or the name of a label or attribute";
        checker.error(&format!("{path}.{key}"), format!("logs have no field `{field}`"), help);
    }
}

fn check_tenant(checker: &mut Checker<'_>, path: &str, to: DestinationRef<'_>) {
    let (Some(setting), at) = (to.facts().tenant, format!("{path}.tenant")) else { return };
    let mut check_name = |at: &str, name: &str| {
        if !tenant::is_valid(name) {
            checker.error(at, format!("`{at}` is not a valid tenant ID"), format!("use {}", tenant::SYNTAX));
        }
    };
    match setting {
        Tenant::Fixed(name) => check_name(&at, name),
        Tenant::Chosen(TenantChoice { rules, from, default, undecided, patience }) => {
            if let Some(name) = undecided {
                check_name(&format!("{at}.undecided"), name);
            }
            check_name(&format!("{at}.default"), default);
            for (number, rule) in rules.iter().enumerate() {
                check_name(&format!("{at}.rules.{number}.name"), &rule.name);
            }
            checker.within(&format!("{at}.patience"), *patience, PATIENCE_MIN, PATIENCE_MAX);
            if rules.is_empty() && from.is_empty() && !checker.is_tainted(&format!("{at}.from")) {
                let help = "add `from: [ FIELD ]`, or write `tenant: NAME` for a single tenant";
                checker.error(&at, format!("`{at}` has neither `from` nor `rules`"), help);
            }
        }
    }
    if to.common().headers.keys().any(|name| name.eq_ignore_ascii_case(tenant::HEADER)) {
        checker.error(
            &at,
            format!("`{path}` sets the tenant twice, as `tenant` and as a header"),
            "remove one of them",
        );
    }
}
