//! `gateway demo`: sends the traces and logs of a simulated [`shop`] over OTLP/HTTP.

mod shop;

use crate::streams;
use anyhow::{Context, bail};
use net::http::{ClientOptions, HttpClient, destination_settings, one_line};
use prost::Message;
use shop::Shop;
use std::io::Write;
use std::time::Duration;

const INTERVAL_NS: u64 = 500_000_000;
/// The requests of this many minutes are backdated, so that the usual figures and both incidents are there at once.
const BACKDATED_MINUTES: u64 = 8;

/// Sends until Ctrl-C. Fails if the endpoint is unreachable or returns an error.
pub async fn run(endpoint: &str) -> anyhow::Result<()> {
    let base = endpoint.trim_end_matches('/');
    if !base.starts_with("http://") && !base.starts_with("https://") {
        bail!("invalid --endpoint {endpoint}: expected an OTLP/HTTP URL, such as http://127.0.0.1:4318");
    }
    let client = HttpClient::new(
        destination_settings(&config::Common::default()),
        ClientOptions::with_timeout(Duration::from_secs(10)),
    );
    // A request begins one interval ago, so that it has ended when it is sent.
    let started_at = telemetry::now_ns() - INTERVAL_NS;
    let mut shop = Shop::new(started_at);
    let backdated = BACKDATED_MINUTES * 60_000_000_000 / INTERVAL_NS;
    for ago in (1..=backdated).rev() {
        shop.request(started_at - ago * INTERVAL_NS);
    }
    send(&mut shop, &client, base).await?;
    // The demo also works if nobody can read this notice.
    let _ = writeln!(
        streams::stdout(),
        "demo: sent {backdated} sample traces with their logs to {base}; sending two more per second until Ctrl-C"
    );
    let mut ticks = tokio::time::interval(Duration::from_nanos(INTERVAL_NS));
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
        shop.request(telemetry::now_ns() - INTERVAL_NS);
        send(&mut shop, &client, base).await?;
    }
}

async fn send(shop: &mut Shop, client: &HttpClient, base: &str) -> anyhow::Result<()> {
    post(client, base, "traces", shop.take_traces().encode_to_vec()).await?;
    post(client, base, "logs", shop.take_logs().encode_to_vec()).await
}

async fn post(client: &HttpClient, base: &str, signal: &str, body: Vec<u8>) -> anyhow::Result<()> {
    let url = format!("{base}/v1/{signal}");
    let content_type = (http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/x-protobuf"));
    let response = client
        .post(&url, [content_type].into_iter().collect(), body.into())
        .await
        .with_context(|| format!("cannot reach {url}; start a gateway with `gateway`, or set --endpoint"))?;
    match response.status {
        200..300 => Ok(()),
        404 => bail!(
            "{url} returned HTTP 404: the gateway does not accept {signal}; add `local_view` or a destination for \
             {signal} to its configuration, or check that --endpoint is its OTLP/HTTP address"
        ),
        status => bail!("{url} returned HTTP {status}: {}", one_line(&response.body)),
    }
}
