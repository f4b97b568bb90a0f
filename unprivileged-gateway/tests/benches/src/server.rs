//! Receives OTLP over gRPC on hyper's HTTP/2, and stores request bodies without decoding them.
//!
//! One thread does everything, including the commit. When Tokio runs out of work (`on_thread_park`), all data from the
//! sockets has been appended, so the group is committed inline. During the sync, the next group collects in the socket
//! buffers. This needs no channel, second thread or timer.

use crate::log::Writer;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

const REQUEST_MAX: usize = 16 << 20;
/// The size at which a group is committed immediately. Larger groups cause writeback stalls and save nothing.
const GROUP_BYTES_MAX: usize = 1 << 20;

struct CommitGroup {
    writer: Writer,
    waiters: Vec<Waker>,
    commits: u64,
}

thread_local! { static GROUP_OF_THIS_LISTENER: RefCell<Option<CommitGroup>> = const { RefCell::new(None) } }

fn with_group<R>(f: impl FnOnce(&mut CommitGroup) -> R) -> R {
    GROUP_OF_THIS_LISTENER.with_borrow_mut(|g| f(g.as_mut().expect("the group is set before the runtime starts")))
}

impl CommitGroup {
    fn commit(&mut self) {
        if self.writer.pending() == 0 {
            return;
        }
        if let Err(e) = self.writer.commit() {
            // A failed sync must not be retried on the same file, so the baseline exits.
            eprintln!("floor-twin: {e}");
            std::process::exit(74);
        }
        self.commits += 1;
        for waiter in self.waiters.drain(..) {
            waiter.wake();
        }
    }

    fn append(&mut self, parts: &[Bytes], length: usize) -> u64 {
        if self.writer.pending() >= GROUP_BYTES_MAX {
            self.commit();
        }
        self.writer.append(parts, length);
        self.commits
    }
}

/// Resolves when the bytes are on disk.
async fn accept(parts: Vec<Bytes>, length: usize) {
    if length == 0 {
        return;
    }
    let commits_before = with_group(|g| g.append(&parts, length));
    // The parts were copied into the group, so the receive buffers can be freed before the sync.
    drop(parts);
    poll_fn(|cx| {
        with_group(|g| {
            if g.commits > commits_before {
                return Poll::Ready(());
            }
            g.waiters.push(cx.waker().clone());
            Poll::Pending
        })
    })
    .await;
}

pub(crate) fn run(at: SocketAddr, writer: Writer) -> io::Result<()> {
    GROUP_OF_THIS_LISTENER.set(Some(CommitGroup { writer, waiters: Vec::new(), commits: 0 }));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_io().event_interval(256).on_thread_park(|| with_group(CommitGroup::commit)).build()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind(at).await?;
        loop {
            let (socket, _) = listener.accept().await?;
            let _ = socket.set_nodelay(true);
            let mut http2 = http2::Builder::new(TokioExecutor::new());
            http2.initial_stream_window_size(8 << 20).initial_connection_window_size(24 << 20).max_frame_size(1 << 20);
            tokio::spawn(http2.serve_connection(TokioIo::new(socket), service_fn(handle_request)));
        }
    })
}

type GrpcResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

async fn handle_request(request: Request<Incoming>) -> Result<GrpcResponse, hyper::Error> {
    let served = request.uri().path() == "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
    let mut body = request.into_body();
    let mut parts = Vec::with_capacity(1);
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            length += data.len();
            if length > REQUEST_MAX {
                return Ok(grpc_response(8));
            }
            parts.push(data);
        }
    }
    if !served {
        return Ok(grpc_response(12));
    }
    let Some(message) = unframe(&mut parts, length) else { return Ok(grpc_response(13)) };
    accept(parts, message).await;
    Ok(grpc_response(0))
}

/// Removes the five-byte gRPC prefix. Returns `None` unless the body is exactly one uncompressed message.
fn unframe(parts: &mut Vec<Bytes>, length: usize) -> Option<usize> {
    if parts.first().is_some_and(|p| p.len() < 5) {
        let mut joined = BytesMut::with_capacity(length);
        for p in parts.drain(..) {
            joined.extend_from_slice(&p);
        }
        parts.push(joined.freeze());
    }
    let first = parts.first_mut().filter(|p| p.len() >= 5)?;
    let [flag, a, b, c, d] = first.split_to(5)[..].try_into().ok()?;
    (flag == 0 && u32::from_be_bytes([a, b, c, d]) as usize == length - 5).then_some(length - 5)
}

fn grpc_response(status: u16) -> GrpcResponse {
    let body = Full::new(Bytes::from_static(&[0; 5])); // an empty, uncompressed message
    let trailers = async move {
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert("grpc-status", HeaderValue::from(status));
        Some(Ok(trailers))
    };
    let mut response = Response::new(body.with_trailers(trailers).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
