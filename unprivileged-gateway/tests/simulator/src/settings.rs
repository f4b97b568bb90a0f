//! The settings of a member, as a configuration and as the oracle understands them.

use crate::records::{Form, INVALID_TEAM, Record};
use config::Config;
use model::signal::Signal;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Loki,
    Otlp,
    /// OTLP that also gets the scraped series.
    OtlpWithSeries,
    RemoteWrite,
    Pyroscope,
    /// The protocol between gateways. It has no tenants.
    Edge,
}

impl Protocol {
    pub(crate) const HTTP: [Protocol; 5] =
        [Protocol::Loki, Protocol::Otlp, Protocol::OtlpWithSeries, Protocol::RemoteWrite, Protocol::Pyroscope];

    pub(crate) fn kind(self) -> &'static str {
        match self {
            Protocol::Loki => "loki",
            Protocol::Otlp | Protocol::OtlpWithSeries => "otlp",
            Protocol::RemoteWrite => "remote_write",
            Protocol::Pyroscope => "pyroscope",
            Protocol::Edge => "edge",
        }
    }

    pub(crate) fn carries(self, form: Form) -> bool {
        match self {
            Protocol::Loki => form.signal() == Signal::Logs,
            Protocol::Otlp => !matches!(form, Form::Scrape | Form::Profile),
            Protocol::OtlpWithSeries => form != Form::Profile,
            Protocol::RemoteWrite => form.signal() == Signal::Metrics,
            Protocol::Pyroscope => form == Form::Profile,
            Protocol::Edge => true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tenancy {
    Single,
    ByNamespace,
    BySender,
}

/// Where a record must go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Unwanted,
    Tenant(String),
    Quarantine,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Destination {
    /// The number of its backend, which stays the same through all changes.
    pub(crate) backend: usize,
    pub(crate) protocol: Protocol,
    /// A rename increases it.
    pub(crate) generation: u32,
    pub(crate) is_configured: bool,
    pub(crate) has_wrong_path: bool,
    pub(crate) timeout_s: u64,
    pub(crate) tenancy: Tenancy,
    /// A team that `where` excludes, and one that a rule gives to the tenant `ruled`.
    pub(crate) excluded_team: Option<u32>,
    pub(crate) ruled_team: Option<u32>,
    pub(crate) patience_s: u64,
    pub(crate) max_age_s: Option<u64>,
    pub(crate) drops_when_quarantine_is_full: bool,
    pub(crate) waits_when_wal_is_full: bool,
    pub(crate) fresh_first_s: Option<u64>,
    pub(crate) max_rate: Option<u64>,
}

impl Destination {
    pub(crate) fn new(backend: usize, protocol: Protocol, tenancy: Tenancy) -> Destination {
        Destination {
            backend,
            protocol,
            generation: 0,
            is_configured: true,
            has_wrong_path: false,
            timeout_s: 10,
            tenancy,
            excluded_team: None,
            ruled_team: None,
            patience_s: 3_600,
            max_age_s: None,
            drops_when_quarantine_is_full: false,
            waits_when_wal_is_full: false,
            fresh_first_s: None,
            max_rate: None,
        }
    }

    fn name(&self, generation: u32) -> String {
        format!("b{}-{generation}", self.backend)
    }

    /// Returns the backend of a destination's name or ID.
    pub(crate) fn backend_of(name: &str) -> Option<usize> {
        name.rsplit('/').next()?.strip_prefix('b')?.split('-').next()?.parse().ok()
    }

    pub(crate) fn may_drop(&self) -> bool {
        self.max_age_s.is_some() || self.drops_when_quarantine_is_full
    }

    pub(crate) fn target(&self, record: &Record) -> Target {
        if !self.protocol.carries(record.form) || self.excluded_team == Some(record.team) {
            return Target::Unwanted;
        }
        Target::Tenant(match self.tenancy {
            Tenancy::Single => String::new(),
            _ if self.ruled_team == Some(record.team) => "ruled".to_owned(),
            Tenancy::ByNamespace if record.team == INVALID_TEAM => return Target::Quarantine,
            Tenancy::ByNamespace => format!("t{}", record.team),
            Tenancy::BySender if record.form.is_otlp() => format!("t{}", record.sender),
            Tenancy::BySender => "others".to_owned(),
        })
    }

    fn section(&self) -> Value {
        let path = if self.has_wrong_path { "wrong" } else { "right" };
        let url = format!("http://b{}/{path}", self.backend);
        let timeout = format!("{}s", self.timeout_s);
        let mut section = match self.protocol {
            Protocol::Loki | Protocol::RemoteWrite | Protocol::Pyroscope => json!({ "url": url, "timeout": timeout }),
            Protocol::Otlp | Protocol::OtlpWithSeries => json!({
                "endpoint": url, "protocol": "http", "compression": "none", "timeout": timeout,
                "series": self.protocol == Protocol::OtlpWithSeries,
            }),
            // An edge has no timeout, so another setting changes in its place.
            Protocol::Edge => json!({ "endpoint": format!("{path}:4319"), "tls": { "ca_file": timeout } }),
        };

        if let Some(earlier) = self.generation.checked_sub(1) {
            section["was"] = self.name(earlier).into();
        }
        if let Some(team) = self.excluded_team {
            section["where"] = json!({ "namespace": { "not": format!("t{team}") } });
        }
        if self.tenancy != Tenancy::Single {
            let from = if self.tenancy == Tenancy::ByNamespace { "namespace" } else { "sender_tenant" };
            let rule = |team| json!({ "where": { "namespace": format!("t{team}") }, "name": "ruled" });
            let rules: Vec<Value> = self.ruled_team.into_iter().map(rule).collect();
            let patience = format!("{}s", self.patience_s);
            section["tenant"] = json!({ "rules": rules, "from": [from], "default": "others", "patience": patience });
        }
        if let Some(seconds) = self.max_age_s {
            section["max_age"] = format!("{seconds}s").into();
        }
        if let Some(seconds) = self.fresh_first_s {
            section["fresh_first"] = format!("{seconds}s").into();
        }
        if let Some(bytes) = self.max_rate {
            section["max_rate"] = format!("{bytes}B").into();
        }
        if self.drops_when_quarantine_is_full {
            section["on_quarantine_full"] = "drop".into();
        }
        if self.waits_when_wal_is_full {
            section["on_wal_full"] = "wait".into();
        }
        section
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Settings {
    pub(crate) destinations: Vec<Destination>,
    pub(crate) shards: u16,
    pub(crate) compresses: bool,
    /// The value of `node.max_delay`.
    pub(crate) max_delay_s: u64,
    pub(crate) storage_bytes: u64,
    pub(crate) budget_bytes: u64,
    pub(crate) tenants_max: usize,
}

impl Settings {
    /// The sizes are below the minimums of a configuration file, so the result is not checked.
    pub(crate) fn config(&self, member: usize) -> Config {
        let mut send = json!({});
        for destination in self.destinations.iter().filter(|destination| destination.is_configured) {
            send[destination.protocol.kind()][destination.name(destination.generation)] = destination.section();
        }
        let mut config = Config { send: serde_json::from_value(send).unwrap(), ..Config::default() };
        config.node.name = format!("m{member}");
        config.node.max_delay = std::time::Duration::from_secs(self.max_delay_s);
        config.storage.max = self.storage_bytes;
        config.storage.shards = self.shards;
        config.storage.compress = self.compresses;
        config.memory.budget = self.budget_bytes;
        config
    }
}
