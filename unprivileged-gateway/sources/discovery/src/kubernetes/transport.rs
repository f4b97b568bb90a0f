//! Sends the requests of `kube` over the gateway's own HTTP client, so that names, proxies and certificates work as
//! they do everywhere else. `kube` still reads the kubeconfig, and adds and renews tokens.

use super::identity::{self, IdentityError};
use bytes::Bytes;
use config::{ProxyChoice, Secret};
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use kube::Config;
use kube::client::Body;
use net::client_tls::{ClientTlsError, Pem, TlsSettings};
use net::connect::ConnectSettings;
use net::http::{ClientOptions, HttpClient};
use net::proxy::ProxySettings;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tower::BoxError;
use tower::util::BoxCloneService;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The read timeout if the caller has set none. The server itself ends a request after a minute.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) type ResponseBody = http_body_util::combinators::UnsyncBoxBody<Bytes, BoxError>;

/// The certificates for the API server cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Tls(#[from] ClientTlsError),
}

/// Returns the service that sends requests. It may run the credential plugin, and then removes it from `config`.
pub(super) fn service(
    config: &mut Config,
) -> Result<BoxCloneService<Request<Body>, Response<ResponseBody>, BoxError>, TransportError> {
    let read_timeout = config.read_timeout.unwrap_or(DEFAULT_READ_TIMEOUT);
    let options = ClientOptions { connect_timeout: CONNECT_TIMEOUT, ..ClientOptions::with_timeout(read_timeout) };
    let client = HttpClient::new(settings(config)?, options).ready_for(&config.cluster_url.to_string());
    let client = Arc::new(client?);
    Ok(BoxCloneService::new(tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            let (head, body) = request.into_parts();
            let response = client.stream(Request::from_parts(head, body.collect_bytes().await?)).await?;
            Ok(response.map(|body| with_read_timeout(body, read_timeout)))
        }
    })))
}

fn settings(config: &mut Config) -> Result<ConnectSettings, IdentityError> {
    let (cert, key) = identity::client_certificate(&mut config.auth_info)?.unzip();
    let listed =
        || config.root_cert.as_ref().map(|all| Pem::Text(Secret::new(all.iter().map(pem).collect::<String>())));
    let tls = TlsSettings {
        ca: config.root_cert_file.clone().map(Pem::File).or_else(listed),
        cert,
        key,
        server_name: config.tls_server_name.clone(),
        insecure: config.accept_invalid_certs,
        ..TlsSettings::default()
    };
    let choice =
        config.proxy_url.as_ref().map(|url| ProxyChoice::Url(Secret::new(url.to_string()))).unwrap_or_default();
    Ok(ConnectSettings { tls, proxy: ProxySettings { choice, ..ProxySettings::default() }, family: None })
}

fn pem(der: impl AsRef<[u8]>) -> String {
    let lines: Vec<String> = der.as_ref().chunks(48).map(model::base64::encode).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn with_read_timeout(body: Incoming, limit: Duration) -> ResponseBody {
    let frames = futures_util::stream::try_unfold(body, move |mut body| async move {
        let timed_out = |_| std::io::Error::new(std::io::ErrorKind::TimedOut, format!("no data for {limit:?}"));
        let frame: Option<Frame<Bytes>> = timeout(limit, body.frame()).await.map_err(timed_out)?.transpose()?;
        Ok::<_, BoxError>(frame.map(|frame| (frame, body)))
    });
    StreamBody::new(frames).boxed_unsync()
}
