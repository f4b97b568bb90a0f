//! Settings of destinations: one struct for each kind of backend, and the settings that they share.
//!
//! In the file, the kind is a key below `send` and the name is the key below that. Together they identify the
//! destination in the WAL.

use crate::credential::{Credential, CredentialKeys};
use crate::secret::{SecretSource, SourceForm};
use crate::unit::{self, DurationText, SizeText};
use crate::{ClientTls, Conditions, HoldBack, Repeats, Route, Tenant};
use logs::chunk::FileLabels;
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A destination that receives logs through Loki's push API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Loki {
    /// The full push URL, such as `http://loki:3100/loki/api/v1/push`.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Labels to add to every stream. A record's own label of the same name takes precedence. Labels with an empty
    /// value are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// The format of the line for an OTLP log record. `body` sends the body, with the other fields as structured
    /// metadata. `alloy_json` sends the record as JSON, as Alloy does.
    #[serde(default)]
    pub line: LineFormat,
    /// The labels of OTLP log records, as pairs of `LABEL: RESOURCE_ATTRIBUTE`. They replace the default labels. With
    /// `line: alloy_json`, they replace `namespace`, `pod`, `container` and `app`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, unit::FreeText>>")]
    pub attribute_labels: Option<BTreeMap<String, String>>,
    /// The limits of this Loki. Records that exceed them are truncated or quarantined before they are sent.
    #[serde(default)]
    pub limits: LokiLimits,
    #[serde(flatten)]
    pub common: Common,
}

impl Loki {
    /// Returns the encoder's options. Together with the WAL records, they determine every byte that is sent.
    pub fn encoder_options(&self, files: Arc<FileLabels>) -> logs::loki::Options {
        let by_attribute = |(label, attribute): (&String, &String)| (attribute.clone(), label.clone());
        logs::loki::Options {
            files,
            attribute_labels: self.attribute_labels.as_ref().map(|all| all.iter().map(by_attribute).collect()),
            external_labels: self.external_labels.iter().map(|(k, v)| (k.clone(), v.clone())).collect(),
            line: match self.line {
                LineFormat::Body => logs::loki::LineFormat::Body,
                LineFormat::AlloyJson => logs::loki::LineFormat::AlloyJson,
            },
            limits: logs::loki::Limits {
                line_bytes: self.limits.line as usize,
                label_names: self.limits.label_names as usize,
                label_name_bytes: self.limits.label_name as usize,
                label_value_bytes: self.limits.label_value as usize,
                metadata_bytes: self.limits.metadata as usize,
                metadata_entries: self.limits.metadata_entries as usize,
            },
        }
    }
}

/// The format of the line for an OTLP log record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum LineFormat {
    #[default]
    Body,
    AlloyJson,
}

/// The limits of a Loki destination. The defaults match Loki's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LokiLimits {
    /// The maximum size of a line. Longer lines are truncated, marked and counted.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub line: u64,
    /// The maximum number of labels per stream.
    pub label_names: u32,
    /// The maximum length of a label name.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// The maximum length of a label value.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
    /// The maximum size of an entry's structured metadata, counting names and values. Long values are truncated to fit.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub metadata: u64,
    /// The maximum number of structured metadata pairs per entry. The longest pairs are omitted to fit. Use 0 if this
    /// Loki does not store structured metadata.
    pub metadata_entries: u32,
    /// How long to retry a stream that is rate-limited, times out or gets 502 to 504 while other streams succeed. It is
    /// then quarantined.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub stream_patience: Duration,
}

impl Default for LokiLimits {
    fn default() -> LokiLimits {
        LokiLimits {
            line: 256 * 1024,
            label_names: 15,
            label_name: 1024,
            label_value: 2048,
            metadata: 64 * 1024,
            metadata_entries: 128,
            stream_patience: Duration::from_secs(600),
        }
    }
}

/// A destination that receives profiles through Pyroscope's push API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pyroscope {
    /// The base URL, such as `http://pyroscope:4040`. The path `/push.v1.PusherService/Push` is appended.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Labels to add to every profile. They replace a profile's own label of the same name. Labels with an empty value
    /// are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "unit::filled_labels")]
    #[schemars(with = "BTreeMap<String, unit::FreeText>")]
    pub external_labels: BTreeMap<String, String>,
    /// The limits of this Pyroscope. Profiles that exceed them are quarantined without being sent.
    #[serde(default)]
    pub limits: PyroscopeLimits,
    #[serde(flatten)]
    pub common: Common,
}

/// The limits of a Pyroscope destination. The defaults match Pyroscope's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PyroscopeLimits {
    /// Deprecated: this key has no effect, because each profile is sent in a separate request.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub request: u64,
    /// The maximum size of a profile before compression.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub profile: u64,
    /// The maximum number of labels per profile.
    pub label_names: u32,
    /// The maximum length of a label name.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_name: u64,
    /// The maximum length of a label value.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub label_value: u64,
}

impl Default for PyroscopeLimits {
    fn default() -> PyroscopeLimits {
        PyroscopeLimits { request: 4 << 20, profile: 4 << 20, label_names: 30, label_name: 1024, label_value: 2048 }
    }
}

/// A destination that receives OTLP.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OtlpDestination {
    /// The address as `HOST:PORT`, which requires `tls`, or as a URL. With `protocol: http`, the path of the signal is
    /// appended: `/v1/logs`, `/v1/traces`, `/v1/metrics` or `/v1development/profiles`.
    #[schemars(extend("format" = "endpoint"))]
    pub endpoint: String,
    /// Whether to send OTLP over gRPC, or over HTTP with protobuf bodies.
    #[serde(default)]
    pub protocol: Protocol,
    /// The signals to send. `profiles` is not in the default, because its OTLP format is not stable yet.
    #[serde(default = "served_signals")]
    pub signals: Vec<Signal>,
    /// The tenant ID, which is sent in the `X-Scope-OrgID` header, or a map that chooses one for each record. If not
    /// set, the header is omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// Also send scraped series, and series received through remote write, as OTLP metrics. It is `true` by
    /// default if the gateway has such series, and no other kind of destination takes them.
    #[serde(default)]
    pub series: bool,
    /// The compression of request bodies. `none` uses the least CPU and the most bandwidth.
    #[serde(default)]
    pub compression: Compression,
    /// The limits of this backend.
    #[serde(default)]
    pub limits: OtlpLimits,
    /// Send only the traces that policies select, once all their spans have arrived (docs/guides/tail-sampling.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail_sampling: Option<crate::TailSampling>,
    #[serde(flatten)]
    pub common: Common,
}

/// The limits of an OTLP destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OtlpLimits {
    /// The maximum size of a request before compression. Larger requests are split. It should not exceed the backend's
    /// own limit.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub request: u64,
}

impl Default for OtlpLimits {
    /// gRPC servers accept 4 MiB by default.
    fn default() -> OtlpLimits {
        OtlpLimits { request: 4 * 1024 * 1024 }
    }
}

/// Returns the signals that are stable in OTLP.
pub fn served_signals() -> Vec<Signal> {
    vec![Signal::Logs, Signal::Traces, Signal::Metrics]
}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Protocol {
    #[default]
    Grpc,
    Http,
}

/// The compression of OTLP request bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Compression {
    None,
    #[default]
    Gzip,
    Zstd,
}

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

/// Returns the endpoint as a URL. `host:port` uses `https` unless `tls` is `off`.
pub fn url_of(destination: &OtlpDestination) -> String {
    if destination.endpoint.contains("://") {
        destination.endpoint.clone()
    } else if destination.common.tls == Some(DestinationTls::Off) {
        format!("http://{}", destination.endpoint)
    } else {
        format!("https://{}", destination.endpoint)
    }
}

/// The path that is appended to the URL of a Pyroscope destination.
pub const PATH: &str = "/push.v1.PusherService/Push";

/// Returns the URL that profiles are pushed to.
pub fn push_url(config: &Pyroscope) -> String {
    with_path(&config.url, PATH)
}

/// Returns the path of a signal, such as `/v1/traces`, if an OTLP endpoint ends in one.
pub(crate) fn signal_path_in(endpoint: &str) -> Option<&'static str> {
    let path = endpoint.split('?').next().unwrap_or_default().trim_end_matches('/');
    ["/v1/logs", "/v1/traces", "/v1/metrics", "/v1development/profiles"].into_iter().find(|end| path.ends_with(end))
}

/// Appends `path` to the path of a URL, before its query.
pub fn with_path(url: &str, path: &str) -> String {
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    format!("{}{path}{query}", base.trim_end_matches('/'))
}
