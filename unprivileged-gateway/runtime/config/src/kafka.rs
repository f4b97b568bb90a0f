//! How a Kafka cluster or a namespace of Azure Event Hubs is reached, which `send.kafka` and `receive.kafka` share.
//!
//! The credential decides the SASL mechanism: `basic` is PLAIN or SCRAM, and every kind of token is OAUTHBEARER.
//! Limitation: librdkafka supports no proxy, and takes the server's name and the TLS versions from no setting.

use crate::azure_defaults::VariableDefault;
use crate::checker::Checker;
use crate::server::one_of;
use crate::unit::PathText;
use crate::yaml_tree::{Entry, Node, Value, join};
use crate::{Basic, ClientTls, Common, Credential, CredentialSecret, DestinationTls, Secret, SecretSource};
use http::uri::Authority;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const EVENT_HUBS_DOMAIN: &str = "servicebus.windows.net";
const EVENT_HUBS_PORT: u16 = 9093;
/// The user whose password is a connection string.
const EVENT_HUBS_USER: &str = "$ConnectionString";
/// Event Hubs delays its responses while it throttles, and Microsoft recommends waiting this long.
const EVENT_HUBS_TIMEOUT: &str = "60s";
const TOPIC_BYTES_MAX: usize = 249;

// A doc comment would replace the description of the sections that include these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KafkaCluster {
    /// The brokers to connect to first, as `HOST:PORT`. They require `tls`. Either this or `event_hubs` must be set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<String>,
    /// A namespace of Azure Event Hubs, whose event hubs are the topics. It sets the address, TLS and the limits of
    /// that service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_hubs: Option<EventHubs>,
    /// The SASL mechanism with which the user and password of `basic` are sent. Defaults to `plain`. A token is always
    /// sent with OAUTHBEARER.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<PasswordMechanism>,
}

/// A namespace of Azure Event Hubs. It needs a connection string, or `azuread` beside this section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventHubs {
    /// The name of the namespace in Azure's public cloud, or else its host name with an optional port.
    pub namespace: String,
    /// The connection string of a shared access policy. Prefer `connection_string_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection_string: Option<Secret>,
    /// The file that contains the connection string of a shared access policy. It may change while the gateway runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub connection_string_file: Option<PathBuf>,
}

/// A SASL mechanism for a user and a password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum PasswordMechanism {
    #[default]
    Plain,
    ScramSha256,
    ScramSha512,
}

/// What a client needs to connect. The section `event_hubs` has been turned into ordinary settings.
#[derive(Clone, Debug, PartialEq)]
pub struct KafkaAccess {
    pub brokers: Vec<String>,
    pub mechanism: PasswordMechanism,
    /// Only its `tls`, its credential, its `ip_family` and its `timeout` apply.
    pub common: Common,
}

impl KafkaAccess {
    pub fn tls(&self) -> Option<&ClientTls> {
        if let Some(DestinationTls::On(tls)) = &self.common.tls { Some(tls) } else { None }
    }

    /// Returns the brokers for messages.
    pub fn address(&self) -> String {
        self.brokers.join(",")
    }
}

impl EventHubs {
    fn connection_string(&self) -> Option<SecretSource> {
        one_of(self.connection_string.clone(), self.connection_string_file.clone())
    }
}

/// Returns the broker of a namespace as `HOST:PORT`.
fn broker_of(namespace: &str) -> String {
    if namespace.contains(':') {
        namespace.to_owned()
    } else if namespace.contains('.') {
        format!("{namespace}:{EVENT_HUBS_PORT}")
    } else {
        format!("{namespace}.{EVENT_HUBS_DOMAIN}:{EVENT_HUBS_PORT}")
    }
}

fn is_broker(address: &str) -> bool {
    let Ok(authority) = address.parse::<Authority>() else { return false };
    !address.contains(['@', ',']) && !authority.host().is_empty() && authority.port_u16().is_some_and(|port| port > 0)
}

impl KafkaCluster {
    pub fn access(&self, common: &Common) -> KafkaAccess {
        let mut common = common.clone();
        let mechanism = self.sasl.unwrap_or_default();
        let Some(event_hubs) = &self.event_hubs else {
            return KafkaAccess { brokers: self.brokers.clone(), mechanism, common };
        };

        common.tls.get_or_insert(DestinationTls::On(ClientTls::default()));
        if let Some(password) = event_hubs.connection_string() {
            common.credential = Credential::Basic(Basic { user: EVENT_HUBS_USER.to_owned(), password });
        }
        KafkaAccess { brokers: vec![broker_of(&event_hubs.namespace)], mechanism, common }
    }

    /// Returns the connection string, if there is one.
    pub fn secrets(&self) -> Vec<CredentialSecret> {
        let Some(source) = self.event_hubs.as_ref().and_then(EventHubs::connection_string) else { return Vec::new() };
        let key = match source {
            SecretSource::Inline(_) => "event_hubs.connection_string",
            SecretSource::File(_) => "event_hubs.connection_string_file",
        };
        vec![CredentialSecret { key, source }]
    }

    /// `path` is the key of the source or the destination.
    pub(crate) fn check(&self, checker: &mut Checker<'_>, path: &str, common: &Common) {
        match &self.event_hubs {
            Some(event_hubs) => self.check_event_hubs(event_hubs, checker, path, common),
            None => self.check_brokers(checker, path, common),
        }
        if self.sasl.is_some() && !matches!(common.credential, Credential::Basic(_)) {
            let at = join(path, "sasl");
            let help = "add `basic: { user: NAME, password_file: PATH }`, or remove `sasl`";
            checker.error(&at, format!("`{at}` has no effect without `basic`"), help);
        }

        let Some(DestinationTls::On(tls)) = &common.tls else { return };
        let unsupported = [
            ("server_name", tls.server_name.is_some()),
            ("min_version", tls.min_version.is_some()),
            ("max_version", tls.max_version.is_some()),
        ];
        for (key, _) in unsupported.into_iter().filter(|(_, is_set)| *is_set) {
            let at = format!("{path}.tls.{key}");
            checker.error(&at, format!("`{at}` is not supported for Kafka"), "remove it");
        }
    }

    fn check_brokers(&self, checker: &mut Checker<'_>, path: &str, common: &Common) {
        if self.brokers.is_empty() && !checker.has_tainted_part(path) {
            let help = "set `brokers: [ HOST:PORT ]`, or `event_hubs: { namespace: NAME }`";
            return checker.error(path, format!("`{path}` has no brokers"), help);
        }
        for (index, _) in self.brokers.iter().enumerate().filter(|(_, broker)| !is_broker(broker)) {
            let at = format!("{path}.brokers.{index}");
            let help = "write one broker in each entry, without a scheme, such as kafka:9092";
            checker.error(&at, format!("`{at}` is not HOST:PORT"), help);
        }

        let sends_secret = common.credential != Credential::None && self.sasl.unwrap_or_default() == Default::default();
        match common.tls {
            None if !checker.is_tainted(&join(path, "tls")) => {
                let help = "add `tls: {}` to use TLS with the system's CAs, or `tls: off` to connect unencrypted";
                checker.error(path, format!("`{path}` does not specify whether to use TLS"), help);
            }
            Some(DestinationTls::Off) if sends_secret => {
                let message = format!("the credential of `{path}` is sent over the network unencrypted");
                checker.warning(&join(path, "tls"), message, "use a listener with TLS, or SCRAM");
            }
            _ => {}
        }
    }

    fn check_event_hubs(&self, event_hubs: &EventHubs, checker: &mut Checker<'_>, path: &str, common: &Common) {
        let section = join(path, "event_hubs");
        if !self.brokers.is_empty() {
            let message = format!("`{path}.brokers` and `{section}` are mutually exclusive");
            checker.error(&join(path, "brokers"), message, "remove one of them");
        }
        if event_hubs.namespace.is_empty() || !is_broker(&broker_of(&event_hubs.namespace)) {
            let at = join(&section, "namespace");
            let help = "write it without a scheme or a path, such as contoso or contoso.servicebus.windows.net";
            checker.error(&at, format!("`{at}` is neither the name nor the host of a namespace"), help);
        }
        if common.tls == Some(DestinationTls::Off) {
            let at = join(path, "tls");
            checker.error(&at, format!("`{at}` is off, but Event Hubs requires TLS"), "remove it");
        }

        let credentials = [
            event_hubs.connection_string.is_some(),
            event_hubs.connection_string_file.is_some(),
            common.credential != Credential::None,
        ];
        if credentials.into_iter().filter(|is_set| *is_set).count() != 1 && !checker.has_tainted_part(path) {
            let help = format!("set either `{section}.connection_string_file` or `{path}.azuread`");
            checker.error(&section, format!("`{section}` needs exactly one credential"), help);
        }
        if event_hubs.connection_string.is_some() {
            checker.inline_secret(&join(&section, "connection_string"), "connection_string_file");
        }
    }
}

/// Checks the name of a topic at the path `at`.
pub(crate) fn check_topic(checker: &mut Checker<'_>, at: &str, topic: &str) {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if matches!(topic, "" | "." | "..") || topic.len() > TOPIC_BYTES_MAX || !topic.bytes().all(is_allowed) {
        let help = format!("use at most {TOPIC_BYTES_MAX} letters, digits, `.`, `_` and `-`");
        checker.error(at, format!("`{at}` is not a valid name of a topic"), help);
    }
}

/// Returns the defaults of each source and destination that has `event_hubs`.
pub(crate) fn defaults(tree: &Node) -> Vec<VariableDefault> {
    let mut defaults = Vec::new();
    for section in ["receive", "send"] {
        let entries = tree.entry(section).and_then(|section| section.node.entry("kafka"));
        let Some(Value::Map(entries)) = entries.map(|entry| &entry.node.value) else { continue };

        for Entry { key: name, node, .. } in entries {
            let namespace = node.entry("event_hubs").and_then(|event_hubs| event_hubs.node.entry("namespace"));
            let Some(Value::Scalar(namespace)) = namespace.map(|entry| &entry.node.value) else { continue };
            let mut add = |keys: &[&str], value: String| {
                let path = [section, "kafka", name].into_iter().chain(keys.iter().copied()).map(str::to_owned);
                defaults.push(VariableDefault { path: path.collect(), value, variable: "Event Hubs" });
            };

            if node.entry("azuread").is_some() {
                let broker = broker_of(&namespace.text);
                let host = broker.rsplit_once(':').map_or("", |(host, _)| host);
                add(&["azuread", "scope"], format!("https://{host}/.default"));
            }
            if section == "send" {
                add(&["timeout"], EVENT_HUBS_TIMEOUT.to_owned());
                add(&["compression"], "none".to_owned());
            }
        }
    }
    defaults
}

#[cfg(test)]
mod tests {
    use crate::{Config, Credential, FakeEnvironment, KafkaCompression, Request, load};
    use std::time::Duration;

    /// Returns the configuration if it is valid, and the texts of its errors and warnings.
    fn loaded(text: &str) -> (Option<Config>, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("storage: {{ path: /nowhere }}\nlocal_view: {{}}\n{text}")).unwrap();
        match load(&Request { files: vec![file.path().into()], ..Request::default() }, &FakeEnvironment::default()) {
            Ok(loaded) => (Some(loaded.config), loaded.findings.render()),
            Err(findings) => (None, findings.to_string()),
        }
    }

    fn destination(keys: &str) -> String {
        format!("receive: {{ otlp: {{}} }}\nsend: {{ kafka: {{ a: {{ {keys} }} }} }}")
    }

    fn source(keys: &str) -> String {
        format!("receive: {{ kafka: {{ a: {{ {keys} }} }} }}")
    }

    #[test]
    fn a_namespace_and_an_identity_are_enough_for_event_hubs() {
        let keys = "event_hubs: { namespace: contoso }, azuread: {}";
        let (config, findings) = loaded(&destination(keys));
        let to = config.unwrap_or_else(|| panic!("{findings}")).send.kafka.remove("a").unwrap();
        assert_eq!((to.compression, to.common.timeout), (KafkaCompression::None, Duration::from_secs(60)));

        let (config, findings) = loaded(&source(&format!("{keys}, topics: {{ logs: [ t ] }}")));
        let from = config.unwrap_or_else(|| panic!("{findings}")).receive.kafka.remove("a").unwrap();
        for access in [to.access(), from.access()] {
            assert_eq!(access.brokers, ["contoso.servicebus.windows.net:9093"]);
            assert!(access.tls().is_some());
            let Credential::AzureAd(azure) = access.common.credential else { panic!() };
            assert_eq!(azure.scope(), "https://contoso.servicebus.windows.net/.default");
        }
    }

    #[test]
    fn mistakes_in_the_connection_are_found_on_both_sides() {
        for (keys, expected) in [
            ("tls: off", "has no brokers"),
            ("brokers: [ 'k:1' ]", "does not specify whether to use TLS"),
            ("brokers: [ k ], tls: off", "is not HOST:PORT"),
            ("brokers: [ 'a:1,b:1' ], tls: off", "is not HOST:PORT"),
            ("brokers: [ 'ssl://me:hunter2@k:1' ], tls: off", "is not HOST:PORT"),
            ("brokers: [ 'k:1' ], tls: off, sasl: scram_sha256", "has no effect without `basic`"),
            ("brokers: [ 'k:1' ], tls: off, bearer_file: /t", "unencrypted"),
            ("brokers: [ 'k:1' ], tls: { server_name: k }", "is not supported for Kafka"),
            ("brokers: [ 'k:1' ], tls: { cert_file: /c }", "only one of `cert_file` and `key_file`"),
            ("event_hubs: { namespace: a }", "needs exactly one credential"),
            ("event_hubs: { namespace: a, connection_string: hunter2 }", "stored inline"),
            ("event_hubs: { namespace: 'sb://a/', connection_string_file: /c }", "neither the name nor the host"),
            ("event_hubs: { namespace: a, connection_string_file: /c }, tls: off", "requires TLS"),
        ] {
            for text in [destination(keys), source(&format!("{keys}, topics: {{ logs: [ t ] }}"))] {
                let (_, findings) = loaded(&text);
                assert!(findings.contains(expected) && !findings.contains("hunter2"), "{text}: {findings}");
            }
        }
    }

    #[test]
    fn mistakes_in_topics_and_encodings_are_found() {
        let to = |keys| destination(&format!("brokers: [ 'k:1' ], tls: off, {keys}"));
        let from = |keys| source(&format!("brokers: [ 'k:1' ], tls: off, {keys}"));
        let hub = |keys| destination(&format!("event_hubs: {{ namespace: a }}, azuread: {{}}, {keys}"));
        for (text, expected) in [
            (to("encoding: json"), "carries only logs"),
            (to("signals: [ profiles ]"), "cannot send profiles"),
            (to("topics: { logs: 'a b' }"), "not a valid name of a topic"),
            (to("topics: { logs: a, traces: a }"), "the same topic"),
            (to("signals: [ logs ], key_by_trace: true"), "does not send traces"),
            (to("proxy: 'http://p'"), "does not apply to Kafka"),
            (hub("compression: zstd"), "supports only gzip"),
            (hub("limits: { message: 2MiB }"), "closes the connection"),
            (from("topics: {}"), "has no topic"),
            (from("topics: { traces: [ a ] }, encoding: lines"), "carries only logs"),
            (from("topics: { logs: [ a ], traces: [ a ] }"), "the same topic"),
            (from("topics: { logs: [ a ] }, labels: { a: b }"), "has no effect"),
            (from("topics: { logs: [ a ] }, encoding: lines, field_labels: { a: topik }"), "did you mean `topic`?"),
        ] {
            let (_, findings) = loaded(&text);
            assert!(findings.contains(expected), "{text}: {findings}");
        }
        for text in [to("signals: [ logs ], encoding: json"), from("topics: { logs: [ '^a.*' ] }, encoding: lines")] {
            assert_eq!(loaded(&text).1, "", "{text}");
        }
    }

    #[test]
    fn series_go_to_kafka_if_nothing_else_takes_them() {
        let (config, findings) =
            loaded(&format!("scrape: {{ host: {{}} }}\n{}", destination("brokers: [ 'k:1' ], tls: off")));
        assert!(config.unwrap_or_else(|| panic!("{findings}")).send.kafka["a"].series);
    }
}
