//! Posts this node's report to every address of `fleet.url`.
//!
//! A report is not retried, since the next one replaces it. No proxy is used.

use api::{NODE_REPORT_INTERVAL, NodeReport};
use arc_swap::ArcSwap;
use config::{Config, Fleet};
use futures_util::future::join_all;
use http::{HeaderMap, header};
use net::connect::ConnectSettings;
use net::dns::DnsResolver;
use net::http::{ClientOptions, HttpClient};
use std::sync::Arc;
use std::time::Duration;
use telemetry::Telemetry;
use url::Url;
use wal::NodeId;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The first report is delayed so that the node has a status to report.
pub(crate) const FIRST_REPORT_AFTER: Duration = Duration::from_secs(2);
/// This equals the default maximum number of cluster members.
const ADDRESSES_MAX: usize = 128;

/// Runs until it is dropped, and follows reloads of `config`.
pub async fn report(config: Arc<ArcSwap<Config>>, node: NodeId, telemetry: Telemetry) {
    let (resolver, mut is_failing) = (DnsResolver::system(), false);
    tokio::time::sleep(FIRST_REPORT_AFTER).await;
    loop {
        if let (Some(fleet), Some(report)) = (&config.load_full().fleet, telemetry.fleet().own()) {
            let result = post(fleet, &resolver, node, &report).await;
            match &result {
                Err(error) if !is_failing => {
                    tracing::warn!(error, "cannot send the node report; retrying; check the `fleet` section")
                }
                Ok(()) if is_failing => tracing::info!("node reports succeed again"),
                _ => {}
            }
            is_failing = result.is_err();
        }
        tokio::time::sleep(NODE_REPORT_INTERVAL).await;
    }
}

/// Tries all addresses, and returns the first error.
async fn post(fleet: &Fleet, resolver: &DnsResolver, node: NodeId, report: &NodeReport) -> Result<(), String> {
    let url = Url::parse(&fleet.url)
        .and_then(|url| url.join(&format!("/api/v1/fleet/{node}")))
        .map_err(|e| format!("fleet.url: {e}"))?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    // Requests use an IP address as Host, which a gateway accepts without `http.hosts`. Its certificate must still
    // match the name.
    let mut tls = fleet.tls.clone().unwrap_or_default();
    tls.server_name.get_or_insert_with(|| host.to_owned());
    let settings = ConnectSettings { tls: (&tls).into(), ..ConnectSettings::default() };
    let client = HttpClient::new(settings, ClientOptions::with_timeout(TIMEOUT));
    let token = fleet.bearer_file.as_deref().map(config::secret::read_file).transpose().map_err(|e| e.to_string())?;
    let mut headers = HeaderMap::new();
    if let Some(token) = token {
        let invalid = |_| "fleet.bearer_file contains characters that are invalid in an HTTP header".to_owned();
        headers.insert(header::AUTHORIZATION, format!("Bearer {}", token.expose()).parse().map_err(invalid)?);
    }
    let body = bytes::Bytes::from(serde_json::to_vec(report).map_err(|e| e.to_string())?);
    let (url, client, headers, body) = (&url, &client, &headers, &body);
    let post_to = |address| async move {
        let mut url = url.clone();
        url.set_ip_host(address).map_err(|()| "fleet.url has no host".to_owned())?;
        match client.post(url.as_str(), headers.clone(), body.clone()).await {
            Ok(reply) if (200..300).contains(&reply.status) => Ok(()),
            Ok(reply) => Err(format!("HTTP {} from {address}", reply.status)),
            Err(failure) => Err(format!("{address}: {failure}")),
        }
    };
    join_all(resolver.addresses(host, None).await?.into_iter().take(ADDRESSES_MAX).map(post_to))
        .await
        .into_iter()
        .collect()
}
