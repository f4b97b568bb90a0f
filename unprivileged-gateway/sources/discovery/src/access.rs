//! The credentials and connection settings of a job's targets.

use config::{ProxyChoice, SecretSource, TargetAccess, TargetAuth};
use net::connect::ConnectSettings;
use net::oauth2::OAuth2;

/// The default sends no credentials, uses no proxy and trusts the system's CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    pub credential: Credential,
    pub connection: ConnectSettings,
}

/// The credential that is sent in the `Authorization` header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credential {
    #[default]
    None,
    Basic {
        user: String,
        password: SecretSource,
    },
    /// Sent as `SCHEME TOKEN`. The scheme is usually `Bearer`.
    Token {
        scheme: String,
        token: SecretSource,
    },
    OAuth2(Box<OAuth2>),
}

impl From<TargetAccess<'_>> for Access {
    fn from(written: TargetAccess<'_>) -> Access {
        Access {
            credential: match written.oauth2 {
                Some(oauth2) => Credential::OAuth2(Box::new(oauth2.into())),
                None => written.auth.map(credential).unwrap_or_default(),
            },
            connection: ConnectSettings::new(written.tls, written.route, ProxyChoice::Off),
        }
    }
}

fn credential(auth: &TargetAuth) -> Credential {
    let bearer = |token| Credential::Token { scheme: "Bearer".to_owned(), token };
    match auth {
        TargetAuth { bearer_file: Some(path), .. } => bearer(SecretSource::File(path.clone())),
        TargetAuth { bearer: Some(token), .. } => bearer(SecretSource::Inline(token.clone())),
        TargetAuth { basic: Some(basic), .. } => {
            Credential::Basic { user: basic.user.clone(), password: basic.password.clone() }
        }
        _ => Credential::None,
    }
}
