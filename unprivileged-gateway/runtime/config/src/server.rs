//! The TLS and authentication settings that all listeners share.
//!
//! Limitation: each listener has one set of credentials or one for each tenant, and there are no roles.

use crate::secret::{Secret, SecretError, SecretSource};
use crate::unit::PathText;
use model::base64;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The certificate of a listener. The files are watched, so a renewed certificate needs no restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerTls {
    /// The PEM file with the server certificate and its chain.
    #[schemars(with = "PathText")]
    pub cert_file: PathBuf,
    /// The PEM file with the private key.
    #[schemars(with = "PathText")]
    pub key_file: PathBuf,
    /// The PEM file with the CAs that sign client certificates. If set, every client must present a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub client_ca_file: Option<PathBuf>,
}

/// The authentication of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Auth {
    /// `auth` is not set. The web UI then requires its generated token, and any other listener must be on loopback.
    #[default]
    Unset,
    /// `auth: none` admits any client that reaches the port.
    Open,
    /// `auth: mtls` admits any client that presents a certificate signed by `tls.client_ca_file`.
    Mtls,
    /// `Authorization: Bearer ...` must equal this.
    Bearer(SecretSource),
    /// `Authorization: Basic ...` must equal this.
    Basic(Basic),
    /// The token or password must be in a file of this directory, whose name is then the sender's tenant.
    TenantTokens(PathBuf),
}

impl Auth {
    pub fn is_unset(&self) -> bool {
        *self == Auth::Unset
    }
}

/// A user and password, for a listener or for a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basic {
    pub user: String,
    pub password: SecretSource,
}

impl Basic {
    /// Returns the value of the `Authorization` header.
    pub fn header(&self) -> Result<Secret, SecretError> {
        let password = self.password.read()?;
        Ok(Secret::new(format!("Basic {}", base64::encode(format!("{}:{}", self.user, password.expose()).as_bytes()))))
    }
}

/// `none`, `mtls`, or a map with one kind of credential.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum AuthForm {
    Word(AuthWord),
    Credential(AuthCredential),
}

/// The kinds of `auth` that need no credential here.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(super) enum AuthWord {
    None,
    Mtls,
}

/// The credential that clients must send. Exactly one key must be set.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AuthCredential {
    /// The token that clients must send in the `Authorization: Bearer` header. Prefer `bearer_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bearer: Option<Secret>,
    /// The file that contains the token that clients must send. It is read again when it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    bearer_file: Option<PathBuf>,
    /// The user and password that clients must send with HTTP basic authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    basic: Option<Basic>,
    /// For a receiver, a directory with one file per tenant, which has the tenant's name and contains its token. A
    /// sender presents the token as a bearer token or as a password, and can write only for that tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    tenant_tokens: Option<PathBuf>,
}

/// A user and password for HTTP basic authentication.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BasicForm {
    /// The user name.
    user: String,
    /// The password. Prefer `password_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password: Option<Secret>,
    /// The file that contains the password. It is read at each use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    password_file: Option<PathBuf>,
}

/// Combines the keys `x` and `x_file` into one source. Validation has already rejected a pair in which both are set.
pub(super) fn one_of(inline: Option<Secret>, file: Option<PathBuf>) -> Option<SecretSource> {
    file.map(SecretSource::File).or(inline.map(SecretSource::Inline))
}

pub(super) fn split(source: &SecretSource) -> (Option<Secret>, Option<PathBuf>) {
    match source {
        SecretSource::Inline(secret) => (Some(secret.clone()), None),
        SecretSource::File(path) => (None, Some(path.clone())),
    }
}

impl Serialize for Auth {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let none = AuthCredential::default();
        match self {
            Auth::Unset => return s.serialize_none(),
            Auth::Open => AuthForm::Word(AuthWord::None),
            Auth::Mtls => AuthForm::Word(AuthWord::Mtls),
            Auth::Bearer(source) => {
                let (bearer, bearer_file) = split(source);
                AuthForm::Credential(AuthCredential { bearer, bearer_file, ..none })
            }
            Auth::Basic(basic) => AuthForm::Credential(AuthCredential { basic: Some(basic.clone()), ..none }),
            Auth::TenantTokens(path) => {
                AuthForm::Credential(AuthCredential { tenant_tokens: Some(path.clone()), ..none })
            }
        }
        .serialize(s)
    }
}

impl<'de> Deserialize<'de> for Auth {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Auth, D::Error> {
        let credential = match AuthForm::deserialize(d)? {
            AuthForm::Word(AuthWord::None) => return Ok(Auth::Open),
            AuthForm::Word(AuthWord::Mtls) => return Ok(Auth::Mtls),
            AuthForm::Credential(credential) => credential,
        };
        match (one_of(credential.bearer, credential.bearer_file), credential.basic, credential.tenant_tokens) {
            (Some(source), None, None) => Ok(Auth::Bearer(source)),
            (None, Some(basic), None) => Ok(Auth::Basic(basic)),
            (None, None, Some(directory)) => Ok(Auth::TenantTokens(directory)),
            _ => Err(serde::de::Error::custom("auth needs exactly one of bearer_file, bearer, basic, tenant_tokens")),
        }
    }
}

impl JsonSchema for Auth {
    fn inline_schema() -> bool {
        true
    }
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Auth".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        AuthForm::json_schema(generator)
    }
}

impl Serialize for Basic {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let (password, password_file) = split(&self.password);
        BasicForm { user: self.user.clone(), password, password_file }.serialize(s)
    }
}

impl<'de> Deserialize<'de> for Basic {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Basic, D::Error> {
        let form = BasicForm::deserialize(d)?;
        let password = one_of(form.password, form.password_file)
            .ok_or_else(|| serde::de::Error::custom("basic needs password_file or password"))?;
        Ok(Basic { user: form.user, password })
    }
}

impl JsonSchema for Basic {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Basic".into()
    }
    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        BasicForm::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basic_header_matches_rfc_7617() {
        let password = SecretSource::Inline(Secret::new("open sesame"));
        let basic = Basic { user: "Aladdin".into(), password };
        let header = basic.header().map(|header| header.expose().to_owned());
        assert_eq!(header.ok().as_deref(), Some("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ=="));
        assert_eq!(["f", "fo", "foo"].map(|text| base64::encode(text.as_bytes())), ["Zg==", "Zm8=", "Zm9v"]);
    }
}
