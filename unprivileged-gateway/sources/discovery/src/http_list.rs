//! Fetches one list of targets from an HTTP server, for a job of the configuration or for a ScrapeConfig.
//!
//! The request goes through the scrape client, which limits the body and handles credentials, TLS and proxies.

use crate::target_groups::{self, Syntax};
use crate::{Access, DiscoveredTarget, Limits, Settings, Target, TargetDefaults, TargetOptions};
use futures_util::future::BoxFuture;
use metrics::relabel::Rules;
use model::labels::Labels;
use std::sync::Arc;
use std::time::Duration;

/// The job name of the target that stands for the server.
const SERVER_JOB: &str = "http";
/// The meta label that holds the URL of a target's list.
pub(crate) const URL_LABEL: &str = "__meta_url";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of strings in a list. A short string takes many times its length once it is parsed.
const STRINGS_MAX: usize = 1_000_000;

/// The body of a response. It may hold a memory reservation.
pub type ListBody = Box<dyn AsRef<[u8]> + Send>;

/// Requests lists of targets. The scrape client implements it.
pub trait ListClient: Send + Sync {
    /// Returns the body of a response with status 200. The error is for users and holds no secret.
    fn get_list<'a>(&'a self, server: &'a Target, settings: &'a Settings)
    -> BoxFuture<'a, Result<ListBody, ListError>>;
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HttpList {
    pub(crate) url: String,
    pub(crate) access: Arc<Access>,
    pub(crate) follow_redirects: bool,
    pub(crate) max_bytes: u64,
}

impl HttpList {
    /// Returns the labels of every listed target. The error is for users.
    pub(crate) async fn fetch(&self, client: &dyn ListClient, refresh: Duration) -> Result<Vec<Labels>, String> {
        let settings = Settings {
            access: self.access.clone(),
            follow_redirects: self.follow_redirects,
            limits: Limits { body: self.max_bytes, ..Limits::default() },
            ..Settings::default()
        };
        let fetch = async {
            let body =
                client.get_list(&self.server(&settings, refresh)?, &settings).await.map_err(|e| e.to_string())?;
            let url = self.url.clone();
            let parsed = tokio::task::spawn_blocking(move || parse((*body).as_ref(), &url)).await;
            parsed.unwrap_or_else(|_| Err("parsing the response panicked".to_owned()))
        };
        let url = config::mask_url(&self.url);
        fetch.await.map_err(|why| format!("failed to fetch targets from {url}: {why}; keeping the previous targets"))
    }

    /// Describes the server as a target, because the scrape client can only request targets.
    fn server(&self, settings: &Settings, refresh: Duration) -> Result<Target, String> {
        let invalid = || "the URL is invalid; write http://HOST:PORT/PATH, without a user or a password".to_owned();
        let url: http::Uri = self.url.parse().map_err(|_| invalid())?;
        let https = match url.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid()),
        };
        let authority = url.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(invalid)?;
        let port = authority.port_u16().unwrap_or(if https { 443 } else { 80 });
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let defaults = TargetDefaults::new(SERVER_JOB, settings).into();
        Ok(Target {
            labels: Labels::default(),
            discovered: DiscoveredTarget { defaults, source: Arc::new(Labels::default()) },
            rules: Rules::default(),
            https,
            address: format!("{}:{port}", authority.host()).into(),
            path: format!("{}{query}", url.path()).into(),
            interval: refresh,
            timeout: TIMEOUT,
            key: 0,
            options: TargetOptions { is_port_implied: authority.port().is_none(), ..TargetOptions::default() },
        })
    }
}

fn parse(body: &[u8], url: &str) -> Result<Vec<Labels>, String> {
    if body.iter().filter(|byte| b"\"{".contains(byte)).count() > 2 * STRINGS_MAX {
        return Err(format!("the list has more than {STRINGS_MAX} strings; split it into several jobs"));
    }
    target_groups::read(&String::from_utf8_lossy(body), Syntax::Json, (URL_LABEL, url)).map(|listed| listed.targets)
}

/// Why a server's list of targets was not received.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error("the response is larger than the limit of {limit} bytes or than `memory.budget`")]
    TooLarge { limit: u64 },
    /// `why` is the client's description of the request, with its secrets masked.
    #[error("{why}")]
    Failed { why: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_gives_each_target_the_labels_of_its_group() {
        let body = br#"[{"targets": ["a:1", "b:1"], "labels": {"zone": "z1"}}, {"targets": null}, {"targets": ["c"]}]"#;
        let found: Vec<String> =
            parse(body, "http://x").expect("the list is valid").iter().map(Labels::to_string).collect();
        let wanted = [
            r#"{__address__="a:1", __meta_url="http://x", zone="z1"}"#,
            r#"{__address__="b:1", __meta_url="http://x", zone="z1"}"#,
            r#"{__address__="c", __meta_url="http://x"}"#,
        ];
        assert_eq!(found, wanted);
        assert_eq!(parse(b"null", "http://x"), Ok(Vec::new()));
    }

    #[test]
    fn an_invalid_list_is_rejected_without_quoting_it() {
        for body in ["", "<html>hunter2", r#""hunter2""#, r#"[{"targets": "hunter2"}]"#, "[null]", r#"[{"targets": ["#]
        {
            let why = parse(body.as_bytes(), "http://x").expect_err(body);
            assert!(!why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn a_small_list_cannot_expand_without_limit() {
        let wide = serde_json::json!([{ "targets": vec!["a"; 200], "labels": { "x": "y".repeat(1 << 20) } }]);
        assert!(parse(wide.to_string().as_bytes(), "").is_err_and(|why| why.contains("more than 128 MiB")));
        let long = format!(r#"[{{"targets": [{}"a"]}}]"#, r#""a","#.repeat(STRINGS_MAX));
        assert!(parse(long.as_bytes(), "").is_err_and(|why| why.contains("strings")));
    }
}
