//! Lists the settings that contain or refer to secrets, so that they can be masked in any output.
//!
//! A new setting with a credential or a URL must be added here. Private keys of certificates are not listed, because
//! nothing reads them as text.

use crate::secret::read_file;
use crate::{Auth, Basic, Common, Config, MASK, OAuth2, Relabel, SecretMask, SecretSource, mask_url};
use crate::{AzureIdentity, Credential, CredentialSecret};
use std::collections::BTreeMap;
use std::path::Path;

/// The prefix of the labels that become the parameters of a target's URL.
pub const PARAMETER_LABEL_PREFIX: &str = "__param_";

impl Config {
    /// Returns the current values of all secrets. Unreadable files are skipped.
    pub fn secret_mask(&self) -> SecretMask {
        let mut mask = SecretMask::default();
        self.clone().each_plain_secret(&mut |setting| mask.add_plain(setting));
        for (_, to) in self.send.all() {
            mask.add_common(to.common());
            mask.add_secrets(&to.secrets());
        }
        for source in self.receive.kafka.values() {
            mask.add_common(&source.common());
            mask.add_secrets(&source.secrets());
        }
        for access in self.listener_accesses() {
            match access.auth {
                Auth::Bearer(source) => mask.add_source(source),
                Auth::Basic(basic) => mask.add_basic(basic),
                Auth::TenantTokens(directory) => {
                    for file in crate::slow_file::list(directory, usize::MAX, |_| true).unwrap_or_default() {
                        mask.add_file(Some(&file));
                    }
                }
                Auth::Unset | Auth::Open | Auth::Mtls => {}
            }
        }
        let programs = self.profiles.iter().flat_map(|profiles| &profiles.pull).flat_map(|pull| pull.jobs());
        let programs = programs.map(|(.., job)| job.access());
        for job in self.scrape.iter().flat_map(|scrape| scrape.accesses()).chain(programs) {
            if let Some(auth) = &job.auth {
                if let Some(token) = &auth.bearer {
                    mask.add(token.expose());
                }
                mask.add_file(auth.bearer_file.as_deref());
                if let Some(basic) = &auth.basic {
                    mask.add_basic(basic);
                }
            }
            if let Some(oauth2) = &job.oauth2 {
                mask.add_oauth2(oauth2);
            }
            mask.add_file(job.route.proxy_password_file.as_deref());
        }
        mask.add_file(self.http.read_token_file.as_deref());
        mask.add_file(self.http.fleet_key_file.as_deref());
        mask.add_file(self.fleet.as_ref().and_then(|fleet| fleet.key_file.as_deref()));
        mask.add_file(self.fleet.as_ref().and_then(|fleet| fleet.bearer_file.as_deref()));
        mask.add_file(self.cluster.as_ref().and_then(|cluster| cluster.key_file.as_deref()));
        mask
    }

    /// Returns a copy for display. Values of the type `Secret` mask themselves; this masks those that are plain text.
    pub(super) fn masked(&self) -> Config {
        let mut masked = self.clone();
        masked.each_plain_secret(&mut |setting| match setting {
            PlainSecret::Url(url) => *url = mask_url(url),
            PlainSecret::Parameter(_, value) => *value = MASK.to_owned(),
        });
        masked
    }

    fn each_plain_secret(&mut self, visit: Visit<'_>) {
        for (addresses, common) in self.send.secret_parts() {
            for address in addresses {
                visit(PlainSecret::Url(address));
            }
            visit_common(common, visit);
        }
        for source in self.receive.kafka.values_mut() {
            visit_credential(&mut source.credential, visit);
        }
        if let Some(scrape) = &mut self.scrape {
            for job in scrape.listed.values_mut() {
                // The targets of an exporter that probes other hosts are URLs.
                for target in &mut job.targets {
                    visit(PlainSecret::Url(target));
                }
            }
            for job in scrape.http.values_mut() {
                visit(PlainSecret::Url(&mut job.url));
                visit_route(&mut job.discovery.route, visit);
                if let Some(oauth2) = &mut job.discovery.oauth2 {
                    visit_oauth2(oauth2, visit);
                }
            }
            if let Some(annotated) = &mut scrape.annotated_pods {
                visit_rules(&mut annotated.relabel, visit);
            }
            for (.., job) in scrape.jobs_mut() {
                visit_requests(&mut job.route, &mut job.oauth2, &mut job.params, &mut job.relabel, visit);
            }
        }
        if let Some(pull) = self.profiles.as_mut().and_then(|profiles| profiles.pull.as_mut()) {
            visit_rules(&mut pull.relabel, visit);
            for target in pull.listed.values_mut().flat_map(|job| &mut job.targets) {
                visit(PlainSecret::Url(target));
            }
            for job in pull.jobs_mut() {
                visit_requests(&mut job.route, &mut job.oauth2, &mut job.params, &mut job.relabel, visit);
            }
        }
        if let Some(fleet) = &mut self.fleet {
            visit(PlainSecret::Url(&mut fleet.url));
        }
        if let Some(kubernetes) = &mut self.kubernetes {
            visit(PlainSecret::Url(&mut kubernetes.api));
        }
    }
}

/// A setting that is an ordinary string and may hold a secret.
enum PlainSecret<'a> {
    Url(&'a mut String),
    /// The name and the value of a request's parameter.
    Parameter(&'a str, &'a mut String),
}

type Visit<'a> = &'a mut dyn FnMut(PlainSecret<'_>);

fn visit_route(route: &mut crate::Route, visit: Visit<'_>) {
    if let Some(proxy) = &mut route.proxy {
        visit(PlainSecret::Url(proxy));
    }
}

fn visit_common(common: &mut Common, visit: Visit<'_>) {
    visit_route(&mut common.route, visit);
    visit_credential(&mut common.credential, visit);
}

fn visit_credential(credential: &mut Credential, visit: Visit<'_>) {
    match credential {
        Credential::None | Credential::Basic(_) | Credential::Bearer(_) => {}
        Credential::OAuth2(oauth2) => visit_oauth2(oauth2, visit),
        Credential::AzureAd(azure) => {
            if let Some(url) = &mut azure.authority_host {
                visit(PlainSecret::Url(url));
            }
            if let AzureIdentity::Managed(managed) = &mut azure.identity
                && let Some(url) = &mut managed.endpoint
            {
                visit(PlainSecret::Url(url));
            }
        }
    }
}

fn visit_oauth2(oauth2: &mut OAuth2, visit: Visit<'_>) {
    visit(PlainSecret::Url(&mut oauth2.token_url));
    visit_route(&mut oauth2.route, visit);
    for (name, value) in &mut oauth2.endpoint_params {
        visit(PlainSecret::Parameter(name, value));
    }
}

/// Visits the settings with which targets are requested.
fn visit_requests(
    route: &mut crate::Route,
    oauth2: &mut Option<OAuth2>,
    params: &mut BTreeMap<String, Vec<String>>,
    relabel: &mut [Relabel],
    visit: Visit<'_>,
) {
    visit_route(route, visit);
    if let Some(oauth2) = oauth2 {
        visit_oauth2(oauth2, visit);
    }
    for (name, values) in params {
        for value in values.iter_mut() {
            visit(PlainSecret::Parameter(name, value));
        }
    }
    visit_rules(relabel, visit);
}

/// Visits the constants that rules write into parameters.
fn visit_rules(relabel: &mut [Relabel], visit: Visit<'_>) {
    for Relabel { target_label, replacement, .. } in relabel {
        let is_group = |text: &str| text.trim_matches(['$', '{', '}']).parse::<u8>().is_ok() && text.starts_with('$');
        if let Some(name) = target_label.strip_prefix(PARAMETER_LABEL_PREFIX).filter(|_| !is_group(replacement)) {
            visit(PlainSecret::Parameter(name, replacement));
        }
    }
}

impl SecretMask {
    /// Returns the current secrets of one destination. It reads the credential files and skips unreadable ones.
    ///
    /// A token that was fetched with `oauth2` or `azuread` is not known here; the caller adds it.
    pub fn of_destination(url: &str, common: &Common) -> SecretMask {
        let mut mask = SecretMask::default();
        mask.add_url(url);
        mask.add_common(common);
        mask
    }

    /// Adds the current value of a credential, unless its file is unreadable.
    pub fn add_source(&mut self, source: &SecretSource) {
        if let Ok(secret) = &source.read() {
            self.add(secret.expose());
        }
    }

    /// Adds the current values of credentials. The secret part of a shared access signature or a connection string is
    /// also masked alone.
    pub fn add_secrets(&mut self, secrets: &[CredentialSecret]) {
        for secret in secrets {
            let value = match &secret.source {
                SecretSource::Inline(value) => Some(value.clone()),
                SecretSource::File(path) => read_file(path).ok(),
            };
            let Some(value) = value else { continue };
            self.add(value.expose());
            for name in ["sig=", "SharedAccessKey="] {
                if let Some((_, rest)) = value.expose().split_once(name) {
                    self.add(rest.split(['&', ';']).next().unwrap_or_default());
                }
            }
        }
    }

    fn add_common(&mut self, common: &Common) {
        self.add_secrets(&common.credential.secrets());
        self.add_file(common.route.proxy_password_file.as_deref());
        if let Credential::Basic(basic) = &common.credential {
            self.add_basic(basic);
        }
        visit_common(&mut common.clone(), &mut |setting| self.add_plain(setting));
        for (name, source) in &common.headers {
            if let Ok(value) = &source.read() {
                self.add_header(name, value.expose());
            }
        }
    }

    fn add_plain(&mut self, setting: PlainSecret<'_>) {
        match setting {
            PlainSecret::Url(url) => self.add_url(url),
            PlainSecret::Parameter(name, value) => self.add_parameter(name, value),
        }
    }

    fn add_file(&mut self, path: Option<&Path>) {
        if let Some(secret) = &path.and_then(|path| read_file(path).ok()) {
            self.add(secret.expose());
        }
    }

    fn add_basic(&mut self, basic: &Basic) {
        self.add_source(&basic.password);
        if let Ok(header) = &basic.header() {
            self.add_header("authorization", header.expose());
        }
    }

    fn add_oauth2(&mut self, oauth2: &OAuth2) {
        self.add_source(&oauth2.client_secret);
        self.add_file(oauth2.route.proxy_password_file.as_deref());
        self.add_url(&oauth2.token_url);
        for (name, value) in &oauth2.endpoint_params {
            self.add_parameter(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{self, Form, Schema};
    use serde_json::{Value as Json, json};

    /// Returns a value that matches the schema, and in which every URL and every parameter contains `hunter2`.
    fn filled(shape: &Schema) -> Option<Json> {
        match shape {
            Schema::Text(Form::Url | Form::Endpoint) => Some(json!("http://user:hunter2@host/path?token=hunter2")),
            Schema::Map(inner) => Some(json!({ "name": filled(inner)? })),
            Schema::Struct { fields, .. } => {
                let with_urls = fields.iter().filter_map(|(key, field)| Some((key.clone(), filled(&field.shape)?)));
                let mut object = Json::Object(with_urls.collect());
                object.as_object().filter(|object| !object.is_empty())?;
                for (key, value) in [
                    ("client_id", json!("id")),
                    ("client_secret", json!("hunter2")),
                    ("endpoint_params", json!({ "password": "hunter2" })),
                    ("params", json!({ "t": ["hunter2"] })),
                    ("relabel", json!([{ "target_label": "__param_t", "replacement": "hunter2" }])),
                    ("targets", json!(["https://host/?t=hunter2"])),
                    ("paths", json!([])),
                    ("role", json!("pod")),
                    ("tls", json!({})),
                    ("topics", json!({})),
                ] {
                    // The rules of a source of Kafka make no URL.
                    if key == "relabel" && fields.contains_key("topics") {
                        continue;
                    }
                    // The paths of profiles are a map.
                    if fields.get(key).is_some_and(|it| !(value.is_array() && matches!(it.shape, Schema::Map(_)))) {
                        object[key] = value;
                    }
                }
                Some(object)
            }
            _ => None,
        }
    }

    #[test]
    fn every_url_of_the_schema_is_masked() {
        let written = filled(schema::root()).expect("the schema has URLs");
        let config: Config = serde_json::from_value(written).expect("the value should be a valid configuration");
        let shown = serde_json::to_string(&config.masked()).expect("the configuration should serialise");
        assert!(shown.contains("http://(secret)@host/path?token=(secret)") && !shown.contains("hunter2"), "{shown}");
    }

    #[test]
    fn all_secrets_of_a_destination_are_masked() {
        let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
        std::fs::write(&file, "from-file\n").expect("failed to write the file");
        let oauth2 = json!({
            "client_id": "id", "client_secret": "the-client", "token_url": "http://host/?a=the-token-url",
            "endpoint_params": { "b": "the-parameter" },
        });
        let application = json!({ "client_id": "id", "tenant_id": "t", "client_secret_file": file.path() });
        for (mut keys, secrets) in [
            (json!({ "bearer": "the-bearer" }), "the-bearer"),
            (json!({ "bearer_file": file.path() }), "from-file"),
            (json!({ "basic": { "user": "me", "password": "the-password" } }), "the-password bWU6dGhlLXBhc3N3b3Jk"),
            (json!({ "oauth2": oauth2 }), "the-client the-token-url the-parameter"),
            (json!({ "azuread": { "oauth": application } }), "from-file"),
            (json!({ "azuread": { "workload_identity": { "token_file_path": file.path() } } }), "from-file"),
        ] {
            keys["headers"] = json!({ "X-Anything": "the-header" });
            let common: Common = serde_json::from_value(keys).expect("the keys should be valid destination settings");
            let mask = SecretMask::of_destination("http://host/?c=the%2Fquery", &common);
            let secrets = format!("{secrets} the-header the%2Fquery the/query");
            let masked = " (secret)".repeat(secrets.split(' ').count());
            assert_eq!(mask.apply(&format!("HTTP 401 {secrets}")), format!("HTTP 401{masked}"));
        }
    }
}
