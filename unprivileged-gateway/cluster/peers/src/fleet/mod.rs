//! Posts this node's report to every address of `fleet.url`, and serves their queries if `fleet.allow_queries` is set.
//!
//! A report is not retried, since the next one replaces it. No proxy is used. With `fleet.key_file`, nothing but
//! the node's ID is sent before the connection is encrypted with that [`key`].

pub mod key;

use crate::query::{Queries, http2};
use api::{ErrorResponse, NODE_REPORT_INTERVAL};
use arc_swap::ArcSwap;
use bytes::Bytes;
use config::{Config, Fleet, Secret};
use futures_util::future::join_all;
use http::request::Builder;
use http::{Request, StatusCode, header};
use hyper::upgrade::Upgraded;
use key::FleetKey;
use net::client_tls::Alpn;
use net::connect::{ByteStream, ConnectSettings, Connector, ServerOrigin};
use net::dns::DnsResolver;
use net::http::Exchange;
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
const TIMED_OUT: &str = "timed out";
/// The size up to which the body of a refusal is read.
const REFUSAL_BYTES_MAX: usize = 4096;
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
#[derive(Clone)]
struct Gateways {
    url: Url,
    host: String,
    settings: ConnectSettings,
    token: Option<Secret>,
    key: Option<FleetKey>,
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
        let mut known: Option<Gateways> = None;
        let mut links: BTreeMap<IpAddr, JoinSet<()>> = BTreeMap::new();
        sleep(FIRST_REPORT_AFTER).await;
        loop {
            let round = async {
                let gateways = Gateways::of(fleet, self.node, known.as_ref())?;
                let before = known.replace(gateways.clone());
                if before.is_some_and(|before| before.token != gateways.token || before.key != gateways.key) {
                    links.clear();
                }
                let mut addresses = resolver.addresses(&gateways.host, None).await.map_err(|e| e.to_string())?;
                addresses.truncate(ADDRESSES_MAX);

                links.retain(|address, _| addresses.contains(address));
                if fleet.allow_queries {
                    for address in &addresses {
                        let link = links.entry(*address).or_default();
                        if link.is_empty() {
                            link.spawn(self.clone().answer(gateways.clone(), *address));
                        }
                    }
                }

                Ok(join_all(addresses.iter().map(|address| self.post(&gateways, *address))).await)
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
        let finding = Finding::new(Kind::ClusterIncomplete, "fleet", text, "Check `fleet.url` and its key or token.");
        self.telemetry.problems().raise(finding.after(STALE_ADDRESSES))
    }

    fn report(&self) -> Result<Bytes, String> {
        let report = self.telemetry.fleet().own().ok_or("this node has no status yet")?;
        Ok(serde_json::to_vec(&report).map_err(|e| e.to_string())?.into())
    }

    async fn post(&self, gateways: &Gateways, address: IpAddr) -> Result<(), String> {
        let posting =
            async { send(gateways.connect(address).await?, gateways.request(address)?, self.report()?).await };
        match timeout(TIMEOUT, posting).await.unwrap_or(Err(TIMED_OUT.to_owned())) {
            Ok(exchange) if exchange.status().is_success() => Ok(()),
            Ok(exchange) => Err(format!("HTTP {} from {address}", exchange.status().as_u16())),
            Err(error) => Err(format!("{address}: {error}")),
        }
    }

    /// Serves the queries of one gateway, and reconnects until it is dropped.
    async fn answer(self, gateways: Gateways, address: IpAddr) {
        let mut pause = RECONNECT_MIN;
        let mut has_warned = false;
        loop {
            match timeout(TIMEOUT, self.offer_queries(&gateways, address)).await.unwrap_or(Err(TIMED_OUT.to_owned())) {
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
    async fn offer_queries(&self, gateways: &Gateways, address: IpAddr) -> Result<Upgraded, String> {
        upgrade(gateways.connect(address).await?, gateways.request(address)?, http2::PROTOCOL, self.report()?).await
    }
}

impl Gateways {
    /// Reads the token or the key again.
    fn of(fleet: &Fleet, node: NodeId, known: Option<&Gateways>) -> Result<Gateways, String> {
        let url = Url::parse(&fleet.url)
            .and_then(|url| url.join(&format!("/api/v1/fleet/{node}")))
            .map_err(|e| format!("fleet.url: {e}"))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        // Requests use an IP address as Host, which a gateway accepts without `http.hosts`. Its certificate must still
        // match the name.
        let mut tls = fleet.tls.clone().unwrap_or_default();
        tls.server_name.get_or_insert_with(|| host.clone());
        let settings = ConnectSettings { tls: (&tls).into(), ..ConnectSettings::default() };

        let token = fleet.bearer_file.as_deref().map(config::secret::read_file);
        let token = token.transpose().map_err(|e| format!("fleet.bearer_file: {e}"))?;
        let key = fleet.key_file.as_deref().map(|path| FleetKey::read(path, known.and_then(|it| it.key.clone())));
        let key = key.transpose().map_err(|e| format!("fleet.key_file: {e}"))?;
        Ok(Gateways { url, host, settings, token, key })
    }

    fn at(&self, address: IpAddr) -> Result<Url, String> {
        let mut url = self.url.clone();
        url.set_ip_host(address).map_err(|()| "fleet.url has no host")?;
        Ok(url)
    }

    fn request(&self, address: IpAddr) -> Result<Builder, String> {
        let url = self.at(address)?;
        let request = Request::post(url.path()).header(header::HOST, &url[Position::BeforeHost..Position::AfterPort]);
        Ok(match &self.token {
            Some(token) => request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()).into_bytes()),
            None => request,
        })
    }

    /// Returns a connection to one gateway, which is encrypted if there is a key.
    async fn connect(&self, address: IpAddr) -> Result<Box<dyn ByteStream>, String> {
        let url = self.at(address)?;
        let (origin, port) = ServerOrigin::of(&url).zip(url.port_or_known_default()).ok_or("fleet.url has no host")?;
        let connector = Connector::new(self.settings.clone(), DnsResolver::system());
        let dialer = connector.dialer(&origin, Alpn::Http1).map_err(|e| e.to_string())?;
        let connection = dialer.connect(&[SocketAddr::new(address, port)], &mut |_| {}).await;
        let stream = Box::new(connection.map_err(|e| e.to_string())?.stream);

        let Some(key) = &self.key else { return Ok(stream) };
        let upgraded = upgrade(stream, self.request(address)?, key::PROTOCOL, Bytes::new()).await?;
        let mismatch = |error| format!("its http.fleet_key_file does not match fleet.key_file ({error})");
        Ok(Box::new(key.connect(upgraded).await.map_err(mismatch)?))
    }
}

async fn send(stream: Box<dyn ByteStream>, request: Builder, body: Bytes) -> Result<Exchange, String> {
    let invalid = |_| "fleet.bearer_file contains characters that are invalid in an HTTP header";
    Exchange::start(stream, request.body(body).map_err(invalid)?).await.map_err(|error| net::http::chain(&error))
}

async fn upgrade(stream: Box<dyn ByteStream>, request: Builder, to: &str, body: Bytes) -> Result<Upgraded, String> {
    let request = request.header(header::CONNECTION, "upgrade").header(header::UPGRADE, to);
    let exchange = send(stream, request, body).await?;
    match exchange.status() {
        StatusCode::SWITCHING_PROTOCOLS => exchange.upgrade().await.map_err(|error| net::http::chain(&error)),
        StatusCode::NO_CONTENT => Err("a proxy in between does not pass on the Upgrade header".to_owned()),
        status => {
            let body = exchange.body(REFUSAL_BYTES_MAX).await.unwrap_or_default();
            let why = serde_json::from_slice(&body).map(|refusal: ErrorResponse| format!(": {}", refusal.error));
            Err(format!("HTTP {}{}", status.as_u16(), why.unwrap_or_default()))
        }
    }
}
