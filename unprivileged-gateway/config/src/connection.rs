//! Settings of outgoing connections, which destinations, scrape jobs and token requests share, and their checks.

use crate::checker::Checker;
use crate::proxy_url::ProxyUrl;
use crate::unit::PathText;
use crate::validate::join;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// TLS settings of a client. With `{}`, the system's CAs are trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientTls {
    /// The PEM file with the CAs to trust, or with the server's own certificate. If not set, the system's CAs are
    /// trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub ca_file: Option<PathBuf>,
    /// The PEM file with the client certificate, for mutual TLS. It requires `key_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub cert_file: Option<PathBuf>,
    /// The PEM file with the client's private key, for mutual TLS. It requires `cert_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
    /// The name that is sent in the handshake (SNI) and expected in the server's certificate. Defaults to the host of
    /// the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Disables verification of the server's certificate. The connection is encrypted, but the server is not
    /// authenticated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub insecure: bool,
    /// The minimum TLS version. Defaults to `TLS12`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_version: Option<TlsVersion>,
    /// The maximum TLS version. Defaults to `TLS13`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_version: Option<TlsVersion>,
}

/// A TLS version, named as in Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(inline)]
pub enum TlsVersion {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

impl TlsVersion {
    pub fn name(self) -> &'static str {
        match self {
            TlsVersion::Tls10 => "TLS10",
            TlsVersion::Tls11 => "TLS11",
            TlsVersion::Tls12 => "TLS12",
            TlsVersion::Tls13 => "TLS13",
        }
    }
}

// How a server is reached. A doc comment would replace the description of the sections that include these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Route {
    /// The URL of an HTTP, HTTPS or SOCKS5 proxy, `off` for no proxy, or `environment` to use `HTTPS_PROXY` and related
    /// variables. Defaults to `environment` for destinations and token servers, and to `off` for scraping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub proxy: Option<String>,
    /// The file that contains the password of the user in the proxy's URL, without percent-encoding. It is read at each
    /// use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub proxy_password_file: Option<PathBuf>,
    /// A comma-separated list of hosts, domains and CIDR ranges that are reached without the proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_proxy: Option<String>,
    /// Resolve host names to addresses of this family only. If not set, both families are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family: Option<IpFamily>,
}

/// A family of IP addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum IpFamily {
    Ipv4,
    Ipv6,
}

/// The parsed value of `proxy`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ProxyChoice {
    #[default]
    Off,
    Environment,
    /// The URL may be invalid, and may contain a password.
    Url(crate::Secret),
}

impl Route {
    /// Returns the parsed value of `proxy`, if it is set.
    pub fn proxy_choice(&self) -> Option<ProxyChoice> {
        Some(match self.proxy.as_deref()? {
            "off" => ProxyChoice::Off,
            "environment" => ProxyChoice::Environment,
            url => ProxyChoice::Url(crate::Secret::new(url)),
        })
    }

    /// Whether the proxy is reached over TLS, so that `tls` has an effect also on an `http://` address.
    pub(crate) fn has_tls_proxy(&self) -> bool {
        self.proxy.as_ref().is_some_and(|url| url.starts_with("https://"))
    }
}

/// Splits a target of the form `dns+NAME:PORT`, `dns4+NAME:PORT` or `dns6+NAME:PORT` into the address family that it
/// asks for and `NAME:PORT`.
pub fn split_dns_target(target: &str) -> Option<(Option<IpFamily>, &str)> {
    match target.split_once('+')? {
        ("dns", rest) => Some((None, rest)),
        ("dns4", rest) => Some((Some(IpFamily::Ipv4), rest)),
        ("dns6", rest) => Some((Some(IpFamily::Ipv6), rest)),
        _ => None,
    }
}

/// Checks the section `tls` at the path `at`.
pub(crate) fn check_tls(checker: &mut Checker<'_>, at: &str, tls: &ClientTls) {
    if tls.cert_file.is_some() != tls.key_file.is_some() {
        let message = format!("`{at}` has only one of `cert_file` and `key_file`");
        checker.error(at, message, "a client certificate needs both; set both or neither");
    }
    if tls.max_version.is_some_and(|max| max < tls.min_version.unwrap_or(TlsVersion::Tls12)) {
        let message = format!("`{at}.max_version` is older than `min_version`, whose default is TLS12");
        checker.error(&join(at, "max_version"), message, "raise `max_version`, or lower `min_version`");
    }
    if tls.insecure {
        let message =
            format!("`{at}.insecure` accepts any certificate, so anyone on the network can pose as the server");
        checker.warning(&join(at, "insecure"), message, "set `ca_file` to the server's certificate or its CA instead");
    }
}

/// Checks the keys of `route` below `path`. `default` applies where `proxy` is absent.
pub(crate) fn check_route(checker: &mut Checker<'_>, path: &str, route: &Route, default: ProxyChoice) {
    let user = route.proxy.as_ref().and_then(|url| ProxyUrl::parse(url).ok()?.credentials);
    if route.proxy_password_file.is_some() && !user.is_some_and(|(_, password)| password.is_empty()) {
        let message = format!("`{path}.proxy_password_file` needs a `proxy` with a user and without a password");
        checker.error(&join(path, "proxy_password_file"), message, "set `proxy: http://USER@HOST:PORT`");
    }
    match route.proxy_choice().unwrap_or(default) {
        ProxyChoice::Url(url) => {
            if let Err(why) = ProxyUrl::parse(url.expose()) {
                let help = "use a URL such as http://proxy:3128, `off`, or `environment`";
                checker.error(&join(path, "proxy"), format!("`{path}.proxy` {why}"), help);
            }
        }
        ProxyChoice::Off if route.no_proxy.is_some() => {
            let message = format!("`{path}.no_proxy` has no effect, because no proxy is used");
            checker.warning(&join(path, "no_proxy"), message, "set `proxy`, or remove `no_proxy`");
        }
        ProxyChoice::Off | ProxyChoice::Environment => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::{FakeEnvironment, Request, load};

    /// Returns the errors and warnings of a configuration.
    fn findings(text: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        let start = "storage: { path: /nowhere }\nlocal_view: {}\nreceive: { otlp: {} }";
        std::fs::write(&file, format!("{start}\n{text}")).expect("failed to write the file");
        let request = Request { files: vec![file.path().to_owned()], ..Request::default() };
        let findings =
            load(&request, &FakeEnvironment::default()).map_or_else(|errors| errors, |loaded| loaded.findings);
        findings.iter().map(|finding| finding.message.as_str()).collect()
    }

    #[test]
    fn the_same_keys_are_checked_in_every_place() {
        let oauth2 = "oauth2: { client_id: a, client_secret_file: /s, token_url: 'https://t/', KEYS }";
        let places = [
            "send: { loki: { a: { url: 'https://l/push', KEYS } } }".to_owned(),
            "send: { otlp: { a: { endpoint: 'https://o:1', KEYS } } }".to_owned(),
            format!("send: {{ remote_write: {{ a: {{ url: 'https://r/write', {oauth2} }} }} }}"),
            "scrape: { static: { a: { targets: [ 'dns4+t:1' ], scheme: https, KEYS } } }".to_owned(),
            "scrape: { http: { a: { url: 'https://l/', discovery: { KEYS } } } }".to_owned(),
        ];
        for place in places {
            let with = |keys| findings(&place.replace("KEYS", keys));
            let all =
                "proxy: 'socks5://p', no_proxy: .svc, ip_family: ipv6, tls: { server_name: a, min_version: TLS13 }";
            for valid in
                [all, "proxy: off", "proxy: 'http://me@p', proxy_password_file: /p", "proxy: environment, no_proxy: a"]
            {
                assert_eq!(with(valid), "", "{place}");
            }
            for (keys, expected) in [
                ("tls: { insecure: true }", "insecure` accepts any certificate"),
                ("tls: { max_version: TLS11 }", "is older than `min_version`"),
                ("proxy: 'ftp://me:hunter2@p'", "proxy` must begin with"),
                ("proxy: 'http://me:hunter2@p:0'", "proxy` has an invalid host or port"),
                ("proxy: 'http://me:hunter2@p', proxy_password_file: /p", "with a user and without a password"),
                ("proxy: off, no_proxy: a", "no_proxy` has no effect"),
            ] {
                let found = with(keys);
                assert!(found.contains(expected) && !found.contains("hunter2"), "{place}: {found}");
            }
        }
    }

    #[test]
    fn tls_beside_a_plain_url_is_for_an_https_proxy() {
        let text = "send: { loki: { a: { url: 'http://l/push', tls: { ca_file: /ca }, proxy: 'https://p' } } }";
        assert_eq!(findings(text), "");
        assert!(findings(&text.replace("https", "http")).contains("is http, but"));
    }
}
