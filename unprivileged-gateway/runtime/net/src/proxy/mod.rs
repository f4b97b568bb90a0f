//! Chooses the proxy for a connection, from the settings or from the environment.
//!
//! The variables have the same meaning as in Go, so loopback hosts never use a proxy from the environment.
//! Every text about a proxy passes through [`Proxy::describe`], which masks its credentials.

mod exemptions;
mod tunnel;

use crate::server_origin::{InvalidAddress, ServerOrigin};
use config::secret::read_file;
use config::{ProxyChoice, ProxyProtocol, ProxyUrl, Secret, SecretError, SecretMask, SecretSource};
use exemptions::Exemptions;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use model::base64;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Once};

/// The proxy settings of a connection. The default uses no proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxySettings {
    pub choice: ProxyChoice,
    /// The file with the password for the user in the URL.
    pub password_file: Option<PathBuf>,
    /// Hosts that are reached directly, in the form of `NO_PROXY`. They add to that variable where it applies.
    pub no_proxy: Option<String>,
    /// Further headers of a CONNECT request.
    pub connect_headers: Vec<(String, Secret)>,
}

/// No proxy can be chosen for a server. The message never shows a proxy's URL, which may hold credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    #[error("the proxy's URL {why}")]
    InvalidUrl { why: &'static str },
    #[error("the variable {name} {why}")]
    InvalidVariable { name: &'static str, why: &'static str },
    /// The server's address cannot be compared with the exemptions.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
}

pub struct Proxy {
    pub(crate) url: ProxyUrl,
    /// The URL as it was written, with its credentials.
    written: Secret,
    settings: ProxySettings,
}

impl Proxy {
    fn new(written: &str, settings: &ProxySettings) -> Result<Arc<Proxy>, &'static str> {
        Ok(Arc::new(Proxy {
            url: ProxyUrl::parse(written)?,
            written: Secret::new(written),
            settings: settings.clone(),
        }))
    }

    /// Returns the user and the current password.
    fn credentials(&self) -> Result<Option<[Vec<u8>; 2]>, SecretError> {
        let Some((user, password)) = self.url.credentials.clone() else { return Ok(None) };
        let read = self.settings.password_file.as_deref().map(read_file).transpose()?;
        Ok(Some([user, read.map_or(password, |password| password.expose().into())]))
    }

    /// Returns the value of `Proxy-Authorization`.
    fn authorization(&self) -> Result<Option<String>, SecretError> {
        Ok(self.credentials()?.map(|pair| format!("Basic {}", base64::encode(&pair.join(&b':')))))
    }

    /// Adds this proxy's credentials to a request that it forwards. It fails if their file cannot be read.
    pub fn authorize(&self, headers: &mut HeaderMap) -> Result<(), SecretError> {
        if let Some(mut value) = self.authorization()?.and_then(|text| HeaderValue::try_from(text).ok()) {
            value.set_sensitive(true);
            headers.entry(PROXY_AUTHORIZATION).or_insert(value);
        }
        Ok(())
    }

    /// Returns the mask for the secrets that the proxy has seen and may repeat in a response.
    fn mask(&self) -> SecretMask {
        let mut mask = SecretMask::default();
        mask.add_url(self.written.expose());
        if let Some(path) = &self.settings.password_file {
            mask.add_source(&SecretSource::File(path.clone()));
        }
        for value in self.authorization().iter().flatten() {
            mask.add_header("proxy-authorization", value);
        }
        for (name, value) in &self.settings.connect_headers {
            mask.add_header(name, value.expose());
        }
        mask
    }

    /// Prefixes the text of a failure with the proxy's URL.
    pub fn describe(&self, failure: &str) -> String {
        format!("through the proxy {}: {}", self.url, self.mask().apply(failure))
    }

    pub(crate) fn speaks_http(&self) -> bool {
        self.url.protocol != ProxyProtocol::Socks5
    }
}

/// A proxy, or the reason why its URL cannot be used. Requests then fail instead of bypassing it.
type Chosen = Option<Result<Arc<Proxy>, ProxyError>>;

/// The parsed form of [`ProxySettings`].
#[derive(Default)]
pub(crate) struct Proxies {
    plain: Chosen,
    secure: Chosen,
    exemptions: Exemptions,
    exempts_this_machine: bool,
}

impl Proxies {
    /// `variable` reads the environment.
    pub(crate) fn new(settings: &ProxySettings, variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let no_proxy = settings.no_proxy.as_deref().unwrap_or_default();
        match &settings.choice {
            ProxyChoice::Off => Proxies::default(),
            ProxyChoice::Url(url) => {
                let proxy = Some(Proxy::new(url.expose(), settings).map_err(|why| ProxyError::InvalidUrl { why }));
                let exemptions = Exemptions::parse(no_proxy);
                Proxies { plain: proxy.clone(), secure: proxy, exemptions, exempts_this_machine: false }
            }
            ProxyChoice::Environment => {
                let value = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase())).unwrap_or_default();
                let proxy = |name: &'static str| {
                    let text = value(name);
                    if text.trim().is_empty() {
                        return None;
                    }
                    let url = if text.contains("://") { text } else { format!("http://{text}") };
                    match Proxy::new(&url, settings) {
                        // Other programs also ignore a value that is not a URL, but they would use these SOCKS proxies.
                        Err(why) if url.starts_with("socks") => Some(Err(ProxyError::InvalidVariable { name, why })),
                        Err(why) => {
                            warn_about_variable(name, why);
                            None
                        }
                        Ok(proxy) => Some(Ok(proxy)),
                    }
                };
                Proxies {
                    plain: proxy("HTTP_PROXY").or_else(|| proxy("ALL_PROXY")),
                    secure: proxy("HTTPS_PROXY").or_else(|| proxy("ALL_PROXY")),
                    exemptions: Exemptions::parse(&format!("{},{no_proxy}", value("NO_PROXY"))),
                    exempts_this_machine: true,
                }
            }
        }
    }

    /// gRPC needs a tunnel even without TLS, and uses `HTTPS_PROXY` for it, as grpc-go does.
    pub(crate) fn choose(&self, origin: &ServerOrigin, is_grpc: bool) -> Result<Option<&Arc<Proxy>>, ProxyError> {
        let Some(proxy) = (if origin.https || is_grpc { &self.secure } else { &self.plain }) else { return Ok(None) };
        let (host, port) = origin.host_and_port()?;
        if self.exempts_this_machine && is_this_machine(host) || self.exemptions.contain(host, port) {
            return Ok(None);
        }
        proxy.as_ref().map(Some).map_err(ProxyError::clone)
    }
}

/// Warns once for each variable, although every client reads it.
fn warn_about_variable(name: &str, why: &str) {
    static WARNINGS: [(&str, Once); 3] =
        [("HTTP_PROXY", Once::new()), ("HTTPS_PROXY", Once::new()), ("ALL_PROXY", Once::new())];
    let Some((_, once)) = WARNINGS.iter().find(|(known, _)| *known == name) else { return };
    once.call_once(|| {
        tracing::warn!("connections ignore the variable {name}, which {why}; use a URL such as http://proxy:3128");
    });
}

/// Returns the URL, with its credentials, of the proxy that the environment names for a server.
pub fn from_environment(origin: &ServerOrigin) -> Result<Option<Secret>, ProxyError> {
    let settings = ProxySettings { choice: ProxyChoice::Environment, ..ProxySettings::default() };
    let proxies = Proxies::new(&settings, |name| std::env::var(name).ok());
    Ok(proxies.choose(origin, false)?.map(|proxy| proxy.written.clone()))
}

pub(crate) fn is_this_machine(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the proxy for a URL, in which the scheme `grpc` stands for gRPC without TLS.
    fn chosen(settings: &ProxySettings, variables: &[(&str, &str)], url: &str) -> String {
        let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into());
        let (scheme, address) = url.split_once("://").expect("the URL should have a scheme");
        let origin = ServerOrigin { https: scheme == "https", address: address.into() };
        match Proxies::new(settings, variable).choose(&origin, scheme == "grpc") {
            Ok(proxy) => proxy.map_or("direct".to_owned(), |proxy| proxy.url.to_string()),
            Err(why) => why.to_string(),
        }
    }

    #[test]
    fn the_environment_names_a_proxy_for_each_scheme() {
        let no_proxy = Some("own.example".to_owned());
        let settings = ProxySettings { choice: ProxyChoice::Environment, no_proxy, ..ProxySettings::default() };
        let both = [("http_proxy", "plain:1"), ("HTTPS_PROXY", "https://u:p@secure:2"), ("no_proxy", "inner.example")];
        for (variables, url, expected) in [
            (&both[..], "http://a:80", "http://plain:1"),
            (&both, "https://a:443", "https://secure:2"),
            (&both, "grpc://a:4317", "https://secure:2"),
            (&both[..1], "grpc://a:4317", "direct"),
            (&both, "grpc://a.inner.example:4317", "direct"),
            (&both, "https://own.example:443", "direct"),
            (&both, "http://127.9.9.9:80", "direct"),
            (&both, "https://localhost:443", "direct"),
            (&both, "http://[::1]:80", "direct"),
            (&[("HTTP_PROXY", ""), ("ALL_PROXY", "socks5://all")], "http://a:80", "socks5://all:1080"),
            (&[("HTTP_PROXY", "not a URL")], "http://a:80", "direct"),
            (&[("ALL_PROXY", "socks4://old")], "http://a:80", "the variable ALL_PROXY must begin with http://"),
        ] {
            let found = chosen(&settings, variables, url);
            assert!(found.starts_with(expected), "{url} with {variables:?}: {found}");
        }
    }

    #[test]
    fn a_setting_replaces_the_environment() {
        let variables = [("ALL_PROXY", "http://all:1"), ("NO_PROXY", "*")];
        let own = ProxySettings { choice: ProxyChoice::Url(Secret::new("http://own:2")), ..ProxySettings::default() };
        assert_eq!(chosen(&own, &variables, "http://localhost:80"), "http://own:2");
        assert_eq!(chosen(&ProxySettings::default(), &variables[..1], "http://a:80"), "direct");
    }
}
