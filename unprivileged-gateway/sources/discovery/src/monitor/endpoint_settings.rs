//! Computes the scrape settings of a monitor's endpoint, such as its interval, limits, protocols and credentials.
//!
//! An invalid field is rejected by name, and a timeout above the interval is lowered with a warning. Every local file
//! that a monitor names (`bearerTokenFile`, `caFile`) must pass [`Secrets::file`], since it can be sent to any target.

use super::Secrets;
use super::rules::written;
use crate::operator::spec::{JobSpec, KeySelector, ProxySpec, ScrapeSpec, SecretOrConfigMap, TlsConfig, filled};
use crate::{Access, Credential, Protocol, Settings, TargetDefaults, duration};
use config::{ProxyChoice, ProxyUrl, Secret, SecretSource};
use net::client_tls::{Pem, TlsSettings};
use net::connect::ConnectSettings;
use net::oauth2::OAuth2;
use net::proxy::ProxySettings;
use std::path::PathBuf;
use std::sync::Arc;

/// The settings of an endpoint, except for [`access`], which is read each time.
#[derive(Clone, Debug)]
pub(super) struct EndpointSettings {
    pub(super) settings: Settings,
    pub(super) defaults: TargetDefaults,
    pub(super) notices: Vec<String>,
}

pub(super) fn compile(
    id: &str,
    spec: &JobSpec,
    requested: &ScrapeSpec,
    default_settings: &Settings,
) -> Result<EndpointSettings, String> {
    let time = |text: &Option<String>, field: &str| match filled(text) {
        None => Ok(None),
        Some(text) => match duration::parse(text) {
            Some(time) if !time.is_zero() => Ok(Some(time)),
            _ => Err(format!("`{field}: {text}` is not a valid duration; write a number and a unit, such as 30s")),
        },
    };
    let interval = time(&requested.interval, "interval")?.unwrap_or(default_settings.interval);
    let wanted = time(&requested.scrape_timeout, "scrapeTimeout")?;
    let notice = wanted.filter(|wanted| *wanted > interval).map(|wanted| {
        let wanted = duration::print(wanted);
        let interval = duration::print(interval);
        format!("`scrapeTimeout: {wanted}` is longer than the interval; using {interval}")
    });
    let metric_rules = written(&requested.metric_relabelings)
        .and_then(|rules| default_settings.rules(&rules).map_err(|e| e.to_string()))
        .map_err(|why| format!("`metricRelabelings`: {why}"))?;
    let limits = &default_settings.limits;
    let settings = Settings {
        interval,
        timeout: wanted.unwrap_or(default_settings.timeout).min(interval),
        protocols: spec
            .scrape_protocols
            .iter()
            .map(|name| protocol(name, "scrapeProtocols"))
            .collect::<Result<_, _>>()?,
        fallback: match filled(&spec.fallback_scrape_protocol) {
            Some(name) => Some(protocol(name, "fallbackScrapeProtocol")?),
            None => default_settings.fallback,
        },
        native_histograms: spec.scrape_native_histograms.unwrap_or(default_settings.native_histograms),
        classic_histograms: spec.scrape_classic_histograms.unwrap_or(default_settings.classic_histograms),
        honor_labels: requested.honor_labels,
        honor_timestamps: requested.honor_timestamps.unwrap_or(default_settings.honor_timestamps),
        track_timestamps_staleness: requested
            .track_timestamps_staleness
            .unwrap_or(default_settings.track_timestamps_staleness),
        follow_redirects: requested.follow_redirects.unwrap_or(default_settings.follow_redirects),
        limits: crate::Limits {
            samples: spec.sample_limit.unwrap_or(limits.samples),
            targets: spec.target_limit.unwrap_or(limits.targets),
            labels: spec.label_limit.unwrap_or(limits.labels),
            label_name: spec.label_name_length_limit.unwrap_or(limits.label_name),
            label_value: spec.label_value_length_limit.unwrap_or(limits.label_value),
            body: filled(&spec.body_size_limit).map_or(Ok(limits.body), size)?,
            buckets: spec.native_histogram_bucket_limit.unwrap_or(limits.buckets),
        },
        metric_relabel: metric_rules.into(),
        keep_dropped: match spec.keep_dropped_targets {
            None | Some(0) => default_settings.keep_dropped,
            Some(max) => max.try_into().unwrap_or(usize::MAX),
        },
        ..default_settings.clone()
    };
    let https = match requested.scheme.as_deref().unwrap_or_default().to_ascii_lowercase().as_str() {
        "" | "http" => false,
        "https" => true,
        other => return Err(format!("`scheme: {other}` is invalid; write http or https")),
    };
    let mut defaults = TargetDefaults { https, params: requested.params.clone(), ..TargetDefaults::new(id, &settings) };
    if let Some(path) = filled(&requested.path) {
        path.clone_into(&mut defaults.path);
    }
    Ok(EndpointSettings { settings, defaults, notices: notice.into_iter().chain(ignored(requested, "")).collect() })
}

/// Returns a notice for each field of an endpoint that is ignored. `parent` is the prefix of their names.
pub(super) fn ignored(requested: &ScrapeSpec, parent: &str) -> Vec<String> {
    let parts = [
        ("", Some(&requested.ignored)),
        ("oauth2.", requested.oauth2.as_ref().map(|oauth2| &oauth2.ignored)),
        ("oauth2.tlsConfig.", requested.oauth2.as_ref().and_then(|oauth2| Some(&oauth2.tls_config.as_ref()?.ignored))),
        ("tlsConfig.", requested.tls_config.as_ref().map(|tls| &tls.ignored)),
    ];
    let mut notices = Vec::new();
    for (path, ignored) in parts.into_iter().filter_map(|(path, ignored)| Some((path, ignored?))) {
        notices.extend(ignored.notices(&format!("{parent}{path}")));
    }
    notices
}

/// Replaces the credentials in `settings` if they have changed.
pub(super) fn set_access(settings: &mut Arc<Settings>, access: Access) {
    if access != *settings.access {
        *settings = Arc::new(Settings { access: access.into(), ..(**settings).clone() });
    }
}

fn protocol(name: &str, key: &str) -> Result<Protocol, String> {
    Ok(match name {
        "PrometheusProto" => Protocol::Protobuf,
        "OpenMetricsText1.0.0" => Protocol::OpenMetrics1,
        "OpenMetricsText0.0.1" => Protocol::OpenMetrics0,
        "PrometheusText1.0.0" => Protocol::Text1,
        "PrometheusText0.0.4" => Protocol::Text0,
        _ => {
            let known =
                "PrometheusProto, OpenMetricsText1.0.0, OpenMetricsText0.0.1, PrometheusText1.0.0, PrometheusText0.0.4";
            return Err(format!("`{key}`: unknown protocol `{name}`; write one of {known}"));
        }
    })
}

/// Parses a size such as `50MB` or `1.5GiB`. As in Prometheus, all units are powers of 1024.
fn size(text: &str) -> Result<u64, String> {
    model::foreign_quantity::binary_size(text)
        .ok_or_else(|| format!("`bodySizeLimit: {text}` is not a valid size; write a number and a unit, such as 50MB"))
}

/// Reads the credentials of an endpoint in `namespace`. A secret that is missing fails the endpoint.
pub(super) fn access(requested: &ScrapeSpec, namespace: &str, secrets: &dyn Secrets) -> Result<Access, String> {
    let read = SecretReader { namespace, secrets };
    let mut credentials = Vec::new();
    if let Some(basic) = &requested.basic_auth {
        let user = read.key(&basic.username, "basicAuth.username")?.map(|user| user.expose().to_owned());
        let password = read.key(&basic.password, "basicAuth.password")?.unwrap_or_else(|| Secret::new(""));
        credentials
            .push(Credential::Basic { user: user.unwrap_or_default(), password: SecretSource::Inline(password) });
    }
    if let Some(authorization) = &requested.authorization {
        let scheme = filled(&authorization.kind).unwrap_or("Bearer").trim().to_owned();
        if scheme.eq_ignore_ascii_case("basic") {
            return Err("`authorization.type: Basic` is not allowed; use `basicAuth`".to_owned());
        }
        if let Some(key) = &authorization.credentials
            && let Some(token) = read.key(key, "authorization.credentials")?
        {
            credentials.push(Credential::Token { scheme, token: SecretSource::Inline(token) });
        }
    }
    let bearer = |token| Credential::Token { scheme: "Bearer".to_owned(), token };
    if let Some(path) = filled(&requested.bearer_token_file) {
        credentials.push(bearer(SecretSource::File(read.file(path, "bearerTokenFile")?)));
    } else if let Some(key) = requested.bearer_token_secret.as_ref().filter(|key| !key.name.is_empty())
        && let Some(token) = read.key(key, "bearerTokenSecret")?
    {
        credentials.push(bearer(SecretSource::Inline(token)));
    }
    if let Some(oauth2) = &requested.oauth2 {
        let inline = |secret: Option<Secret>| SecretSource::Inline(secret.unwrap_or_else(|| Secret::new("")));
        credentials.push(Credential::OAuth2(Box::new(OAuth2 {
            client_id: inline(read.either(&oauth2.client_id, "oauth2.clientId")?),
            client_secret: inline(read.key(&oauth2.client_secret, "oauth2.clientSecret")?),
            token_url: oauth2.token_url.clone(),
            scopes: oauth2.scopes.clone(),
            endpoint_params: oauth2.endpoint_params.clone().into_iter().collect(),
            connection: read.connection("oauth2.", &oauth2.tls_config, &oauth2.proxy, ProxyChoice::Environment)?,
        })));
    }
    if credentials.len() > 1 {
        return Err("more than one of basicAuth, authorization, oauth2 and a bearer token is set; keep one".to_owned());
    }
    let connection = read.connection("", &requested.tls_config, &requested.proxy, ProxyChoice::Off)?;
    Ok(Access { credential: credentials.pop().unwrap_or_default(), connection })
}

struct SecretReader<'a> {
    namespace: &'a str,
    secrets: &'a dyn Secrets,
}

impl SecretReader<'_> {
    /// Returns `None` if the key is optional and missing.
    fn key(&self, key: &KeySelector, field: &str) -> Result<Option<Secret>, String> {
        match self.secrets.secret(self.namespace, &key.name, &key.key) {
            // Secrets are often created from files, which end with a newline.
            Ok(secret) => Ok(Some(Secret::new(secret.expose().trim_end_matches(['\r', '\n'])))),
            Err(_) if key.optional == Some(true) => Ok(None),
            Err(why) => Err(format!("`{field}`: {why}")),
        }
    }

    fn file(&self, path: &str, field: &str) -> Result<PathBuf, String> {
        self.secrets.file(self.namespace, path).map_err(|why| format!("`{field}: {path}`: {why}"))
    }

    fn either(&self, source: &SecretOrConfigMap, field: &str) -> Result<Option<Secret>, String> {
        match (&source.secret, &source.config_map) {
            (Some(key), _) => self.key(key, field),
            (None, Some(key)) => match self.secrets.config_map(self.namespace, &key.name, &key.key) {
                Ok(text) => Ok(Some(Secret::new(text.trim_end_matches(['\r', '\n'])))),
                Err(_) if key.optional == Some(true) => Ok(None),
                Err(why) => Err(format!("`{field}`: {why}")),
            },
            (None, None) => Ok(None),
        }
    }

    /// `parent` is the prefix of the fields' names. `default_proxy` applies if they set no proxy.
    fn connection(
        &self,
        parent: &str,
        tls: &Option<TlsConfig>,
        proxy: &ProxySpec,
        default_proxy: ProxyChoice,
    ) -> Result<ConnectSettings, String> {
        let choice = match (filled(&proxy.proxy_url), proxy.proxy_from_environment) {
            (Some(url), _) => {
                let invalid = |why| format!("`{parent}proxyUrl: {}` {why}", config::mask_url(url));
                ProxyUrl::parse(url).map(|_| ProxyChoice::Url(Secret::new(url))).map_err(invalid)?
            }
            (None, Some(true)) => ProxyChoice::Environment,
            (None, Some(false)) => ProxyChoice::Off,
            (None, None) => default_proxy,
        };
        let mut connect_headers = Vec::new();
        for (name, keys) in &proxy.proxy_connect_header {
            for key in keys {
                let value = self.key(key, &format!("{parent}proxyConnectHeader"))?;
                connect_headers.extend(value.map(|value| (name.clone(), value)));
            }
        }
        Ok(ConnectSettings {
            tls: tls.as_ref().map(|tls| self.tls(&format!("{parent}tlsConfig"), tls)).transpose()?.unwrap_or_default(),
            proxy: ProxySettings {
                choice,
                no_proxy: filled(&proxy.no_proxy).map(str::to_owned),
                connect_headers,
                password_file: None,
            },
            family: None,
        })
    }

    fn tls(&self, path: &str, tls: &TlsConfig) -> Result<TlsSettings, String> {
        let at = |field: &str| format!("{path}.{field}");
        let pem = |file: &Option<String>, field: &str, text: Option<Secret>| match filled(file) {
            Some(file) => self.file(file, &at(field)).map(|file| Some(Pem::File(file))),
            None => Ok(text.map(Pem::Text)),
        };
        let key = tls.key_secret.as_ref().map_or(Ok(None), |key| self.key(key, &at("keySecret")))?;
        let version = |text: &Option<String>| match filled(text) {
            version @ (None | Some("TLS10" | "TLS11" | "TLS12" | "TLS13")) => Ok(version.map(str::to_owned)),
            Some(other) => Err(format!("`{path}`: unknown TLS version `{other}`; write one of TLS10 to TLS13")),
        };
        Ok(TlsSettings {
            ca: pem(&tls.ca_file, "caFile", self.either(&tls.ca, &at("ca"))?)?,
            cert: pem(&tls.cert_file, "certFile", self.either(&tls.cert, &at("cert"))?)?,
            key: pem(&tls.key_file, "keyFile", key)?,
            server_name: filled(&tls.server_name).map(str::to_owned),
            insecure: tls.insecure_skip_verify,
            min_version: version(&tls.min_version)?,
            max_version: version(&tls.max_version)?,
            adds_system_roots: false,
        })
    }
}
