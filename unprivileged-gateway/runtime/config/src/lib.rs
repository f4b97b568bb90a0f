//! Loads the configuration into one immutable value, or reports all of its errors together.
//!
//! Defaults, files, environment variables and flags are merged in this order, validated against the schema of the
//! types, and checked. [`Config`] consists of plain values that can be compared section by section, so that a reload
//! can detect what changed. A [`Finding`] is an error or warning with its position, and a [`Secret`] never prints its
//! value. Files that settings refer to are read by the component that uses them.
//!
//! # Where to start
//!
//! - A setting is declared in this file or in the module of its section, and its rules are beside `check/mod.rs`. The
//!   component that uses it copies it into its own settings.
//! - `destination_kind/mod.rs` lists the kinds of destination, `credential.rs` the kinds of credential, and
//!   `connection.rs` the keys of every connection.
//! - `known_secrets.rs` lists what is masked, and `secret_mask.rs` masks it in the text of other programs.

mod azure;
mod azure_defaults;
pub mod check;
mod checker;
mod cluster;
mod conditions;
mod connection;
mod container_rules;
mod credential;
mod derived_stages;
pub mod destination;
pub mod destination_kind;
mod edge;
mod environment;
mod expand;
mod file_version;
mod finding;
mod host_metrics;
mod kafka;
mod kafka_source;
mod known_secrets;
mod kubernetes;
mod kubernetes_job;
mod label_selector;
mod listener;
pub mod load;
mod local_sources;
mod loki_receiver;
mod mask;
mod memory;
mod misread;
mod node_logs;
mod oauth2;
mod parse;
mod pod_metadata;
mod print;
mod process;
mod profiles;
mod proxy_url;
mod receiver;
mod relabel;
pub mod restart_only;
mod routing;
mod sampling_policies;
pub mod schema;
mod scrape;
pub mod secret;
mod secret_mask;
mod secret_places;
mod section;
mod series_defaults;
pub mod server;
mod size_limit;
pub mod slow_file;
mod source;
mod source_labels;
mod span_metrics;
mod strict_yaml;
mod suggest;
mod syslog;
mod tail_sampling;
pub mod text_file;
mod translation;
pub mod unit;
mod url_mask;
mod usage;
mod validate;
pub mod yaml_reader;
mod yaml_tree;
pub mod yaml_writer;

pub use azure::{AzureAd, AzureApplication, AzureCloud, AzureIdentity, ManagedIdentity, WorkloadIdentity};
pub use check::STORAGE_BYTES_MIN;
pub use cluster::{Advertise, CLUSTER_PORT, Cluster, HAND_OVER_PORT, Seed, SeedKind, Transport};
pub use conditions::{Condition, Conditions};
pub use connection::{ClientTls, IpFamily, ProxyChoice, Route, TlsVersion, split_dns_target};
pub use container_rules::ContainerRules;
pub use credential::{Credential, CredentialSecret};
pub use derived_stages::{StageMetric, StageSum};
pub use destination::{Common, DestinationTls, OnQuarantineFull, OnRemove, OnWalFull, StartAt};
pub use destination_kind::archive::{Archive, ArchivePlace, AwsCredentials};
pub use destination_kind::edge::{Congestion, EdgeDestination, EdgeTransport};
pub use destination_kind::kafka::{KafkaCompression, KafkaDestination, KafkaEncoding, KafkaLimits, KafkaTopics};
pub use destination_kind::loki::{LineFormat, Loki, LokiLimits};
pub use destination_kind::otlp::{Compression, OtlpDestination, OtlpLimits, Protocol, served_signals};
pub use destination_kind::prometheus::{OFFER_PATH, Offer, OfferSettings};
pub use destination_kind::pyroscope::{Pyroscope, PyroscopeLimits};
pub use destination_kind::remote_write::{RemoteWrite, RemoteWriteLimits};
pub use destination_kind::{DestinationKind, DestinationRef, DestinationSettings, Destinations};
pub use edge::{EDGE_PORT, EdgeJoin, EdgeReceiver};
pub use file_version::FileVersion;
pub use finding::{Finding, Findings, Severity};
pub use ipc::no_break_space;
pub use kafka::{EventHubs, KafkaAccess, KafkaCluster, PasswordMechanism};
pub use kafka_source::{KafkaSource, MessageEncoding, SourceTopics};
pub use kubernetes::{AnnotatedPods, Api, Collectors, Kubernetes, Monitors, is_namespace};
pub use kubernetes_job::{AttachMetadata, KubernetesJob, Role, RoleObjects, RoleSelector};
pub use label_selector::LabelSelector;
pub use load::{Loaded, Override, OverrideValue, Request, load, load_sections, load_with_texts};
pub use local_sources::{LogFiles, Logs, PROBE_SOCKET, Pods, Probe, Scrape};
pub use loki_receiver::{LOKI_PORT, LokiReceiver};
pub use mask::secret_like;
pub use model::pod_metadata::MetadataTarget;
pub use node_logs::{Docker, EventFormat, Events, Journal, JournalSource, Priority};
pub use parse::Parse;
pub use pod_metadata::PodMetadata;
pub use process::{Records, Stage};
pub use profiles::{Cpu, ProfileRequests, ProfiledObjects, ProfiledPrograms, Profiles, Pull};
pub use proxy_url::{ProxyProtocol, ProxyUrl};
pub use receiver::{Access, Listener, REMOTE_WRITE_PORT, Receiver, RemoteWriteReceiver, TimeSource};
pub use sampling_policies::{CompiledSampling, InvalidSampling};
pub use strict_yaml::{SemanticError, StrictYaml};
pub use suggest::nearest;
pub use tail_sampling::TailSampling;

pub use environment::{Environment, FakeEnvironment, SystemEnvironment};
pub use host_metrics::{ContainerMetrics, HostMetrics, OwnMetrics};
pub use known_secrets::PARAMETER_LABEL_PREFIX;
pub use memory::{BUDGET_BYTES_DEFAULT, Memory};
pub use oauth2::OAuth2;
pub use relabel::{Relabel, RelabelAction, read_rules};
pub use routing::{HoldBack, Repeats, Routing, Tenant, TenantChoice};
pub use schema::published as schema;
pub use scrape::{
    FileSdJob, HTTP_SD_REFRESH, HttpSdJob, HttpSdRequest, PageFormat, SCRAPE_INTERVAL, SCRAPE_TIMEOUT, Scheme,
    ScrapeLimits, ScrapeSettings, StaticJob, TargetAccess, TargetAuth,
};
pub use secret::{MASK, SECRET_FILE_BYTES_MAX, Secret, SecretError, SecretSource};
pub use secret_mask::SecretMask;
pub use section::read_section;
pub use server::{Auth, Basic, ServerTls};
pub use source::{Layer, Place, Source, Sources};
pub use source_labels::LabelKeys;
pub use span_metrics::{DerivedSeries, ServiceGraph, SpanMetrics};
pub use syslog::{SyslogAuth, SyslogReceiver};
pub use translation::OtlpTranslation;
pub use url_mask::mask_url;
pub use usage::{Prices, Usage};

use model::signal::Signal;
pub use parse::local_zone;
use receiver::receiver_section;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use unit::{AddressOrOffText, AddressText, DurationText, PathText, SizeText};

/// The configuration of one gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "Bulkhead gateway configuration")]
pub struct Config {
    /// The name of this gateway, and how late its records may be.
    #[serde(default)]
    pub node: Node,
    /// The WAL, which stores every accepted record until it is delivered.
    #[serde(default)]
    pub storage: Storage,
    /// The memory limits for records in flight, and for what is derived from them.
    #[serde(default)]
    pub memory: Memory,
    /// The listener for the web UI, the API, health checks and metrics.
    #[serde(default)]
    pub http: Http,
    /// The connection to the probe. If not set, the gateway runs without a probe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
    /// Access to the Kubernetes API, which provides pod metadata and scrape targets. If not set, the API is not used
    /// for either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Kubernetes>,
    /// The listeners that receive data from senders.
    #[serde(default)]
    pub receive: Receive,
    /// The logs that this node collects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logs: Option<Logs>,
    /// The metrics that this node scrapes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrape: Option<Scrape>,
    /// The profiles that this node collects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profiles: Option<Profiles>,
    /// The prices with which the Usage page estimates costs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// The stages that are applied to records, in order, before they are stored. If not set, records are stored
    /// unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub process: Vec<Stage>,
    /// Metrics of the number and duration of spans, which include the spans that `process` drops. If not set, there are
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span_metrics: Option<SpanMetrics>,
    /// Metrics of the calls between services, which are derived from spans. If not set, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_graph: Option<ServiceGraph>,
    /// The destinations that records are delivered to.
    #[serde(default)]
    pub send: Destinations,
    /// The cluster of gateways that share scrape targets. If not set, this gateway scrapes every target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// The gateways to which this node reports its status. If not set, it reports only to those in `send.edge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<Fleet>,
    /// Shows recent records and the figures of services in the web UI. If a configuration file is used, it is
    /// disabled unless this section is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_view: Option<LocalView>,
}

/// The name of this gateway, and how late its records may be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The name that is shown in the web UI and in labels. It must be unique within a cluster. Defaults to
    /// `K8S_NODE_NAME`, or else to the host name. A cluster member without a probe always defaults to the host name.
    pub name: String,
    /// How long a record may wait for its sync if no sender waits for it, and until it is sent to another gateway, from
    /// 100ms to 1m. Higher values save writes to the disk and bytes on the link (docs/guides/edge.md).
    #[serde(with = "unit::duration", skip_serializing_if = "is_default_delay")]
    #[schemars(with = "DurationText", extend("default" = "1s"))]
    pub max_delay: Duration,
    /// For how long after a boot logs and metrics wait until the clock is set, from 10s to 1d. They then get their true
    /// times (docs/guides/storage.md#a-wrong-clock). By default they wait for 10m, and only if the clock is evidently
    /// behind.
    #[serde(with = "unit::duration_if_set", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<DurationText>")]
    pub wait_for_clock: Option<Duration>,
}

/// The default of `node.max_delay`.
pub const MAX_DELAY_DEFAULT: Duration = Duration::from_secs(1);

impl Default for Node {
    fn default() -> Node {
        Node { name: String::new(), max_delay: MAX_DELAY_DEFAULT, wait_for_clock: None }
    }
}

fn is_default_delay(delay: &Duration) -> bool {
    *delay == MAX_DELAY_DEFAULT
}

/// The WAL, which stores every accepted record until it is delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Storage {
    /// The storage directory. Defaults to `$STATE_DIRECTORY`, then `$XDG_STATE_HOME/bulkhead`, then
    /// `~/.local/state/bulkhead`.
    #[schemars(with = "PathText")]
    pub path: PathBuf,
    /// The maximum disk space for all signals and the quarantine together, at least 16MiB per shard. Higher values
    /// cover longer outages of a backend. When the space is used up, senders are refused.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max: u64,
    /// The maximum time for which requests are batched into one `fdatasync`, at most 1s. Higher values use less CPU and
    /// delay responses. The default shrinks to 5ms while senders are blocked on their responses. A single such
    /// sender does not wait at all.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub commit_window: Duration,
    /// Compress logs, traces and OTLP metrics on disk with LZ4, which saves disk space and uses more CPU. Scraped
    /// series are always compressed.
    pub compress: bool,
    /// The number of WALs for logs and traces that arrive as OTLP, from 1 to 64. Each shard has its own writer and one
    /// thread per destination, so more shards use more cores. The sender's address selects the shard, so they help only
    /// with many senders.
    pub shards: u16,
    /// How long to keep records after delivery, as a map from `logs`, `traces`, `metrics` or `profiles` to a duration.
    /// They are deleted earlier if the space is needed. By default, only the logs and spans that a
    /// destination holds back are retained, for 6h, and the spans of `tail_sampling`, for its `late_window`.
    #[serde(with = "unit::durations", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<Signal, DurationText>")]
    pub retain: BTreeMap<Signal, Duration>,
    /// Set this to `true` if the directory is lost when the gateway exits, as an `emptyDir` or a container's own disk
    /// is. The gateway then hands its backlog over to another cluster member at every stop.
    pub ephemeral: bool,
    /// If one change replaces backends with a `send.edge`, or the reverse, send the waiting records the new way and
    /// forget the removed destinations. Otherwise these keep their backlogs, because they may return.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub reroute_backlog: bool,
}

/// The maximum `storage.shards`.
pub const SHARDS_MAX: u16 = 64;

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            path: PathBuf::new(),
            max: 8 << 30,
            commit_window: Duration::from_millis(32),
            compress: false,
            shards: 1,
            retain: BTreeMap::new(),
            ephemeral: false,
            reroute_backlog: false,
        }
    }
}

/// The gateways to which this node reports its status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fleet {
    /// The URL of their `http.listen`, such as `http://gateways:12345`. Each report is sent to every address of the
    /// name.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// A file with the key of their `http.fleet_key_file`, which encrypts the reports and the queries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
    /// A file with the token of their `http.auth`, instead of the key. It allows everything, and is sent with each
    /// report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub bearer_file: Option<PathBuf>,
    /// TLS settings for an `https://` URL. If not set, the system's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Lets the users of those gateways search and release the records of this node and of the nodes that allow it the
    /// same, and see their services, targets and usage. This node opens the connections for that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub allow_queries: bool,
}

/// The listener for the web UI, the API, health checks and metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Http {
    /// The address to listen on.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// The host names by which browsers may reach the gateway, in addition to `localhost` and its IP address. Web pages
    /// on these hosts may also send OTLP.
    pub hosts: Vec<String>,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication for the web UI and the API. If not set, they require the token that the gateway generates in the
    /// file `token` of `storage.path`.
    #[serde(skip_serializing_if = "Auth::is_unset")]
    pub auth: Auth,
    /// A file with a second token, which allows only reading: the web UI, searches, and every other GET request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub read_token_file: Option<PathBuf>,
    /// A file with the key of the nodes that report to this gateway, of at least 32 characters. It allows only
    /// reporting, and responding to queries.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub fleet_key_file: Option<PathBuf>,
    /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cleartext: bool,
}

/// The default ports of the web UI, OTLP over gRPC, and OTLP over HTTP.
pub const HTTP_PORT: u16 = 12345;
pub const OTLP_GRPC_PORT: u16 = 4317;
pub const OTLP_HTTP_PORT: u16 = 4318;

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

impl Default for Http {
    fn default() -> Http {
        Http {
            listen: loopback(HTTP_PORT),
            hosts: Vec::new(),
            tls: None,
            auth: Auth::Unset,
            read_token_file: None,
            fleet_key_file: None,
            allow_cleartext: false,
        }
    }
}

/// The listeners that receive data from senders, and the consumers of Kafka.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Receive {
    /// Receive OTLP over gRPC and HTTP. `{}` listens on ports 4317 and 4318 on loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp: Option<Otlp>,
    /// Receive Prometheus remote write 1.0 and 2.0. `{}` listens on port 9201 on loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote_write: Option<RemoteWriteReceiver>,
    /// Receive logs through Loki's push API. `{}` listens on port 3500 on loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loki: Option<LokiReceiver>,
    /// Receive syslog over UDP, TCP and TLS. Each entry is a listener with a name of your choice.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub syslog: std::collections::BTreeMap<String, SyslogReceiver>,
    /// Read topics of Kafka or Azure Event Hubs. Each entry is a source with a name of your choice.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub kafka: std::collections::BTreeMap<String, KafkaSource>,
    /// Receive records from other gateways, over QUIC with mutual TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge: Option<EdgeReceiver>,
}

impl Receive {
    /// The sections that take requests over HTTP or gRPC.
    fn receivers(&self) -> Vec<receiver::Receiver<'_>> {
        // The pattern names every field, so that a new section does not compile until it is listed.
        let Receive { otlp, remote_write, loki, syslog: _, kafka: _, edge: _ } = self;
        let otlp = otlp.iter().map(Otlp::receiver);
        let loki = loki.iter().map(LokiReceiver::receiver);
        otlp.chain(remote_write.iter().map(RemoteWriteReceiver::receiver)).chain(loki).collect()
    }

    fn tenant_headers(&mut self) -> impl Iterator<Item = &mut Option<String>> {
        let Receive { otlp, remote_write, loki, syslog: _, kafka: _, edge: _ } = self;
        let otlp = otlp.iter_mut().map(|it| &mut it.tenant_header);
        let remote_write = remote_write.iter_mut().map(|it| &mut it.tenant_header);
        otlp.chain(remote_write).chain(loki.iter_mut().map(|it| &mut it.tenant_header))
    }

    /// The section and the `max_request` of each receiver.
    fn request_limits(&mut self) -> Vec<(std::borrow::Cow<'static, str>, &mut u64)> {
        let Receive { otlp, remote_write, loki, syslog: _, kafka: _, edge: _ } = self;
        let otlp = otlp.iter_mut().map(|it| (it.receiver().access.section, &mut it.max_request));
        let remote_write = remote_write.iter_mut().map(|it| (it.receiver().access.section, &mut it.max_request));
        let loki = loki.iter_mut().map(|it| (it.receiver().access.section, &mut it.max_request));
        otlp.chain(remote_write).chain(loki).collect()
    }

    /// The addresses of the sections that have a protocol of their own.
    fn other_listeners(&self) -> Vec<receiver::Listener<'_>> {
        self.syslog.iter().flat_map(|(name, syslog)| syslog.listeners(name)).collect()
    }
}

receiver_section! {
    /// The OTLP listeners.
    pub struct Otlp {
        /// The address for OTLP over gRPC, or `off`. If only one of `grpc` and `http` is set, the other is off.
        #[serde(with = "unit::address_or_off")]
        #[schemars(with = "AddressOrOffText")]
        pub grpc: Option<SocketAddr> = Some(loopback(OTLP_GRPC_PORT)),
        /// The address for OTLP over HTTP, or `off`.
        #[serde(with = "unit::address_or_off")]
        #[schemars(with = "AddressOrOffText")]
        pub http: Option<SocketAddr> = Some(loopback(OTLP_HTTP_PORT)),
    }
    /// The maximum size of a request after decompression. Larger requests are refused. It must not exceed half of
    /// `memory.budget`.
    max_request,
    /// How long a connection is used before it is closed gracefully, at least 1s. Lower values spread senders over new
    /// replicas sooner, at the cost of more reconnects.
    max_connection_age,
    /// The maximum number of open connections, for both listeners together. Further connections are closed after one
    /// request.
    max_connections,
    /// Serve both listeners over TLS with this certificate. If not set, connections are unencrypted.
    tls,
    /// Authentication of senders. It is required unless both listeners are on loopback.
    auth,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. This gives a
    /// load balancer time to remove it.
    shutdown_delay,
}

/// The default `receive.otlp.max_request`.
pub const REQUEST_BYTES_DEFAULT: u64 = 16 << 20;

/// Shows recent records and the figures of services in the web UI.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LocalView {
    /// The size of the local view, at least 1MiB. Samples and profiles take up to this much memory, in addition to
    /// `memory.budget`. Log lines and spans are read from the WAL, up to half this size of each. If it is too low, the
    /// view covers less than `window`.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max: u64,
    /// How far back the local view reaches, from 1s to 1d.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub window: Duration,
}

impl Default for LocalView {
    fn default() -> LocalView {
        LocalView { max: 64 << 20, window: Duration::from_secs(900) }
    }
}
