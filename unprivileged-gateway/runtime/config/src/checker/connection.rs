//! Validates outgoing connections: their URLs, TLS settings, proxies and token requests.

use super::Checker;
use crate::yaml_tree::join;
use crate::{ClientTls, OAuth2, ProxyChoice, ProxyUrl, Route, SecretSource, TlsVersion};
use http::Uri;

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

pub(crate) fn oauth2(checker: &mut Checker<'_>, path: &str, to: &OAuth2) {
    token_url(checker, &join(path, "token_url"), &to.token_url);
    if matches!(to.client_secret, SecretSource::Inline(_)) {
        checker.inline_secret(&join(path, "client_secret"), "client_secret_file");
    }
    if let Some(tls) = &to.tls {
        check_tls(checker, &join(path, "tls"), tls);
    }
    check_route(checker, path, &to.route, ProxyChoice::Environment);
}

/// Checks a URL to which a secret is sent.
pub(crate) fn token_url(checker: &mut Checker<'_>, at: &str, text: &str) {
    if let Some(uri) = url(checker, at, text)
        && uri.scheme_str() == Some("http")
        && !matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"))
    {
        checker.warning(at, format!("`{at}` uses http, so the client's secret is sent unencrypted"), "use https");
    }
}

/// Parses a URL. Errors do not quote it, because it may contain a password.
pub(crate) fn url(checker: &mut Checker<'_>, at: &str, text: &str) -> Option<Uri> {
    let describe = |what: &str| format!("`{at}` {what}");
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if !matches!(scheme, "http" | "https") {
        checker.error(at, describe("must begin with http:// or https://"), "use a full URL");
    } else if authority.contains('@') {
        let help = "use `basic: { user: NAME, password_file: PATH }` instead, because URLs are shown in logs and in \
            the web UI";
        checker.error(at, describe("contains credentials"), help);
    } else if authority.is_empty() || authority.starts_with(':') {
        checker.error(at, describe("has no host"), "use a full URL");
    } else if text.contains('#') {
        checker.error(at, describe("has a `#` fragment, which is never sent"), "remove it");
    } else {
        let uri = text.parse::<Uri>().ok();
        let port = authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map(|(_, port)| port);
        let is_port_valid = port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0));
        match uri.filter(|uri| uri.host().is_some()) {
            Some(uri) if is_port_valid => return Some(uri),
            Some(_) => checker.error(at, describe("has an invalid port"), "use a number from 1 to 65535"),
            None => checker.error(at, describe("is not a valid URL"), "check for spaces and invalid characters"),
        }
    }
    None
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
