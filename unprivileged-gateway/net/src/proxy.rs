//! The proxy that the environment names (`HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY`, `NO_PROXY`), and the hosts that bypass it.
//!
//! Requests to this machine never go through a proxy, as in Go programs.

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use std::net::IpAddr;

/// Whether a URL's host is this machine.
pub fn is_here(url: &str) -> bool {
    let host = url.parse::<Uri>().ok().and_then(|uri| uri.host().map(|host| host.trim_matches(['[', ']']).to_owned()));
    host.is_some_and(|host| {
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    })
}

/// The proxy that a request to this URL goes through, without its credentials.
pub fn proxy_of(url: &str) -> Option<String> {
    through(&Matcher::from_env(), url)
}

fn through(matcher: &Matcher, url: &str) -> Option<String> {
    let proxy = matcher.intercept(&url.parse().ok()?).filter(|_| !is_here(url))?;
    let authority = proxy.uri().authority()?;
    let port = authority.port_u16().map_or(String::new(), |port| format!(":{port}"));
    Some(format!("{}://{}{port}", proxy.uri().scheme_str().unwrap_or("http"), authority.host()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_reached_without_the_proxy() {
        let matcher = Matcher::builder().all("http://user:secret@proxy.example:3128").no("inner.example").build();
        for url in [
            "http://127.0.0.1:3100/push",
            "http://127.9.9.9/",
            "http://localhost:3100",
            "http://[::1]:4040/",
            "http://inner.example/",
        ] {
            assert_eq!(through(&matcher, url), None, "{url}");
        }
        assert_eq!(through(&matcher, "http://loki.example:3100/push").as_deref(), Some("http://proxy.example:3128"));
    }
}
