//! The settings that all kinds of destination share.
//!
//! In the file, the kind is a key below `send` and the name is the key below that. Together they identify the
//! destination in the WAL.

use crate::credential::{Credential, CredentialKeys};
use crate::secret::{SecretSource, SourceForm};
use crate::unit::{self, DurationText, SizeText};
use crate::{ClientTls, Conditions, HoldBack, Repeats, Route};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings that all kinds of destination share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Common {
    /// Restricts the destination to the records that meet these conditions, which are written as in `process`. If not
    /// set, the destination gets all records.
    #[serde(default, rename = "where", skip_serializing_if = "Conditions::is_empty")]
    pub selector: Conditions,
    /// The fields of `where` whose conditions `gateway release` overrides, such as `level` or `trace_percent`. The
    /// other conditions always apply. If not set, a release sends only what `hold_back` selects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub release_ignores: Vec<String>,
    /// Rules for the records that the destination gets only from `gateway release`, by name (docs/guides/cost.md).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hold_back: BTreeMap<String, HoldBack>,
    /// Send the first of equal log records, and then only their number (docs/guides/cost.md#repeats).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<Repeats>,
    /// A destination with `tail_sampling`, as `otlp/NAME`. The log lines of the traces that it keeps are released to
    /// this destination, as far as `release_ignores` allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow_traces: Option<String>,
    /// The TLS settings, or `off` for an unencrypted connection. It is required for an endpoint without a scheme.
    /// Otherwise the scheme decides, and `https://` trusts the system's CAs by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<DestinationTls>,
    #[serde(flatten)]
    pub route: Route,
    #[serde(flatten)]
    #[schemars(with = "CredentialKeys")]
    pub credential: Credential,
    /// Headers to add to every request. A value is a string or `{ file: PATH }`, and is treated as a secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, SourceForm>")]
    pub headers: BTreeMap<String, SecretSource>,
    /// The timeout of one request, from 100ms to 10m. A request that times out is retried, so a value that is too low
    /// can cause duplicates.
    #[serde(default = "default_timeout", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "10s"))]
    pub timeout: Duration,
    /// Texts by which this backend confirms a request. An HTTP response with a 2xx status is a success if its body is
    /// empty, is the protocol's response, is a usual one such as `OK` or `{}`, or contains one of these. With `[""]`,
    /// any body is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub success_texts: Vec<String>,
    /// Where a new destination starts in the WAL. `now` sends only records that arrive later, and `oldest` starts at
    /// the oldest stored record. It has no effect on a destination that already has a position.
    #[serde(default)]
    pub from: StartAt,
    /// The previous name of a renamed destination. The destination takes over that name's position and backlog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub was: Option<String>,
    /// Whether the destination gets new records. If `false`, it only sends its backlog, which lets you drain it before
    /// you remove it.
    #[serde(default = "yes")]
    pub intake: bool,
    /// What happens to the backlog when the destination is removed from the configuration. `keep` keeps it until the
    /// destination is added again or removed with `gateway wal forget`, but drops the oldest records while the WAL is
    /// 70 % full. `discard` deletes it.
    #[serde(default)]
    pub on_remove: OnRemove,
    /// The maximum size of the backlog across all signals, at least 4MiB. Above it, the oldest records are dropped and
    /// counted. If not set, the backlog can grow until `on_wal_full` applies.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<SizeText>")]
    pub at_most: Option<u64>,
    /// The maximum age of records in the backlog, measured from their receipt, and at least 2s. Older records are
    /// dropped and counted. If not set, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::duration_if_set")]
    #[schemars(with = "Option<DurationText>")]
    pub max_age: Option<Duration>,
    /// The maximum number of bytes that are sent in a second, across all signals and after compression, at least 1KiB.
    /// If not set, there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::size_if_set")]
    #[schemars(with = "Option<SizeText>")]
    pub max_rate: Option<u64>,
    /// Send new records before the backlog, as long as that is not older than this. It must be below the age up to
    /// which the backend accepts records out of order. If not set, the oldest records are sent first.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "unit::duration_if_set")]
    #[schemars(with = "Option<DurationText>")]
    pub fresh_first: Option<Duration>,
    /// What happens when the backlog fills the WAL while the destination fails. `drop_confirmed` drops and counts the
    /// oldest records that another backend has confirmed. `wait` keeps all, so that the WAL refuses new records.
    #[serde(default, skip_serializing_if = "OnWalFull::is_default")]
    #[schemars(extend("default" = "drop_confirmed"))]
    pub on_wal_full: OnWalFull,
    /// What happens when rejected records fill the quarantine. `drop_oldest` drops and counts the oldest of them, also
    /// when a backlog needs their space. `drop` drops the new ones instead, and `wait` pauses delivery.
    #[serde(default, skip_serializing_if = "OnQuarantineFull::is_default")]
    #[schemars(extend("default" = "drop_oldest"))]
    pub on_quarantine_full: OnQuarantineFull,
}

impl Common {
    /// Returns the files of `tls`, which are read when the destination starts.
    pub fn certificate_files(&self) -> Vec<std::path::PathBuf> {
        let Some(DestinationTls::On(tls)) = &self.tls else { return Vec::new() };
        [&tls.ca_file, &tls.cert_file, &tls.key_file].into_iter().flatten().cloned().collect()
    }
}

impl Default for Common {
    fn default() -> Common {
        Common {
            selector: Conditions::default(),
            release_ignores: Vec::new(),
            hold_back: BTreeMap::new(),
            repeats: None,
            follow_traces: None,
            tls: None,
            route: Route::default(),
            credential: Credential::None,
            headers: BTreeMap::new(),
            timeout: default_timeout(),
            from: StartAt::default(),
            was: None,
            intake: true,
            on_remove: OnRemove::default(),
            at_most: None,
            max_age: None,
            max_rate: None,
            fresh_first: None,
            on_wal_full: OnWalFull::default(),
            on_quarantine_full: OnQuarantineFull::default(),
            success_texts: Vec::new(),
        }
    }
}

fn default_timeout() -> Duration {
    Duration::from_secs(10)
}

fn yes() -> bool {
    true
}

/// Where a new destination starts in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum StartAt {
    #[default]
    Now,
    Oldest,
}

/// What happens to the records of a destination that is no longer configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum OnRemove {
    #[default]
    Keep,
    Discard,
}

/// What happens when the backlog of a failing destination fills the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum OnWalFull {
    #[default]
    DropConfirmed,
    Wait,
}

impl OnWalFull {
    pub(crate) fn is_default(&self) -> bool {
        *self == OnWalFull::default()
    }
}

/// What happens when the records that a backend rejects fill the quarantine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum OnQuarantineFull {
    #[default]
    DropOldest,
    Wait,
    Drop,
}

impl OnQuarantineFull {
    pub(crate) fn is_default(&self) -> bool {
        *self == OnQuarantineFull::default()
    }
}

/// The TLS settings for the connection to a backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "TlsForm", into = "TlsForm")]
pub enum DestinationTls {
    Off,
    On(ClientTls),
}

/// The value `off`, or a map of TLS settings.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum TlsForm {
    Off(OffWord),
    On(ClientTls),
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum OffWord {
    Off,
}

impl std::convert::From<TlsForm> for DestinationTls {
    fn from(form: TlsForm) -> DestinationTls {
        match form {
            TlsForm::Off(OffWord::Off) => DestinationTls::Off,
            TlsForm::On(tls) => DestinationTls::On(tls),
        }
    }
}

impl std::convert::From<DestinationTls> for TlsForm {
    fn from(tls: DestinationTls) -> TlsForm {
        match tls {
            DestinationTls::Off => TlsForm::Off(OffWord::Off),
            DestinationTls::On(tls) => TlsForm::On(tls),
        }
    }
}

impl JsonSchema for DestinationTls {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "OutTls".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        TlsForm::json_schema(generator)
    }
}

/// Appends `path` to the path of a URL, before its query.
pub fn with_path(url: &str, path: &str) -> String {
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    format!("{}{path}{query}", base.trim_end_matches('/'))
}
