//! Locates the API server and builds its client.
//!
//! It uses the pod's service account, a kubeconfig, or a plain loopback URL for tests. No connection is opened here;
//! the watches connect, and retry forever. [`WatchRateLimit`] guards against a server that closes every watch
//! immediately, since `kube` would then open hundreds of watches per second.

use super::throttled::Throttled;
use super::transport::{self, ResponseBody, TransportError};
use bytes::Bytes;
use config::Api;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryFutureExt};
use http::{Request, Response};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use kube::client::{Body, ConfigExt};
use kube::config::{InClusterError, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tower::retry::RetryLayer;
use tower::{BoxError, Layer, Service, ServiceBuilder};

const TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The API's settings from the configuration and the environment.
pub(super) enum ApiLocation {
    Off(ApiUnused),
    At(Box<Config>),
}

/// Why the API is not used.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum ApiUnused {
    #[error("`kubernetes.api` is off")]
    Disabled,
    #[error("not running in a pod, and `kubernetes.kubeconfig` is not set")]
    NotInPod,
}

/// There is no client for the API. The message is for users.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("`kubernetes.api`: {help}")]
    InvalidSetting { help: String },
    #[error("cannot use the kubeconfig {path}: {error}")]
    Kubeconfig { path: PathBuf, error: BoxError },
    #[error("cannot use the pod's service account: {0}; check that its token is mounted")]
    ServiceAccount(InClusterError),
    #[error(transparent)]
    Unused(ApiUnused),
    #[error("cannot create a client for the Kubernetes API: {0}")]
    Transport(TransportError),
    #[error("cannot create a client for the Kubernetes API: {0}")]
    Credentials(Box<kube::Error>),
}

/// Fails with a message for users if an API is expected and its settings cannot be read.
pub(super) async fn find(kubernetes: &config::Kubernetes) -> Result<ApiLocation, ClientError> {
    let api = kubernetes.api().map_err(|help| ClientError::InvalidSetting { help: help.to_string() })?;
    let config = match (api, &kubernetes.kubeconfig) {
        (Api::Off, _) => return Ok(ApiLocation::Off(ApiUnused::Disabled)),
        (Api::Url(url), _) => Config::new(url),
        (Api::Auto, Some(path)) => {
            read_kubeconfig(path).await.map_err(|error| ClientError::Kubeconfig { path: path.clone(), error })?
        }
        (Api::Auto, None)
            if std::env::var_os("KUBERNETES_SERVICE_HOST").is_none() && !Path::new(TOKEN_FILE).exists() =>
        {
            return Ok(ApiLocation::Off(ApiUnused::NotInPod));
        }
        (Api::Auto, None) => Config::incluster().map_err(ClientError::ServiceAccount)?,
    };
    Ok(ApiLocation::At(Box::new(config)))
}

/// The cluster's `proxy-url` takes precedence over the environment, and `NO_PROXY` does not apply to it, as in kubectl.
async fn read_kubeconfig(path: &Path) -> Result<Config, BoxError> {
    let file = config::slow_file::access(path, |path| Ok(Kubeconfig::read_from(path)))??;
    let context = file.contexts.iter().find(|context| Some(&context.name) == file.current_context.as_ref());
    let name = context.and_then(|context| Some(&context.context.as_ref()?.cluster));
    let cluster = file.clusters.iter().find(|cluster| Some(&cluster.name) == name);
    let own_proxy = cluster.and_then(|cluster| cluster.cluster.as_ref()?.proxy_url.as_ref());
    let has_own_proxy = own_proxy.is_some_and(|url| !url.is_empty());
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    if !has_own_proxy {
        let server = config.cluster_url.to_string().parse().ok().as_ref().and_then(net::connect::ServerOrigin::of);
        let server = server.ok_or("its `server` must begin with https:// or http://")?;
        config.proxy_url = net::proxy::from_environment(&server)?.map(|url| url.expose().parse()).transpose()?;
    }
    Ok(config)
}

/// Returns a client for single requests. The error is for users.
pub async fn plain_client(kubernetes: &config::Kubernetes) -> Result<Client, ClientError> {
    match find(kubernetes).await? {
        ApiLocation::At(found) => client(*found, Duration::ZERO, Arc::new(|_| None)),
        ApiLocation::Off(why) => Err(ClientError::Unused(why)),
    }
}

/// Is called with the ID of each watch that has been opened. A change of the returned receiver ends its response.
pub(super) type Opened = Arc<dyn Fn(&str) -> Option<watch::Receiver<()>> + Send + Sync>;

/// Returns the path and the field selector, which identify the requests of one watch.
pub(super) fn watch_id(uri: &http::Uri) -> String {
    let fields = uri.query().unwrap_or_default().split('&').find(|pair| pair.starts_with("fieldSelector="));
    format!("{}?{}", uri.path(), fields.unwrap_or_default())
}

/// Fails with a message for users if certificates or credentials are unusable.
pub(super) fn client(mut config: Config, min_interval: Duration, opened: Opened) -> Result<Client, ClientError> {
    let unusable = |error| ClientError::Credentials(Box::new(error));
    let transport = transport::service(&mut config).map_err(ClientError::Transport)?;
    let service = ServiceBuilder::new()
        .layer(WatchRateLimitLayer { min_interval, opened })
        .layer(config.base_uri_layer())
        .layer(RetryLayer::new(Throttled::default()))
        .option_layer(config.auth_layer().map_err(unusable)?)
        .layer(config.extra_headers_layer().map_err(unusable)?)
        .service(transport);
    Ok(Client::new(service, config.default_namespace))
}

/// Ends a response at the next renewal. `kube` ignores an incomplete last event, and asks for it again.
fn until_renewed<B>(body: B, renewal: Option<watch::Receiver<()>>) -> ResponseBody
where
    B: hyper::body::Body<Data = Bytes, Error = BoxError> + Send + 'static,
{
    let Some(mut renewal) = renewal else { return body.boxed_unsync() };
    let renewed = async move { drop(renewal.changed().await) };
    StreamBody::new(BodyStream::new(body).take_until(renewed)).boxed_unsync()
}

struct WatchRateLimitLayer {
    min_interval: Duration,
    opened: Opened,
}

impl<S> Layer<S> for WatchRateLimitLayer {
    type Service = WatchRateLimit<S>;
    fn layer(&self, inner: S) -> WatchRateLimit<S> {
        WatchRateLimit {
            inner,
            min_interval: self.min_interval,
            opened: self.opened.clone(),
            released_at: HashMap::new(),
        }
    }
}

/// Delays the response to a watch that follows the previous one too closely. It also reports each opened watch, because
/// `kube` resumes a broken watch silently.
struct WatchRateLimit<S> {
    inner: S,
    min_interval: Duration,
    opened: Opened,
    /// The time at which each watch's last request was released. Entries older than `min_interval` are removed.
    released_at: HashMap<String, Instant>,
}

impl<S, B> Service<Request<Body>> for WatchRateLimit<S>
where
    S: Service<Request<Body>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: 'static,
    B: hyper::body::Body<Data = Bytes, Error = BoxError> + Send + 'static,
{
    type Response = Response<ResponseBody>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let query = request.uri().query().unwrap_or_default();
        if !query.split('&').any(|pair| pair == "watch=true") {
            return Box::pin(self.inner.call(request).map_ok(|response| response.map(BodyExt::boxed_unsync)));
        }
        let id = watch_id(request.uri());
        let now = Instant::now();
        self.released_at.retain(|_, last| *last + self.min_interval > now);
        let due = self.released_at.get(&id).map_or(now, |last| *last + self.min_interval);
        self.released_at.insert(id.clone(), due);
        let response = self.inner.call(request);
        let opened = self.opened.clone();
        Box::pin(async move {
            let response = response.await?;
            tokio::time::sleep_until(due).await;
            let renewal = response.status().is_success().then(|| opened(&id)).flatten();
            Ok(response.map(|body| until_renewed(body, renewal)))
        })
    }
}
