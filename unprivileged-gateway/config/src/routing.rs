//! Settings of the keys `where` and `tenant` of destinations; `process::route` applies them.

use crate::process::{Condition, conditions};
use crate::unit::{self, DurationText};
use process::route::RouteSettings;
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
    /// The `FIELD: CONDITION` pairs that must all hold.
    #[serde(rename = "where")]
    pub selector: BTreeMap<String, Condition>,
    /// The name of the tenant.
    pub name: String,
}

fn default_patience() -> Duration {
    Duration::from_secs(3_600)
}

/// Returns the route that has only this `where`.
pub fn route_of(selector: &BTreeMap<String, Condition>) -> RouteSettings {
    RouteSettings { selector: conditions(selector), ..RouteSettings::default() }
}
