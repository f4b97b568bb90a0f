//! Gives `storage.retain` a default for the signals whose records may be sent later on demand.

use crate::Config;
use model::signal::Signal;
use std::time::Duration;

/// How long records that a destination holds back can be released by default.
const HELD_BACK: Duration = Duration::from_secs(6 * 3_600);

pub(super) fn add_defaults(config: &mut Config) {
    for signal in [Signal::Logs, Signal::Traces] {
        let needed = needed(config, signal);
        if !needed.is_zero() {
            config.storage.retain.entry(signal).or_insert(needed);
        }
    }
}

fn needed(config: &Config, signal: Signal) -> Duration {
    let mut needed = Duration::ZERO;
    for (_, to) in config.send.all().filter(|(_, to)| to.signals().contains(&signal)) {
        if to.routing().can_release(signal) {
            needed = needed.max(HELD_BACK);
        }
        if let Some(sampling) = to.facts().tail_sampling.filter(|_| signal == Signal::Traces) {
            needed = needed.max(sampling.late_window);
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FakeEnvironment, Request, load};

    fn loaded(storage: &str, receive: &str, destination: &str) -> Config {
        let file = tempfile::NamedTempFile::new().unwrap();
        let send = format!("send: {{ otlp: {{ a: {{ endpoint: 'http://a:1', {destination} }} }} }}");
        std::fs::write(&file, format!("storage: {{ path: /s, {storage} }}\nreceive: {{ {receive} }}\n{send}\n"))
            .unwrap();
        let request = Request { files: vec![file.path().into()], ..Request::default() };
        load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config
    }

    #[test]
    fn records_that_can_be_sent_later_are_retained_unless_a_time_is_stated() {
        let debug = "hold_back: { debug: { signal: logs, where: { level: debug } } }";
        let sampling = "tail_sampling: { late_window: 2m, policies: [ { name: all, type: always_sample } ] }";
        for (storage, destination, expected) in [
            ("", "", [None, None]),
            ("", debug, [Some(21_600), None]),
            ("retain: { logs: 0s }", debug, [Some(0), None]),
            ("", "where: { level: error }, release_ignores: [ level ]", [Some(21_600), None]),
            ("", sampling, [None, Some(120)]),
        ] {
            let retain = loaded(storage, "otlp: {}", destination).storage.retain;
            let seconds = [Signal::Logs, Signal::Traces].map(|signal| retain.get(&signal).map(Duration::as_secs));
            assert_eq!(seconds, expected, "{storage} {destination}");
        }
    }

    #[test]
    fn listeners_accept_tenants_if_a_destination_uses_them_and_no_listener_says_how() {
        let chosen = "tenant: { from: [ sender_tenant ], default: a }";
        for (receive, destination, expected) in [
            ("otlp: {}, loki: {}", chosen, [Some("X-Scope-OrgID"); 2]),
            ("otlp: {}, loki: {}", "tenant: a", [None; 2]),
            ("otlp: { tenant_header: X-Team }, loki: {}", chosen, [Some("X-Team"), None]),
        ] {
            let config = loaded("", receive, destination);
            let headers: Vec<_> = config.receivers().iter().map(|receiver| receiver.tenant_header).collect();
            assert_eq!(headers, expected, "{receive} {destination}");
        }
    }
}
