//! Settings of the keys `where`, `hold_back`, `repeats` and `tenant` of destinations; `process::route` applies them.

use crate::unit::{self, DurationText};
use crate::{Conditions, Records};
use model::signal::Signal;
use process::route::{HeldBack, RouteSettings, has_field};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of one tenant, or the rules that choose a tenant for each record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Tenant {
    Fixed(String),
    Chosen(TenantChoice),
}

/// Chooses the tenant of each record: by the first of `rules` that matches, else by `from`, and else `default`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantChoice {
    /// Rules that give the records which they match a tenant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<TenantRule>,
    /// The fields whose value is the tenant, in order of preference: `sender_tenant`, `namespace`, or any other label
    /// or attribute. A record whose value is not a valid name is quarantined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<String>,
    /// The tenant of the records that get none from `rules` and `from`.
    pub default: String,
    /// The tenant of the records whose tenant depends on a pod that the gateway did not know, or on what a pod has
    /// wrongly stated about itself. If not set, it is `undecided`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undecided: Option<String>,
    /// How long the records of a failing tenant wait in the WAL while other tenants are accepted. They are then
    /// quarantined, so that they cannot fill the WAL.
    #[serde(default = "default_patience", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "1h"))]
    pub patience: Duration,
}

/// A tenant for the records that meet conditions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantRule {
    /// The conditions, which are written as in `process`.
    #[serde(rename = "where")]
    pub selector: Conditions,
    /// The name of the tenant.
    pub name: String,
}

/// Records that a destination gets only from a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldBack {
    /// The signal that the rule applies to.
    pub signal: Records,
    /// The conditions that a held-back record meets, which are written as in `process`.
    #[serde(rename = "where")]
    pub selector: Conditions,
    /// The percentage of those log records or spans that is sent all the same, such as `10%`. The records of one trace
    /// are chosen together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub except: Option<String>,
}

/// Replaces the repeats of a log record with one record that has their number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Repeats {
    /// Restricts this to the records that meet these conditions, which are written as in `process`.
    #[serde(rename = "where", skip_serializing_if = "Conditions::is_empty")]
    pub selector: Conditions,
    /// The time in which equal records are counted together, from 1s to 1m.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// Treat lines as equal if they differ only in digits, such as those of a timestamp.
    pub ignore_digits: bool,
}

impl Default for Repeats {
    fn default() -> Repeats {
        Repeats { selector: Conditions::default(), interval: Duration::from_secs(10), ignore_digits: false }
    }
}

impl Repeats {
    /// Returns the route that wants the selected records.
    pub fn route(&self) -> RouteSettings {
        RouteSettings { selector: self.selector.selector("repeats.where"), ..RouteSettings::default() }
    }
}

/// The settings of a destination that decide which records it gets, and under which tenants. They are stored with its
/// progress, so the names of the fields must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    pub selector: Conditions,
    pub release_ignores: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hold_back: BTreeMap<String, HoldBack>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<Repeats>,
    /// These are the keys of [`TenantChoice`]. They are empty if the destination has one tenant.
    pub rules: Vec<TenantRule>,
    pub from: Vec<String>,
    pub default: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undecided: Option<String>,
}

impl Routing {
    /// Returns `None` if the destination gets all records under one tenant.
    pub fn route(&self) -> Option<RouteSettings> {
        let rule = |(at, rule): (usize, &TenantRule)| {
            (rule.selector.selector(&format!("tenant.rules.{at}.where")), rule.name.clone())
        };
        let held_back = |(name, rule): (&String, &HoldBack)| HeldBack {
            signal: rule.signal.signal(),
            selector: rule.selector.selector(&format!("hold_back.{name}.where")),
            sent_millionths: (1e6 * rule.except.as_deref().and_then(crate::process::share).unwrap_or(0.0)).round()
                as u32,
        };
        let settings = RouteSettings {
            selector: self.selector.selector("where"),
            held_back: self.hold_back.iter().map(held_back).collect(),
            tenant_rules: self.rules.iter().enumerate().map(rule).collect(),
            tenant_fields: self.from.clone(),
            default_tenant: self.default.clone(),
            undecided_tenant: self.undecided_tenant().to_owned(),
        };
        (settings != RouteSettings::default() || self.repeats.is_some()).then_some(settings)
    }

    fn undecided_tenant(&self) -> &str {
        if self.default.is_empty() { "" } else { self.undecided.as_deref().unwrap_or("undecided") }
    }

    /// Returns the route of released records, or `None` if it is the same as that of all others.
    pub fn release_route(&self) -> Option<RouteSettings> {
        let mut settings = self.route().filter(|_| !self.release_ignores.is_empty() || !self.hold_back.is_empty())?;
        settings.held_back.clear();
        settings.selector = self.selector.without(&self.release_ignores).selector("where");
        Some(settings)
    }

    /// Whether a release overrides a condition on the records of a signal.
    pub fn can_release(&self, signal: Signal) -> bool {
        self.release_ignores.iter().any(|field| has_field(signal, field))
            || self.hold_back.values().any(|rule| rule.signal.signal() == signal)
    }
}

fn default_patience() -> Duration {
    Duration::from_secs(3_600)
}
