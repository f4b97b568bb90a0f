//! Opens and accepts the connections on which members query each other.
//!
//! They use the hand-over port with their own ALPN. Both sides prove the cluster key on the first stream. A cluster
//! without a key has no queries, because any local process could then read records without the web UI's credentials.

use super::{Queries, quic};
use crate::cluster_auth::{self, ANY_NAME, ClusterAuth, MemberKey, Role};
use crate::transport;
use crate::wire::QUERY_ALPN;
use config::Congestion;
use net::client_tls::ClientTlsError;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError, RecvStream, SendStream, VarInt};
use std::net::SocketAddr;
use std::time::Duration;

const PROOF_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSED: VarInt = VarInt::from_u32(0);

/// Why a member cannot be queried. The message follows the member's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberConnectError {
    #[error("members query each other only with a cluster key; set `cluster.key_file` on all of them")]
    NoKey,
    #[error("it has another cluster key; give all members the same `cluster.key_file`")]
    OtherKey,
    #[error(transparent)]
    Tls(#[from] ClientTlsError),
    #[error("cannot connect to UDP {address}: {why}")]
    Unreachable { address: SocketAddr, why: String },
}

/// Connects to the member at `address`. The connection closes when its last clone is dropped.
pub(crate) async fn connect(auth: Option<&ClusterAuth>, address: SocketAddr) -> Result<Connection, MemberConnectError> {
    let auth = auth.filter(|auth| auth.has_key()).ok_or(MemberConnectError::NoKey)?;
    auth.try_keys(|key| connect_with(auth, key, address), |error| matches!(error, MemberConnectError::OtherKey)).await
}

async fn connect_with(
    auth: &ClusterAuth,
    key: MemberKey,
    address: SocketAddr,
) -> Result<Connection, MemberConnectError> {
    let failed = |e: &dyn std::fmt::Display| MemberConnectError::Unreachable { address, why: e.to_string() };
    let config = transport::client(cluster_auth::client(QUERY_ALPN)?, Congestion::Cubic).map_err(|e| failed(&e))?;
    let endpoint = transport::outgoing(address).map_err(|e| failed(&e))?;
    let connecting = endpoint.connect_with(config, address, ANY_NAME).map_err(|e| failed(&e))?;
    let connection = connecting.await.map_err(|e| failed(&e))?;
    let (out, from) = connection.open_bi().await.map_err(|e| failed(&e))?;
    prove(&key, &connection, Role::Asking, out).await;
    if proven(auth, &connection, Role::Responding, from).await.is_none() {
        return Err(match connection.close_reason() {
            None | Some(ConnectionError::ApplicationClosed(_)) => MemberConnectError::OtherKey,
            Some(e) => failed(&e),
        });
    }
    Ok(connection)
}

pub(crate) fn is_for_queries(connection: &Connection) -> bool {
    let data = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    data.is_some_and(|data| data.protocol.as_deref() == Some(QUERY_ALPN))
}

/// Responds to a member's queries until the connection ends. Returns false if the peer has not proven the key.
pub(crate) async fn serve(auth: &ClusterAuth, queries: &Queries, connection: &Connection) -> bool {
    let admit = async {
        let (out, from) = connection.accept_bi().await.ok()?;
        let key = proven(auth, connection, Role::Asking, from).await.filter(|_| auth.has_key())?;
        Some((out, key))
    };
    let Ok(Some((out, key))) = tokio::time::timeout(PROOF_TIMEOUT, admit).await else {
        // A member that cancels its query closes the connection, which is no refusal.
        let is_cancelled = connection.close_reason().is_some();
        connection.close(CLOSED, b"expected a proof of the cluster key");
        return is_cancelled;
    };
    prove(&key, connection, Role::Responding, out).await;
    quic::serve(queries, connection).await;
    true
}

/// Sends this side's proof. If that fails, the peer refuses the connection.
async fn prove(key: &MemberKey, connection: &Connection, role: Role, mut out: SendStream) {
    if let Some(proof) = key.proof(connection, role, &[]) {
        let _ = out.write_all(&proof).await;
    }
}

async fn proven(auth: &ClusterAuth, connection: &Connection, role: Role, mut from: RecvStream) -> Option<MemberKey> {
    let mut proof = [0; 32];
    from.read_exact(&mut proof).await.ok()?;
    auth.proven(connection, role, &[], &proof)
}
