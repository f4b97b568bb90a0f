//! Carries each query on its own bidirectional QUIC stream, between members and from a core to an edge.

use super::wire::REQUEST_BYTES_MAX;
use super::{Queries, STREAMS_MAX, connection_lost};
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use quinn::{Connection, RecvStream, SendStream, VarInt};

/// A longer response is sent only while no records wait on the connection. A shorter one takes its turn with them, so
/// that an edge with a backlog does not appear to be dead.
const URGENT_BYTES_MAX: usize = 16 << 10;

/// Sends a request, and returns the chunks of its response. Dropping them cancels the request.
pub(super) async fn send(
    connection: &Connection,
    request: Bytes,
) -> Result<impl Stream<Item = Result<Bytes, String>>, String> {
    let (mut out, from) = connection.open_bi().await.map_err(connection_lost)?;
    out.write_chunk(request).await.map_err(connection_lost)?;
    out.finish().map_err(connection_lost)?;
    Ok(stream::try_unfold(from, |mut from| async {
        let chunk = from.read_chunk(usize::MAX, true).await.map_err(connection_lost)?;
        Ok(chunk.map(|chunk| (chunk.bytes, from)))
    }))
}

/// Lets the peer open streams, and responds to them until the connection ends.
pub(crate) async fn serve(queries: &Queries, connection: &Connection) {
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX));
    let streams = stream::unfold((), |()| async { Some((connection.accept_bi().await.ok()?, ())) });
    streams.for_each_concurrent(None, |(out, from)| respond(queries, out, from)).await;
}

async fn respond(queries: &Queries, mut out: SendStream, mut from: RecvStream) {
    let Ok(request) = from.read_to_end(REQUEST_BYTES_MAX).await else { return };
    let response = tokio::select! {
        response = queries.respond(&request) => response,
        _ = out.stopped() => return,
    };
    // These fail only if the peer no longer wants the response.
    let _ = out.set_priority(if response.len() > URGENT_BYTES_MAX { -1 } else { 0 });
    let _ = out.write_chunk(response).await;
}
