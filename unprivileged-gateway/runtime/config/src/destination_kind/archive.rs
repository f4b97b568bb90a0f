//! Settings of `send.archive`: Parquet files in Azure Blob Storage, S3 or a directory.
//!
//! The variables that the libraries of Azure and AWS read become defaults while the configuration is loaded. No
//! credential is ever fetched from a metadata service unless `azuread` asks for it.

use super::checks::{check_signals, tls_agrees};
use super::settings::{Facts, KindFacts, KindSettings};
use crate::azure_defaults::VariableDefault;
use crate::checker::Checker;
use crate::checker::connection::url;
use crate::server::one_of;
use crate::unit::{self, DurationText, PathText, SizeText};
use crate::yaml_tree::{Node, Value, join};
use crate::{Common, Credential, CredentialSecret, DestinationRef, Destinations, Secret, SecretSource, Tenant};
use model::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

const SIGNALS: [Signal; 2] = [Signal::Logs, Signal::Traces];
const STORAGE_SCOPE: &str = "https://storage.azure.com/.default";
const OBJECT_BYTES_MIN: u64 = 1 << 20;
/// The footer of an object is kept in memory until the object is closed.
const OBJECT_BYTES_MAX: u64 = 256 << 20;
const CLOSE_AFTER_MIN: Duration = Duration::from_secs(1);
const CLOSE_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);
const SEARCH_BYTES_MIN: u64 = 1 << 10;

/// A destination that keeps log lines and spans as Parquet files (docs/guides/archive.md).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Archive {
    /// Where the files are: `az://CONTAINER/PREFIX`, `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. The prefix is
    /// optional. The container, the bucket or the directory must exist.
    #[schemars(extend("format" = "url"))]
    pub url: String,
    /// The signals to keep: `logs`, `traces` or both.
    #[serde(default = "both_signals")]
    pub signals: Vec<Signal>,
    /// The URL of the service, such as `https://ACCOUNT.blob.core.usgovcloudapi.net` or `http://seaweedfs:8333`.
    /// Defaults to the account in Azure's public cloud, or to `AWS_ENDPOINT_URL` or else the region in AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub endpoint: Option<String>,
    /// The name of the Azure storage account. Defaults to `AZURE_STORAGE_ACCOUNT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A key of the Azure storage account. Prefer `account_key_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_key: Option<Secret>,
    /// The file that contains a key of the Azure storage account. It is read at each use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub account_key_file: Option<PathBuf>,
    /// A shared access signature for the Azure container. Prefer `sas_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sas: Option<Secret>,
    /// The file that contains a shared access signature for the Azure container. It is read at each use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub sas_file: Option<PathBuf>,
    /// The region of the S3 bucket. Defaults to `AWS_REGION`, or else to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The credentials for S3. If not set, the `AWS_*` variables provide them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws: Option<AwsCredentials>,
    /// The value of the column `Tenant`, or a map that chooses one for each record. If not set, the column is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Tenant>,
    /// The size at which an object is closed, from 1MiB to 256MiB.
    #[serde(default = "default_object_size", with = "unit::size")]
    #[schemars(with = "SizeText", extend("default" = "128MiB"))]
    pub object_size: u64,
    /// The time after which an object is closed although it is smaller, from 1s to 24h. Until then its records wait in
    /// the WAL.
    #[serde(default = "default_close_after", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "5m"))]
    pub close_after: Duration,
    /// A search stops when it has read this much of the archive.
    #[serde(default = "default_search_limit", with = "unit::size")]
    #[schemars(with = "SizeText", extend("default" = "10GiB"))]
    pub search_limit: u64,
    #[serde(flatten)]
    pub common: Common,
}

/// Either an access key, or a role with the token of a web identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AwsCredentials {
    /// The ID of the access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key_id: Option<String>,
    /// The secret of the access key. Prefer `secret_access_key_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<Secret>,
    /// The file that contains the secret of the access key. It is read at each use.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub secret_access_key_file: Option<PathBuf>,
    /// The token that belongs to a temporary access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_token: Option<Secret>,
    /// The role that a web identity assumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_arn: Option<String>,
    /// The file that contains the token of the web identity, such as that of the pod's service account.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub web_identity_token_file: Option<PathBuf>,
    /// The URL of the service that exchanges the token. Defaults to STS in the bucket's region.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "url"))]
    pub sts_endpoint: Option<String>,
}

fn both_signals() -> Vec<Signal> {
    SIGNALS.into()
}

fn default_object_size() -> u64 {
    128 << 20
}

fn default_close_after() -> Duration {
    Duration::from_secs(300)
}

fn default_search_limit() -> u64 {
    10 << 30
}

/// The parts of [`Archive::url`]. A prefix has no slash at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchivePlace<'a> {
    Azure { container: &'a str, prefix: &'a str },
    S3 { bucket: &'a str, prefix: &'a str },
    Directory(&'a str),
}

impl<'a> ArchivePlace<'a> {
    /// The error says what is wrong, as a predicate.
    fn of(url: &'a str) -> Result<ArchivePlace<'a>, &'static str> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        if rest.contains(['?', '#']) || scheme != "file" && rest.contains('@') {
            return Err("has a query, a fragment or a user");
        }
        let (first, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_end_matches('/');
        let is_odd = |name: &str| matches!(name, "" | "." | "..") || name.contains(char::is_control);
        if !prefix.is_empty() && prefix.split('/').any(is_odd) {
            return Err("has `//`, `.`, `..` or a control character in its path");
        }

        let is_name =
            |also: &str| !first.is_empty() && first.chars().all(|c| c.is_ascii_alphanumeric() || also.contains(c));
        match scheme {
            "az" if is_name("-") => Ok(ArchivePlace::Azure { container: first, prefix }),
            "az" => Err("does not begin with the name of a container; the storage account belongs in `account`"),
            "s3" if is_name("-._") => Ok(ArchivePlace::S3 { bucket: first, prefix }),
            "s3" => Err("does not begin with the name of a bucket; the address of a server belongs in `endpoint`"),
            "file" if first.is_empty() && !prefix.is_empty() => Ok(ArchivePlace::Directory(rest.trim_end_matches('/'))),
            "file" => Err("has no absolute path of a directory"),
            _ => Err("must begin with az://, s3:// or file://"),
        }
    }
}

impl AwsCredentials {
    pub fn secret(&self) -> Option<SecretSource> {
        one_of(self.secret_access_key.clone(), self.secret_access_key_file.clone())
    }
}

impl Archive {
    /// Returns `None` only for a configuration that has not passed its check.
    pub fn place(&self) -> Option<ArchivePlace<'_>> {
        ArchivePlace::of(&self.url).ok()
    }

    pub fn account_key(&self) -> Option<SecretSource> {
        one_of(self.account_key.clone(), self.account_key_file.clone())
    }

    pub fn sas(&self) -> Option<SecretSource> {
        one_of(self.sas.clone(), self.sas_file.clone())
    }

    /// Says what must still be set before a request can be sent.
    pub fn missing_setting(&self) -> Option<&'static str> {
        let has_azure_credential =
            self.common.credential != Credential::None || self.account_key().is_some() || self.sas().is_some();
        match self.place()? {
            ArchivePlace::Azure { .. } if self.account.is_none() => Some("set `account`, or AZURE_STORAGE_ACCOUNT"),
            ArchivePlace::Azure { .. } if !has_azure_credential => {
                Some("set `azuread`, `account_key_file` or `sas_file`")
            }
            ArchivePlace::S3 { .. } if self.aws.is_none() => {
                Some("set `aws`, or the variables of a key or a web identity")
            }
            _ => None,
        }
    }

    /// Returns the keys that are set although they have no effect, each with the reason.
    fn unused_keys(&self, place: ArchivePlace<'_>) -> Vec<(&'static str, &'static str)> {
        let common = &self.common;
        let is_azure = matches!(place, ArchivePlace::Azure { .. });
        let is_s3 = matches!(place, ArchivePlace::S3 { .. });
        let is_directory = !is_azure && !is_s3;
        let (only_azure, only_s3) = ("applies only to az://", "applies only to s3://");
        let (needs_server, never) = ("does not apply to a directory", "does not apply to an archive");

        let keys = [
            ("account", only_azure, !is_azure && self.account.is_some()),
            ("account_key", only_azure, !is_azure && self.account_key.is_some()),
            ("account_key_file", only_azure, !is_azure && self.account_key_file.is_some()),
            ("sas", only_azure, !is_azure && self.sas.is_some()),
            ("sas_file", only_azure, !is_azure && self.sas_file.is_some()),
            ("azuread", only_azure, !is_azure && matches!(common.credential, Credential::AzureAd(_))),
            ("region", only_s3, !is_s3 && self.region.is_some()),
            ("aws", only_s3, !is_s3 && self.aws.is_some()),
            ("endpoint", needs_server, is_directory && self.endpoint.is_some()),
            ("tls", needs_server, is_directory && common.tls.is_some()),
            ("basic", never, matches!(common.credential, Credential::Basic(_))),
            ("bearer", never, matches!(common.credential, Credential::Bearer(SecretSource::Inline(_)))),
            ("bearer_file", never, matches!(common.credential, Credential::Bearer(SecretSource::File(_)))),
            ("oauth2", never, matches!(common.credential, Credential::OAuth2(_))),
            ("headers", never, !common.headers.is_empty()),
            ("success_texts", never, !common.success_texts.is_empty()),
            ("repeats", never, common.repeats.is_some()),
            ("fresh_first", never, common.fresh_first.is_some()),
        ];
        keys.into_iter().filter(|(.., is_unused)| *is_unused).map(|(key, why, _)| (key, why)).collect()
    }

    fn check_credentials(&self, checker: &mut Checker<'_>, path: &str) {
        let of_azure = [
            ("azuread", matches!(self.common.credential, Credential::AzureAd(_))),
            ("account_key", self.account_key.is_some()),
            ("account_key_file", self.account_key_file.is_some()),
            ("sas", self.sas.is_some()),
            ("sas_file", self.sas_file.is_some()),
        ];
        if let [(first, _), (second, _), ..] = Vec::from_iter(of_azure.into_iter().filter(|(_, is_set)| *is_set))[..] {
            let message = format!("`{path}.{first}` and `{path}.{second}` are mutually exclusive");
            checker.error(&join(path, second), message, "remove one of them");
        }
        for secret in self.own_secrets().iter().filter(|secret| matches!(secret.source, SecretSource::Inline(_))) {
            if let Some(key @ ("account_key" | "sas" | "secret_access_key")) = secret.key.rsplit('.').next() {
                checker.inline_secret(&join(path, secret.key), &format!("{key}_file"));
            }
        }
        // This is only a warning, because a configuration is often checked outside of the pod that will use it.
        if let Some(help) = self.missing_setting() {
            checker.warning(path, format!("`{path}` is incomplete, so its records wait in the WAL"), help);
        }

        let Some(aws) = &self.aws else { return };
        let at = join(path, "aws");
        let secrets = usize::from(aws.secret_access_key.is_some()) + usize::from(aws.secret_access_key_file.is_some());
        let form = (&aws.access_key_id, secrets, &aws.role_arn, &aws.web_identity_token_file);
        if !matches!(form, (Some(_), 1, None, None) | (None, 0, Some(_), Some(_))) {
            let help = "set `access_key_id` and `secret_access_key_file`, or `role_arn` and `web_identity_token_file`";
            checker.error(&at, format!("`{at}` has neither exactly one access key nor exactly one web identity"), help);
        }
        if let Some(endpoint) = &aws.sts_endpoint {
            crate::checker::connection::token_url(checker, &join(&at, "sts_endpoint"), endpoint);
        }
    }
}

impl KindSettings for Archive {
    fn kind_facts() -> KindFacts {
        let why_no_replay = Some("it would have them twice; a new archive with `from: oldest` gets all that is stored");
        KindFacts { why_no_replay, ..KindFacts::default() }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            holds_records_for: self.close_after,
            tenant: self.tenant.as_ref(),
            archive: Some(self),
            ..Facts::new(&self.common, &self.signals)
        }
    }

    fn url(&self) -> String {
        self.url.clone()
    }

    fn secret_parts(&mut self) -> (Vec<&mut String>, &mut Common) {
        let sts_endpoint = self.aws.as_mut().and_then(|aws| aws.sts_endpoint.as_mut());
        ([Some(&mut self.url), self.endpoint.as_mut(), sts_endpoint].into_iter().flatten().collect(), &mut self.common)
    }

    fn own_secrets(&self) -> Vec<CredentialSecret> {
        let aws = self.aws.clone().unwrap_or_default();
        let inline = |secret: Option<Secret>| secret.map(SecretSource::Inline);
        let file = |path: Option<PathBuf>| path.map(SecretSource::File);
        let all = [
            ("account_key", inline(self.account_key.clone())),
            ("account_key_file", file(self.account_key_file.clone())),
            ("sas", inline(self.sas.clone())),
            ("sas_file", file(self.sas_file.clone())),
            ("aws.secret_access_key", inline(aws.secret_access_key)),
            ("aws.secret_access_key_file", file(aws.secret_access_key_file)),
            ("aws.session_token", inline(aws.session_token)),
            ("aws.web_identity_token_file", file(aws.web_identity_token_file)),
        ];
        all.into_iter().filter_map(|(key, source)| Some(CredentialSecret { key, source: source? })).collect()
    }

    fn check(&self, checker: &mut Checker<'_>, path: &str) {
        check_signals(checker, path, &self.signals, "logs and traces");
        for signal in self.signals.iter().filter(|signal| !SIGNALS.contains(signal)) {
            let message = format!("an archive cannot keep {signal}");
            checker.error(&join(path, "signals"), message, "list `logs`, `traces` or both");
        }
        let size_at = join(path, "object_size");
        checker.at_least(&size_at, self.object_size, OBJECT_BYTES_MIN);
        if self.object_size > OBJECT_BYTES_MAX {
            checker.error(&size_at, format!("`{size_at}` is too large"), "set it to at most `256MiB`");
        }
        checker.within(&join(path, "close_after"), self.close_after, CLOSE_AFTER_MIN, CLOSE_AFTER_MAX);
        checker.at_least(&join(path, "search_limit"), self.search_limit, SEARCH_BYTES_MIN);

        let place = match ArchivePlace::of(&self.url) {
            Ok(place) => place,
            Err(what) => {
                let help = "write az://CONTAINER/PREFIX, s3://BUCKET/PREFIX or file:///DIRECTORY";
                return checker.error(&join(path, "url"), format!("`{path}.url` {what}"), help);
            }
        };
        for (key, why) in self.unused_keys(place) {
            checker.error(&join(path, key), format!("`{path}.{key}` {why}"), "remove it");
        }
        self.check_credentials(checker, path);

        // Both are parts of a host's name.
        for (key, name) in [("account", &self.account), ("region", &self.region)] {
            if name.as_ref().is_some_and(|name| !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')) {
                let help = "use only its name; a URL belongs in `endpoint`";
                checker.error(&join(path, key), format!("`{path}.{key}` is not a valid name"), help);
            }
        }
        let at = join(path, "endpoint");
        let Some(uri) = self.endpoint.as_ref().and_then(|endpoint| url(checker, &at, endpoint)) else { return };
        tls_agrees(checker, path, "endpoint", uri.scheme_str() == Some("https"), &self.common);
        if uri.query().is_some() {
            checker.error(&at, format!("`{at}` has a query"), "remove it; a signature belongs in `sas_file`");
        }
    }
}

impl Destinations {
    /// Returns the name of an archive that gets every record of a signal, unless `to` is an archive itself.
    pub fn complete_archive(&self, to: DestinationRef<'_>, signal: Signal) -> Option<&str> {
        let gets_all = |Archive { signals, common, .. }: &Archive| {
            let holds_back = common.hold_back.values().any(|rule| rule.signal.signal() == signal);
            common.intake && signals.contains(&signal) && common.selector.is_empty() && !holds_back
        };
        let (name, _) = self.archive.iter().find(|(_, archive)| gets_all(archive))?;
        to.facts().archive.is_none().then_some(name)
    }
}

/// Returns the defaults that the variables give to each archive.
pub(crate) fn defaults(tree: &Node, variable: &dyn Fn(&str) -> Option<String>) -> Vec<VariableDefault> {
    let archives = tree.entry("send").and_then(|send| send.node.entry("archive"));
    let Some(Value::Map(archives)) = archives.map(|entry| &entry.node.value) else { return Vec::new() };

    let mut defaults = Vec::new();
    for archive in archives {
        let mut add = |keys: &[&str], variable, value| {
            let path = ["send", "archive", &archive.key].into_iter().chain(keys.iter().copied());
            defaults.push(VariableDefault { path: path.map(str::to_owned).collect(), value, variable });
        };
        if archive.node.entry("azuread").is_some() {
            add(&["azuread", "scope"], "default", STORAGE_SCOPE.to_owned());
        }
        for (keys, name) in variables_of(&archive.node, &|name| variable(name).is_some()) {
            if let Some(value) = variable(name) {
                add(keys, name, value);
            }
        }
    }
    defaults
}

/// Returns the keys of one archive that a variable may provide. Of two with the same key, the first counts.
fn variables_of(archive: &Node, is_set: &dyn Fn(&str) -> bool) -> Vec<(&'static [&'static str], &'static str)> {
    let Some(Value::Scalar(url)) = archive.entry("url").map(|entry| &entry.node.value) else { return Vec::new() };
    match ArchivePlace::of(&url.text) {
        Ok(ArchivePlace::Azure { .. }) => return vec![(&["account"], "AZURE_STORAGE_ACCOUNT")],
        Ok(ArchivePlace::S3 { .. }) => {}
        Ok(ArchivePlace::Directory(_)) | Err(_) => return Vec::new(),
    }

    let mut all: Vec<(&[&str], _)> = vec![
        (&["region"], "AWS_REGION"),
        (&["region"], "AWS_DEFAULT_REGION"),
        (&["endpoint"], "AWS_ENDPOINT_URL_S3"),
        (&["endpoint"], "AWS_ENDPOINT_URL"),
    ];
    if archive.entry("aws").is_some() {
        return all;
    }
    // This is the order in which the libraries of AWS try them.
    if is_set("AWS_ACCESS_KEY_ID") {
        all.push((&["aws", "access_key_id"], "AWS_ACCESS_KEY_ID"));
        all.push((&["aws", "secret_access_key"], "AWS_SECRET_ACCESS_KEY"));
        all.push((&["aws", "session_token"], "AWS_SESSION_TOKEN"));
    } else if is_set("AWS_WEB_IDENTITY_TOKEN_FILE") {
        all.push((&["aws", "web_identity_token_file"], "AWS_WEB_IDENTITY_TOKEN_FILE"));
        all.push((&["aws", "role_arn"], "AWS_ROLE_ARN"));
    }
    all
}
