//! Handles one connection of an edge. It checks the certificate, the node's owner and its uniqueness, and then receives
//! one stream for each signal.
//!
//! At the maximum connection age or at shutdown, no further frame is read, and the synced frames are acknowledged.
//!
//! On the listener for members of the cluster, the peer proves the cluster key instead, and then hands over its backlog
//! or sends queries.
//!
//! [`run`] finds out what the peer wants. A peer that sends records passes [`admit`], and stays in [`serve`] until the
//! connection ends. The first stream is the *control stream*: the peer sends Hello on it, and gets Welcome or a
//! refusal. The *fleet* is the list of nodes that report their state to this gateway.

use super::super::message_reader::{MessageReader, ReceivedMessage};
use super::context::{PeerAuth, SessionContext};
use super::edge_access::{Credentials, EdgeAccess, REVOKED};
use super::node_connections::NodeSlot;
use super::responses::send_final;
use super::signal_receiver::{self, SendingNode};
use crate::cluster_auth::{ClusterAuth, Role};
use crate::query::links::Registration;
use crate::query::members;
use crate::query::{Channel, Signals};
use crate::wire::{
    CertificateRequest, GoAway, Hello, KeyProof, Message, Permission, QUARANTINE, REVISION, Reason, Refused, Report,
    StoredUpTo, VERSION, Welcome,
};
use api::NodeReport;
use model::signal::Signal;
use quinn::{Connection, Incoming, RecvStream, SendStream, VarInt};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use store::name_label::NameLabel;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind};
use telemetry::unix_ms;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The timeout of the handshake, and then of the Hello.
pub(super) const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long the streams may take to send their last acknowledgements, once they stop reading.
const SETTLE_MAX: Duration = Duration::from_secs(2);
/// How long a refusal may take to be read.
const REFUSAL_MAX: Duration = Duration::from_secs(1);
/// How long a new certificate may take to be read.
const ISSUED_MAX: Duration = Duration::from_secs(5);
/// A connection's maximum age is up to a tenth shorter, so that edges that connected together do not reconnect
/// together.
const AGE_JITTER: f64 = 0.1;
/// The retry delay for a refused peer, and for one whose node ID has another connection.
const RETRY_AFTER_MS: u32 = 60_000;
const IN_USE_RETRY_AFTER_MS: u32 = 30_000;
/// The close code of an orderly end.
pub(super) const CLOSED: VarInt = VarInt::from_u32(0);
/// The close code after a refusal.
const REFUSED: VarInt = VarInt::from_u32(1);

/// The first stream of a connection.
struct Control {
    out: SendStream,
    inbox: MessageReader<RecvStream>,
}

/// A peer that may send records.
struct Admitted {
    hello: Hello,
    verified: Verified,
    _slot: NodeSlot,
}

/// The result of authenticating a peer.
#[derive(Default)]
struct Verified {
    credentials: Credentials,
    /// The verified name of an edge. It is empty for a member.
    name: String,
    name_label: Option<Arc<NameLabel>>,
    /// This side's proof for a member.
    own_proof: Option<KeyProof>,
}

/// Why the session of an admitted peer ends.
enum SessionEnd {
    /// This side asks the peer to disconnect.
    GoAway(GoAway),
    Revoked,
    Lost(quinn::ConnectionError),
    /// The peer has closed the control stream, or violated the protocol on it.
    ClosedByPeer,
}

pub(super) async fn run(context: Arc<SessionContext>, incoming: Incoming, stopped: CancellationToken) {
    let address = incoming.remote_address();
    let handshake = async { incoming.accept()?.await };
    let connection = match timeout(HANDSHAKE_MAX, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return report_failed_handshake(&context, address, &error.to_string()),
        Err(_) => return report_failed_handshake(&context, address, "timed out"),
    };
    if let PeerAuth::Members { cluster_auth, .. } = &context.listener
        && members::is_for_queries(&connection)
    {
        let served = members::serve(cluster_auth, &context.queries, &connection);
        if stopped.run_until_cancelled(served).await == Some(false) {
            tracing::warn!(%address, "refused a query: the peer did not prove the cluster key");
            context.telemetry.edges().refused(Reason::Key.name());
        }
        return;
    }

    let first = timeout(HANDSHAKE_MAX, first_message(&connection)).await;
    match (first, &context.listener) {
        (Ok(Some((control, Message::Hello(hello)))), _) => {
            admit_and_serve(&context, &connection, address, control, hello, stopped).await;
        }
        (Ok(Some((control, Message::CertificateRequest(request)))), PeerAuth::Edges(edges)) => {
            serve_join(&context, &connection, control, edges, &request).await;
        }
        _ => {
            tracing::warn!(%address, "refused a gateway: it did not send Hello");
            context.telemetry.edges().refused(Reason::Malformed.name());
            connection.close(REFUSED, b"expected Hello");
        }
    }
}

/// Gives an edge its first certificate in exchange for a token. The edge must then connect again to send records.
async fn serve_join(
    context: &SessionContext,
    connection: &Connection,
    mut control: Control,
    edges: &EdgeAccess,
    request: &CertificateRequest,
) {
    match edges.join(connection, request).await {
        Ok(certificate) => {
            let _ = timeout(ISSUED_MAX, send_final(&mut control.out, Message::Issued(certificate))).await;
            connection.close(CLOSED, b"");
        }
        Err(refused) => {
            note_refused(context, connection.remote_address(), "", "join", &refused.why);
            refuse(context, connection, control, refused).await;
        }
    }
}

/// Handles a peer that has sent Hello, and lists it as connected while it is served.
async fn admit_and_serve(
    context: &Arc<SessionContext>,
    connection: &Connection,
    address: SocketAddr,
    mut control: Control,
    hello: Hello,
    stopped: CancellationToken,
) {
    let (node, name) = (hello.node.to_string(), hello.name.clone());
    let admitted = match admit(context, connection, &mut control, hello).await {
        Ok(admitted) => admitted,
        Err(refused) => {
            tracing::warn!(%address, node, name, why = refused.why, "refused a gateway");
            if refused.reason != Reason::Unavailable {
                note_refused(context, address, &name, refused.reason.name(), &refused.why);
            }
            list_as_refused(context, connection, name, &refused);
            return refuse(context, connection, control, refused).await;
        }
    };

    let certificate = admitted.verified.credentials.names.clone();
    tracing::info!(%address, node, name, certificate = certificate.join(" "), "an edge has connected");
    let peer =
        api::ConnectedEdge { name: name.clone(), certificate, address: address.to_string(), since_ms: unix_ms() };
    context.telemetry.edges().arrived(node.clone(), peer);
    let _listed = list_for_queries(context, connection, &admitted.hello);
    let why = serve(context, connection, &mut control, &admitted, stopped).await;
    context.telemetry.edges().left(&node);
    tracing::info!(%address, node, name, why, "an edge has disconnected");
}

fn report_failed_handshake(context: &SessionContext, address: SocketAddr, why: &str) {
    tracing::warn!(%address, why, "refused a gateway: the handshake failed");
    context.telemetry.edges().refused("handshake");
    // A handshake that times out is a lost connection, and not a refusal.
    if !why.contains("timed out") {
        note_refused(context, address, "", "handshake", &format!("the handshake has failed: {why}"));
    }
}

/// Adds a gateway to the list of problems. `name` is what it calls itself, or an empty string.
pub(super) fn note_refused(context: &SessionContext, address: SocketAddr, name: &str, cause: &str, why: &str) {
    // Members refuse each other's connections whenever one of them stops.
    if matches!(context.listener, PeerAuth::Members { .. }) {
        return;
    }
    let address = address.ip().to_canonical();
    let subject = if name.is_empty() { address.to_string() } else { format!("{name} at {address}") };
    let remedy = match cause {
        "crowded" => "Raise that limit, or add a member to the core. The edge keeps its records meanwhile.",
        _ => "Check the edge's certificate or token, or stop it. It keeps its records meanwhile.",
    };
    let finding = Finding::new(Kind::SenderRefused, subject, format!("receive.edge refuses it: {why}"), remedy);
    context.telemetry.problems().note(finding.caused_by(format!("edge {cause}")), EVENT_LIFETIME);
}

async fn refuse(context: &SessionContext, connection: &Connection, mut control: Control, refused: Refused) {
    context.telemetry.edges().refused(refused.reason.name());
    let why = refused.why.clone();
    let _ = timeout(REFUSAL_MAX, send_final(&mut control.out, Message::Refused(refused))).await;
    connection.close(REFUSED, why.as_bytes());
}

/// Shows an edge with a valid certificate in the fleet although it is refused. A copy of a connected one is not shown.
fn list_as_refused(context: &SessionContext, connection: &Connection, name: String, refused: &Refused) {
    let PeerAuth::Edges(edges) = &context.listener else { return };
    let credentials = edges.credentials(connection);
    let Some(edge) = credentials.names.first() else { return };
    if matches!(refused.reason, Reason::InUse | Reason::Unavailable) || edges.is_revoked(&credentials) {
        return;
    }

    // The ID that it claims may belong to another edge.
    let id = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(edge.as_bytes()));
    let last_error = format!("the core refuses it: {}", refused.why);
    let report = NodeReport { name, last_error, interval_ms: refused.after_ms.into(), ..NodeReport::default() };
    context.telemetry.fleet().record_edge(id, edge, report, None, Instant::now());
}

/// Lists an edge for queries, or with the reason why it accepts none.
fn list_for_queries(context: &SessionContext, connection: &Connection, hello: &Hello) -> Option<Registration> {
    let channel = match (&context.listener, hello.queries.map(|offer| offer.permission)) {
        (PeerAuth::Members { .. }, _) | (_, Some(Permission::OtherShard)) => return None,
        (_, Some(Permission::Allowed)) => Ok(Channel::Quic(connection.clone())),
        (_, Some(Permission::Refused) | None) => {
            Err("it does not allow queries; set `send.edge.NAME.allow_queries: true` on it")
        }
    };
    let forwards = hello.queries.map_or(Signals::of(&Signal::ALL), |offer| offer.forwards);
    let links = context.queries.links();
    Some(links.register(hello.node.to_string(), &hello.name, Some(forwards), channel.map_err(str::to_owned)))
}

async fn first_message(connection: &Connection) -> Option<(Control, Message)> {
    let (out, from) = connection.accept_bi().await.ok()?;
    let mut inbox = MessageReader::new(from, None);
    let message = inbox.next().await.ok()??.message;
    Some((Control { out, inbox }, message))
}

/// On failure, returns the refusal to send before the connection is closed.
async fn admit(
    context: &Arc<SessionContext>,
    connection: &Connection,
    control: &mut Control,
    hello: Hello,
) -> Result<Admitted, Refused> {
    if hello.version != VERSION {
        let why = format!(
            "the core uses version {VERSION} of the edge protocol, but the edge uses version {}; update both",
            hello.version
        );
        return Err(refusal(Reason::Version, RETRY_AFTER_MS, why));
    }

    let verified = match &context.listener {
        PeerAuth::Edges(edges) => verify_edge(edges, connection, &hello).await?,
        PeerAuth::Members { cluster_auth, .. } => verify_member(cluster_auth, connection, control, &hello).await?,
    };

    let slot = context.connections.take(hello.node, hello.epoch, connection).await;
    let slot = slot.map_err(|taken| refusal(Reason::InUse, IN_USE_RETRY_AFTER_MS, taken.to_string()))?;
    Ok(Admitted { hello, verified, _slot: slot })
}

/// Checks that the edge's certificate allows it to use the node ID of its Hello.
async fn verify_edge(edges: &EdgeAccess, connection: &Connection, hello: &Hello) -> Result<Verified, Refused> {
    let credentials = edges.credentials(connection);
    let name = edges.admit(hello.node, &credentials).await?;

    let mut name_label = None;
    if let Some(label) = &edges.name_label {
        let label =
            NameLabel::new(label, &name).map_err(|error| refusal(Reason::Name, RETRY_AFTER_MS, error.to_string()))?;
        name_label = Some(Arc::new(label));
    }
    Ok(Verified { credentials, name, name_label, own_proof: None })
}

/// Reads and checks the member's proof of the cluster key, and prepares ours.
async fn verify_member(
    cluster_auth: &ClusterAuth,
    connection: &Connection,
    control: &mut Control,
    hello: &Hello,
) -> Result<Verified, Refused> {
    let received = timeout(HANDSHAKE_MAX, control.inbox.next()).await;
    let Ok(Ok(Some(ReceivedMessage { message: Message::KeyProof(key_proof), .. }))) = received else {
        return Err(refusal(Reason::Malformed, RETRY_AFTER_MS, "expected a key proof".into()));
    };
    let checked = cluster_auth.verify_peer(connection, Role::LeavingNode, hello.node, &key_proof);
    let key = checked.map_err(|mismatch| refusal(Reason::Key, RETRY_AFTER_MS, mismatch.to_string()))?;

    let proof = key.proof(connection, Role::Successor, &hello.node.0);
    let own_proof = proof.map(|proof| KeyProof { proof });
    Ok(Verified { own_proof, ..Verified::default() })
}

fn refusal(reason: Reason, after_ms: u32, why: String) -> Refused {
    Refused { reason, after_ms, at: 0, why }
}

/// Resolves when an edge has been revoked.
async fn revocation(context: &SessionContext, credentials: &Credentials) {
    let PeerAuth::Edges(edges) = &context.listener else { return std::future::pending().await };
    let mut changes = edges.registry().changes();
    while !edges.is_revoked(credentials) && changes.changed().await.is_ok() {}
}

/// Sends Welcome, and to a leaving member also the positions that are stored here and our destinations.
async fn welcome(context: &SessionContext, control: &mut Control, admitted: &Admitted) -> Result<(), String> {
    let is_member = matches!(context.listener, PeerAuth::Members { .. });
    let offers = if is_member { context.intake.store().offers() } else { Vec::new() };
    let welcome = Message::Welcome(Welcome {
        version: VERSION,
        node: context.node,
        name: context.name.clone(),
        raw_bytes_max: context.raw_bytes_max(),
        offers: u16::try_from(offers.len()).unwrap_or(u16::MAX),
        revision: REVISION,
        is_renewal_due: admitted.verified.credentials.joined.as_ref().is_some_and(|joined| joined.is_renewal_due),
    });
    control.out.write_all(&welcome.bytes(0)).await.map_err(|error| error.to_string())?;

    if let Some(own_proof) = admitted.verified.own_proof {
        send_progress(context, control, &admitted.hello, own_proof).await?;
    }
    let offers: Vec<u8> = offers.into_iter().flat_map(|offer| Message::Offer(offer).bytes(0)).collect();
    control.out.write_all(&offers).await.map_err(|error| error.to_string())
}

/// A new edge is saved at once, so that a crash cannot take it off the list.
async fn record_report(context: &SessionContext, admitted: &Admitted, Report { node, sent_ms }: Report) {
    // This is how far the edge's clock is ahead of ours.
    let offset_ms = Some(sent_ms.wrapping_sub(unix_ms()).cast_signed());
    let id = admitted.hello.node.to_string();
    let fleet = context.telemetry.fleet();
    let is_new = !fleet.has_edge(&admitted.verified.name);
    fleet.record_edge(id, &admitted.verified.name, node, offset_ms, Instant::now());

    if is_new {
        context.queries.save_edges().await;
    }
}

/// Serves the connection until it ends, and returns the reason.
async fn serve(
    context: &Arc<SessionContext>,
    connection: &Connection,
    control: &mut Control,
    admitted: &Admitted,
    stopped: CancellationToken,
) -> String {
    if let Err(why) = welcome(context, control, admitted).await {
        return why;
    }

    let leaving = CancellationToken::new();
    let mut receivers = JoinSet::new();
    let end = accept_streams(context, connection, control, admitted, &mut receivers, &leaving, &stopped).await;
    match end {
        SessionEnd::GoAway(go_away) => {
            let _ = timeout(SETTLE_MAX, control.out.write_all(&Message::Leaving(go_away).bytes(0))).await;
            leaving.cancel();
            close(connection, control, receivers, go_away).await
        }
        SessionEnd::Revoked => {
            connection.close(REFUSED, REVOKED.as_bytes());
            receivers.shutdown().await;
            "the edge has been revoked".to_owned()
        }
        SessionEnd::Lost(error) => {
            // The appended frames remain in the WAL.
            receivers.shutdown().await;
            error.to_string()
        }
        SessionEnd::ClosedByPeer => {
            receivers.shutdown().await;
            connection.close(CLOSED, b"");
            "the edge closed the connection".to_owned()
        }
    }
}

/// Starts a receiver for each new stream, and handles the control stream, until the session must end. The listener
/// cancels `stopped` to end the session, and the caller then cancels `leaving` to end the receivers.
async fn accept_streams(
    context: &Arc<SessionContext>,
    connection: &Connection,
    control: &mut Control,
    admitted: &Admitted,
    receivers: &mut JoinSet<()>,
    leaving: &CancellationToken,
    stopped: &CancellationToken,
) -> SessionEnd {
    let Verified { credentials, name_label, .. } = &admitted.verified;
    let origin = SendingNode { node: admitted.hello.node, turns: Arc::default(), name_label: name_label.clone() };
    let mut revocation = std::pin::pin!(revocation(context, credentials));
    let age = tokio::time::sleep(context.max_age.mul_f64(1.0 - AGE_JITTER * fastrand::f64()));
    tokio::pin!(age);
    loop {
        tokio::select! {
            () = stopped.cancelled() => {
                // `Draining` would send the edge to another core, which is needless if only the listener is replaced.
                let is_replaced = context.is_replaced.load(Ordering::Relaxed);
                return SessionEnd::GoAway(if is_replaced { GoAway::Aged } else { GoAway::Draining });
            }
            () = &mut revocation => return SessionEnd::Revoked,
            () = &mut age => return SessionEnd::GoAway(GoAway::Aged),
            Some(_) = receivers.join_next(), if !receivers.is_empty() => {}
            stream = connection.accept_bi() => match stream {
                Ok((out, from)) => {
                    receivers.spawn(signal_receiver::run(context.clone(), origin.clone(), out, from, leaving.clone()));
                }
                Err(error) => return SessionEnd::Lost(error),
            },
            received = control.inbox.next() => {
                let Ok(Some(received)) = received else { return SessionEnd::ClosedByPeer };
                let flow = handle_control_message(context, control, admitted, received.message).await;
                if flow.is_break() {
                    return SessionEnd::ClosedByPeer;
                }
            }
        }
    }
}

/// Returns `Break` for a message that this kind of peer must not send.
async fn handle_control_message(
    context: &SessionContext,
    control: &mut Control,
    admitted: &Admitted,
    message: Message,
) -> ControlFlow<()> {
    match (&context.listener, message) {
        (PeerAuth::Members { orphans, .. }, Message::Remains(remains)) => {
            orphans.note(&admitted.hello.name, remains);
        }
        (PeerAuth::Edges(_), Message::Report(report)) => record_report(context, admitted, report).await,
        (PeerAuth::Edges(edges), Message::CertificateRequest(request)) => {
            if let Some(certificate) = edges.renew(&admitted.verified.credentials, &request) {
                let issued = Message::Issued(certificate).bytes(0);
                let _ = timeout(ISSUED_MAX, control.out.write_all(&issued)).await;
            }
        }
        _ => return ControlFlow::Break(()),
    }
    ControlFlow::Continue(())
}

/// Lets the streams send their last acknowledgements, and closes. Returns the reason.
async fn close(connection: &Connection, control: &mut Control, mut receivers: JoinSet<()>, go_away: GoAway) -> String {
    let _ = timeout(SETTLE_MAX, async { while receivers.join_next().await.is_some() {} }).await;
    receivers.shutdown().await;
    let _ = timeout(REFUSAL_MAX, async {
        drop(control.out.finish());
        control.out.stopped().await
    })
    .await;
    let why = match go_away {
        GoAway::Aged => "the connection has reached its maximum age",
        GoAway::Draining => "the gateway is shutting down",
    };
    connection.close(CLOSED, why.as_bytes());
    why.to_owned()
}

/// Sends a leaving member our key proof and the positions up to which its WALs are stored here.
async fn send_progress(
    context: &SessionContext,
    control: &mut Control,
    hello: &Hello,
    own_proof: KeyProof,
) -> Result<(), String> {
    let mut reported = Message::KeyProof(own_proof).bytes(0);
    for signal in Signal::ALL {
        let upto = timeout(SETTLE_MAX, context.intake.store().stored_up_to(signal, hello.node)).await;
        let upto = upto.map_err(|_| format!("timed out waiting for the disk of the {signal} WAL"))?;
        reported.extend(Message::Held(StoredUpTo { signal: signal as u8, upto }).bytes(0));
    }
    let upto = context.intake.store().quarantine().log().node_progress(hello.node).synced;
    reported.extend(Message::Held(StoredUpTo { signal: QUARANTINE, upto }).bytes(0));
    control.out.write_all(&reported).await.map_err(|e| e.to_string())
}
