//! Posts this node's report to every address of `fleet.url`, and serves their queries if `fleet.allow_queries` is set.
//!
//! A report is not retried, since the next one replaces it. No proxy is used.

use crate::query::{Queries, http2};
use api::NODE_REPORT_INTERVAL;
use arc_swap::ArcSwap;
use bytes::Bytes;
use config::{Config, Fleet};
use futures_util::future::join_all;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use hyper::upgrade::Upgraded;
use net::client_tls::Alpn;
use net::connect::{ConnectSettings, Connector, ServerOrigin};
use net::dns::DnsResolver;
use net::http::{ClientOptions, Exchange, HttpClient};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use store::schedule::Schedule;
use telemetry::Telemetry;
use telemetry::problems::{Finding, Kind, Raised};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use url::{Position, Url};
use wal::NodeId;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The first report is delayed so that the node has a status to report.
pub(crate) const FIRST_REPORT_AFTER: Duration = Duration::from_secs(2);
/// This equals the default maximum number of cluster members.
const ADDRESSES_MAX: usize = 128;
/// The interval at which the configuration is compared, so that a reload withdraws the permission for queries.
const RELOAD_CHECK: Duration = Duration::from_millis(250);
/// The delay before connecting again. It doubles up to the interval of the reports.
const RECONNECT_MIN: Duration = Duration::from_millis(100);

/// While the replicas are replaced, their name may resolve to old addresses for this long.
const STALE_ADDRESSES: Duration = Duration::from_secs(45);

/// This node's connections to the gateways of its `fleet` section.
#[derive(Clone)]
pub struct Reporter {
    pub node: NodeId,
    pub telemetry: Telemetry,
    pub queries: Queries,
    pub schedule: Arc<Schedule>,
}

/// What a request to any of the gateways needs.
struct Gateways {
    url: Url,
    host: String,
    settings: ConnectSettings,
}

impl Reporter {
    /// Runs until it is dropped, and follows reloads of `config`.
    pub async fn run(self, config: Arc<ArcSwap<Config>>) {
        loop {
            let fleet = config.load().fleet.clone();
            let changed = async {
                while config.load().fleet == fleet {
                    match fleet {
                        Some(_) => sleep(RELOAD_CHECK).await,
                        None => self.schedule.next_check(4 * RELOAD_CHECK).await,
                    }
                }
            };
            tokio::select! {
                () = changed => {}
                () = self.follow(fleet.as_ref()) => {}
            }
        }
    }

    /// Reports to the current addresses, and keeps a connection for queries to each of them. It never returns.
    async fn follow(&self, fleet: Option<&Fleet>) {
        let Some(fleet) = fleet else { return std::future::pending().await };
        let resolver = DnsResolver::system();
        let mut is_failing = false;
        let mut _problem = None;
        let mut links: BTreeMap<IpAddr, JoinSet<()>> = BTreeMap::new();
        sleep(FIRST_REPORT_AFTER).await;
        loop {
            let round = async {
                let gateways = Gateways::of(fleet, self.node)?;
                let mut addresses = resolver.addresses(&gateways.host, None).await.map_err(|e| e.to_string())?;
                addresses.truncate(ADDRESSES_MAX);

                links.retain(|address, _| addresses.contains(address));
                if fleet.allow_queries {
                    for address in &addresses {
                        let link = links.entry(*address).or_default();
                        if link.is_empty() {
                            link.spawn(self.clone().answer(fleet.clone(), *address));
                        }
                    }
                }

                self.post(fleet, &gateways, &addresses).await
            };

            let results = round.await.unwrap_or_else(|error| vec![Err(error)]);
            let is_heard = results.iter().any(Result::is_ok);
            let result: Result<(), String> = results.into_iter().collect();
            _problem = result.as_ref().err().filter(|_| !is_heard).map(|error| self.raise(error));
            match &result {
                Err(error) if !is_failing => {
                    tracing::warn!(error, "cannot send the node report; retrying; check the `fleet` section")
                }
                Ok(()) if is_failing => tracing::info!("node reports succeed again"),
                _ => {}
            }
            is_failing = result.is_err();
            sleep(NODE_REPORT_INTERVAL).await;
        }
    }

    fn raise(&self, error: &str) -> Raised {
        let text = format!("no gateway gets this node's reports: {error}");
        let finding = Finding::new(Kind::ClusterIncomplete, "fleet", text, "Check `fleet.url` and its token.");
        self.telemetry.problems().raise(finding.after(STALE_ADDRESSES))
    }

    /// Returns the headers and the body of a report.
    fn report(&self, fleet: &Fleet) -> Result<(HeaderMap, Bytes), String> {
        let token = fleet.bearer_file.as_deref().map(config::secret::read_file);
        let mut headers = HeaderMap::new();
        if let Some(token) = token.transpose().map_err(|e| e.to_string())? {
            let invalid = |_| "fleet.bearer_file contains characters that are invalid in an HTTP header".to_owned();
            let value = HeaderValue::from_bytes(format!("Bearer {}", token.expose()).as_bytes()).map_err(invalid)?;
            headers.insert(header::AUTHORIZATION, value);
        }
        let report = self.telemetry.fleet().own().ok_or("this node has no status yet")?;
        Ok((headers, serde_json::to_vec(&report).map_err(|e| e.to_string())?.into()))
    }

    /// Returns the result of each address.
    async fn post(
        &self,
        fleet: &Fleet,
        gateways: &Gateways,
        addresses: &[IpAddr],
    ) -> Result<Vec<Result<(), String>>, String> {
        let client = &HttpClient::new(gateways.settings.clone(), ClientOptions::with_timeout(TIMEOUT));
        let (headers, body) = &self.report(fleet)?;
        let post_to = |address: IpAddr| async move {
            match client.post(gateways.at(address)?.as_str(), headers.clone(), body.clone()).await {
                Ok(reply) if (200..300).contains(&reply.status) => Ok(()),
                Ok(reply) => Err(format!("HTTP {} from {address}", reply.status)),
                Err(failure) => Err(format!("{address}: {failure}")),
            }
        };
        Ok(join_all(addresses.iter().copied().map(post_to)).await)
    }

    /// Serves the queries of one gateway, and reconnects until it is dropped.
    async fn answer(self, fleet: Fleet, address: IpAddr) {
        let mut pause = RECONNECT_MIN;
        let mut has_warned = false;
        loop {
            match timeout(TIMEOUT, self.upgrade(&fleet, address)).await.unwrap_or(Err("timed out".to_owned())) {
                Ok(connection) => {
                    tracing::debug!(%address, "serving the queries of a gateway");
                    let end = http2::serve(self.queries.clone(), connection).await;
                    tracing::debug!(%address, ?end, "the connection for queries has ended");
                    pause = RECONNECT_MIN;
                    has_warned = false;
                }
                // A gateway that restarts is back before the pause has reached its maximum.
                Err(error) if pause == NODE_REPORT_INTERVAL && !has_warned => {
                    tracing::warn!(%address, error, "cannot connect for queries (fleet.allow_queries); retrying");
                    has_warned = true;
                }
                Err(_) => {}
            }
            sleep(pause.mul_f64(0.5 + fastrand::f64())).await;
            pause = (2 * pause).min(NODE_REPORT_INTERVAL);
        }
    }

    /// Posts a report that asks the gateway to use its connection for queries.
    async fn upgrade(&self, fleet: &Fleet, address: IpAddr) -> Result<Upgraded, String> {
        let failed = |error: hyper::Error| net::http::chain(&error);
        let gateways = Gateways::of(fleet, self.node)?;
        let url = gateways.at(address)?;
        let (mut headers, body) = self.report(fleet)?;

        let (origin, port) = ServerOrigin::of(&url).zip(url.port_or_known_default()).ok_or("fleet.url has no host")?;
        let connector = Connector::new(gateways.settings, DnsResolver::system());
        let dialer = connector.dialer(&origin, Alpn::Http1).map_err(|e| e.to_string())?;
        let connection = dialer.connect(&[SocketAddr::new(address, port)], &mut |_| {}).await;
        let stream = connection.map_err(|e| e.to_string())?.stream;

        let host = HeaderValue::from_bytes(url[Position::BeforeHost..Position::AfterPort].as_bytes());
        headers.insert(header::HOST, host.map_err(|e| e.to_string())?);
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(http2::PROTOCOL));
        let mut request = Request::post(url.path()).body(body).map_err(|e| e.to_string())?;
        *request.headers_mut() = headers;

        let exchange = Exchange::start(stream, request).await.map_err(failed)?;
        match exchange.status() {
            StatusCode::SWITCHING_PROTOCOLS => exchange.upgrade().await.map_err(failed),
            StatusCode::NO_CONTENT => Err("the gateway runs an older version, or a proxy is in between".to_owned()),
            status => Err(format!("HTTP {}", status.as_u16())),
        }
    }
}

impl Gateways {
    fn of(fleet: &Fleet, node: NodeId) -> Result<Gateways, String> {
        let url = Url::parse(&fleet.url)
            .and_then(|url| url.join(&format!("/api/v1/fleet/{node}")))
            .map_err(|e| format!("fleet.url: {e}"))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        // Requests use an IP address as Host, which a gateway accepts without `http.hosts`. Its certificate must still
        // match the name.
        let mut tls = fleet.tls.clone().unwrap_or_default();
        tls.server_name.get_or_insert_with(|| host.clone());
        Ok(Gateways { url, host, settings: ConnectSettings { tls: (&tls).into(), ..ConnectSettings::default() } })
    }

    fn at(&self, address: IpAddr) -> Result<Url, String> {
        let mut url = self.url.clone();
        url.set_ip_host(address).map_err(|()| "fleet.url has no host")?;
        Ok(url)
    }
}
