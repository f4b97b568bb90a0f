//! Settings of the keys `where` and `tenant` of destinations; `process::route` applies them.

use crate::Conditions;
use crate::unit::{self, DurationText};
use process::route::RouteSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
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

/// The settings of a destination that decide which records it gets, and under which tenants. They are stored with its
/// progress, so the names of the fields must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    pub selector: Conditions,
    pub release_ignores: Vec<String>,
    /// These are the keys of [`TenantChoice`]. They are empty if the destination has one tenant.
    pub rules: Vec<TenantRule>,
    pub from: Vec<String>,
    pub default: String,
}

impl Routing {
    /// Returns `None` if the destination gets all records under one tenant.
    pub fn route(&self) -> Option<RouteSettings> {
        let rule = |(at, rule): (usize, &TenantRule)| {
            (rule.selector.selector(&format!("tenant.rules.{at}.where")), rule.name.clone())
        };
        let settings = RouteSettings {
            tenant_rules: self.rules.iter().enumerate().map(rule).collect(),
            tenant_fields: self.from.clone(),
            default_tenant: self.default.clone(),
            ..route_of(&self.selector)
        };
        (settings != RouteSettings::default()).then_some(settings)
    }

    /// Returns the route of released records, or `None` if it is the same as that of all others.
    pub fn release_route(&self) -> Option<RouteSettings> {
        let mut settings = self.route().filter(|_| !self.release_ignores.is_empty())?;
        settings.selector = self.selector.without(&self.release_ignores).selector("where");
        Some(settings)
    }
}

fn default_patience() -> Duration {
    Duration::from_secs(3_600)
}

/// Returns the route that has only this `where`.
pub fn route_of(selector: &Conditions) -> RouteSettings {
    RouteSettings { selector: selector.selector("where"), ..RouteSettings::default() }
}
