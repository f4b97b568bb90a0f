//! Parses the URL of a proxy. No error repeats the URL, because it may hold a password.

use percent_encoding::percent_decode_str;
use std::fmt;

/// The protocol of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProtocol {
    Http,
    Https,
    Socks5,
}

/// A proxy and its credentials. It is displayed without them.
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl {
    pub protocol: ProxyProtocol,
    /// The address as `host:port`.
    pub address: String,
    /// The user and the password, with their percent-encoding removed.
    pub credentials: Option<(Vec<u8>, Vec<u8>)>,
}

impl ProxyUrl {
    /// Parses a proxy's URL. The error continues a sentence whose subject is the setting.
    pub fn parse(text: &str) -> Result<ProxyUrl, &'static str> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let (protocol, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (ProxyProtocol::Http, 80),
            "https" => (ProxyProtocol::Https, 443),
            "socks5" | "socks5h" => (ProxyProtocol::Socks5, 1080),
            _ => return Err("must begin with http://, https:// or socks5://"),
        };
        let (user_info, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let invalid = "has an invalid host or port";
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let authority: http::uri::Authority = authority.parse().map_err(|_| invalid)?;
        let port = if authority.as_str() == authority.host() { Some(default_port) } else { authority.port_u16() };
        let port = port.filter(|port| *port > 0 && !authority.host().is_empty()).ok_or(invalid)?;
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let decode = |part| percent_decode_str(part).collect();
        let credentials = (!user_info.is_empty()).then(|| (decode(user), decode(password)));
        Ok(ProxyUrl { protocol, address: format!("{}:{port}", authority.host()), credentials })
    }
}

impl fmt::Display for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.protocol {
            ProxyProtocol::Http => "http",
            ProxyProtocol::Https => "https",
            ProxyProtocol::Socks5 => "socks5",
        };
        write!(f, "{scheme}://{}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_not_displayed() {
        for (text, shown, password) in [
            ("http://u:p%40ss@proxy:3128/", "http://proxy:3128", Some("p@ss")),
            ("HTTPS://u:p@s/s:%zz@[::1]", "https://[::1]:443", Some("p@s/s:%zz")),
            ("socks5h://u@my_proxy", "socks5://my_proxy:1080", Some("")),
            ("http://proxy", "http://proxy:80", None),
        ] {
            let url = ProxyUrl::parse(text).expect(text);
            assert_eq!(url.to_string(), shown);
            assert_eq!(url.credentials, password.map(|password| (b"u".into(), password.into())));
        }
        for text in ["proxy:3128", "socks4://p", "http://", "http://:1", "http://p:x", "http://p:99999", "http://a b"] {
            assert!(ProxyUrl::parse(text).is_err(), "{text}");
        }
    }
}
