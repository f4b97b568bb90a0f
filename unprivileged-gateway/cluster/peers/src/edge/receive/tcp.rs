//! Serves an edge that reaches the core through a [`Tunnel`] on TCP.

use super::context::SessionContext;
use super::session;
use crate::tunnel::Tunnel;
use quinn::{Endpoint, EndpointConfig, Incoming, TokioRuntime};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// The time that the connection close has to reach the edge.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// The current certificates of the listener.
#[derive(Clone)]
pub(super) struct ServerConfigs {
    pub(super) quic: quinn::ServerConfig,
    pub(super) tunnel: TlsAcceptor,
}

/// A TCP connection carries one QUIC connection. `turn` is held until its first packet has arrived.
pub(super) async fn serve(
    context: Arc<SessionContext>,
    configs: ServerConfigs,
    (stream, address): (TcpStream, SocketAddr),
    turn: OwnedSemaphorePermit,
    stopped: CancellationToken,
) {
    let opening = stopped.run_until_cancelled(timeout(session::HANDSHAKE_MAX, open(configs, stream, address)));
    let (_tunnel, endpoint, incoming) = match opening.await {
        Some(Ok(Ok(opened))) => opened,
        // Health checks of load balancers end here too, so this is no warning.
        failed => {
            return tracing::debug!(%address, error = ?failed.map(|it| it.map(Result::err)), "no tunnel was opened");
        }
    };
    drop(turn);

    let only_once = async {
        while let Some(further) = endpoint.accept().await {
            further.ignore();
        }
        std::future::pending().await
    };
    tokio::select! {
        () = session::run(context, incoming, stopped) => {}
        () = only_once => {}
    }
    let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
}

async fn open(
    configs: ServerConfigs,
    stream: TcpStream,
    address: SocketAddr,
) -> io::Result<(Tunnel, Endpoint, Incoming)> {
    stream.set_nodelay(true)?;
    let stream = configs.tunnel.accept(stream).await?;
    let (tunnel, endpoint) = Tunnel::start(stream, address, |socket| {
        Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            Some(configs.quic),
            socket,
            Arc::new(TokioRuntime),
        )
    })?;

    let incoming = endpoint.accept().await.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((tunnel, endpoint, incoming))
}
