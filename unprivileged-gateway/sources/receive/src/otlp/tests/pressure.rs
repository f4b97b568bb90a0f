//! Tests that memory is reserved before bytes are read, and is always released.

use super::grpc::{LOGS, channel, export_logs, framed};
use super::*;
use std::time::Duration;
use store::budget::BudgetShare;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;
use tonic::client::Grpc;
use tonic_types::pb::Status as RpcStatus;

const MIB: u64 = 1 << 20;

fn head(length: u64) -> String {
    format!(
        "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/x-protobuf\r\ncontent-length: {length}\r\n\r\n"
    )
}

#[tokio::test]
async fn a_body_announced_as_too_large_is_refused_unread() -> Outcome {
    let listeners = open_listeners();
    let mut socket = dial(listeners.http).await?;
    socket.write_all(head(16 * MIB + 1).as_bytes()).await?;
    let mut reply = vec![0; 400];
    let read = socket.read(&mut reply).await?;
    assert!(reply[..read].starts_with(b"HTTP/1.1 413 Payload Too Large\r\n"));
    let calls = listeners.tally.calls.lock().unwrap().clone();
    assert_eq!((calls[0].code, calls[0].wire_bytes), (413, 0));
    assert_eq!(*listeners.tally.refused.lock().unwrap(), [("too_large", 1)]);
    Ok(())
}

/// A body that sends its first chunk and then stalls forever.
struct Stalled(Option<Bytes>);

impl ::http_body::Body for Stalled {
    type Data = Bytes;
    type Error = std::convert::Infallible;
    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<::http_body::Frame<Bytes>, Self::Error>>> {
        match self.0.take() {
            Some(bytes) => std::task::Poll::Ready(Some(Ok(::http_body::Frame::data(bytes)))),
            None => std::task::Poll::Pending,
        }
    }
}

type Sender = hyper::client::conn::http2::SendRequest<Stalled>;

async fn http2(
    to: SocketAddr,
) -> Result<(Sender, JoinHandle<hyper::Result<()>>), Box<dyn std::error::Error + Send + Sync>> {
    let socket = dial(to).await?;
    let executor = hyper_util::rt::TokioExecutor::new();
    let (sender, connection) = hyper::client::conn::http2::handshake(executor, TokioIo::new(socket)).await?;
    Ok((sender, tokio::spawn(connection)))
}

fn stalled(first: Vec<u8>) -> Request<Stalled> {
    let request = Request::post(format!("http://a{LOGS}")).header(header::CONTENT_TYPE, "application/grpc");
    request.body(Stalled(Some(first.into()))).unwrap()
}

#[tokio::test]
async fn a_message_announced_as_too_large_is_refused_unread() -> Outcome {
    let listeners = open_listeners();
    let (mut sender, _driver) = http2(listeners.grpc).await?;
    let prefix = [&[0u8][..], &(16 * MIB as u32 + 1).to_be_bytes()].concat();
    let response = sender.send_request(stalled(prefix)).await?;
    let status = response.headers().get("grpc-status").unwrap();
    assert_eq!(status, "8");
    assert!(response.headers().get("grpc-status-details-bin").is_none(), "the request must not be retryable");
    assert_eq!(listeners.tally.calls.lock().unwrap()[0].wire_bytes, 5);
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn a_body_that_turns_out_too_large_is_refused_at_the_limit() -> Outcome {
    let listeners = open_with(config::Otlp { max_request: 100_000, ..config() }, &[], 64 << 20, FakeIntake::new());
    let mut socket = dial(listeners.http).await?;
    let head = "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/x-protobuf\r\n\
                transfer-encoding: chunked\r\n\r\n";
    socket.write_all(head.as_bytes()).await?;
    for _ in 0..11 {
        socket.write_all(format!("2710\r\n{}\r\n", "\0".repeat(10_000)).as_bytes()).await?;
    }
    let mut reply = vec![0; 400];
    let read = socket.read(&mut reply).await?;
    assert!(reply[..read].starts_with(b"HTTP/1.1 413 Payload Too Large\r\n"));
    // Exactly the limit is fine.
    let padding = 100_000 - logs(1, 99_000).encoded_len();
    let exact = logs(1, 99_000 + padding).encode_to_vec();
    assert_eq!(exact.len(), 100_000);
    for compressed in [false, true] {
        let (headers, body) =
            if compressed { (&[("content-encoding", "gzip")][..], gzip(&exact)) } else { (&[][..], exact.clone()) };
        assert_eq!(send(listeners.http, post("/v1/logs", headers, body)).await?.0, StatusCode::OK);
    }
    let over = logs(1, 99_001 + padding).encode_to_vec();
    let (status, _, body) =
        send(listeners.http, post("/v1/logs", &[("content-encoding", "gzip")], gzip(&over))).await?;
    assert_eq!((status, RpcStatus::decode(&body[..])?.code), (StatusCode::PAYLOAD_TOO_LARGE, 3));
    Ok(())
}

#[tokio::test]
async fn without_memory_nothing_is_read_and_the_sender_is_refused() -> Outcome {
    let listeners = open_listeners();
    let all = listeners.budget.take(BudgetShare::Scrape, listeners.budget.limit(), Duration::ZERO).await?;
    let body = logs(100, 100).encode_to_vec();
    let (status, headers, _) = send(listeners.http, post("/v1/logs", &[], body.clone())).await?;
    assert_eq!((status, headers[header::RETRY_AFTER].as_bytes()), (StatusCode::SERVICE_UNAVAILABLE, &b"1"[..]));
    let mut grpc = Grpc::new(channel(listeners.grpc).await?);
    let Err(status) = export_logs(&mut grpc, logs(100, 100)).await else {
        return Err("the request was accepted".into());
    };
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(RpcStatus::decode(status.details())?.details.len(), 1, "the status carries RetryInfo");
    assert!(listeners.tally.calls.lock().unwrap().iter().all(|call| call.wire_bytes == 0));
    assert_eq!(*listeners.tally.refused.lock().unwrap(), [("budget", 1); 2]);
    drop(all);
    export_logs(&mut grpc, logs(100, 100)).await?;
    assert_eq!(send(listeners.http, post("/v1/logs", &[], body)).await?.0, StatusCode::OK);
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn a_blocked_intake_slows_senders_and_memory_stays_bounded() -> Outcome {
    let budget = 8 * MIB;
    let listeners = open_with(config::Otlp { max_request: MIB, ..config() }, &[], budget, FakeIntake::new());
    listeners.intake.open(false);
    let mut calls = tokio::task::JoinSet::new();
    for n in 0..30 {
        let grpc = listeners.grpc;
        let http = listeners.http;
        calls.spawn(async move {
            let body = logs(500, 1000);
            if n % 2 == 0 {
                let mut grpc = Grpc::new(channel(grpc).await.unwrap());
                return export_logs(&mut grpc, body).await.map(|_| ()).map_err(|status| {
                    assert_eq!(status.code(), Code::Unavailable);
                    assert!(!status.details().is_empty());
                });
            }
            let (status, headers, _) = send(http, post("/v1/logs", &[], body.encode_to_vec())).await.unwrap();
            let notified = status == StatusCode::OK || headers.contains_key(header::RETRY_AFTER);
            assert!(notified, "{status}");
            if status == StatusCode::OK { Ok(()) } else { Err(()) }
        });
    }
    // Requests without memory are refused while the intake is still blocked.
    let mut refused = 0;
    let mut accepted = 0;
    let mut peak = 0;
    let mut offers = listeners.intake.offers();
    while *offers.borrow_and_update() + refused < 30 {
        tokio::select! {
            Some(call) = calls.join_next() => {
                assert!(call?.is_err(), "a request was accepted while the intake was blocked");
                refused += 1;
            }
            changed = offers.changed() => changed?,
        }
        peak = peak.max(listeners.budget.used());
    }
    assert!(peak <= budget, "{peak} bytes held with a budget of {budget}");
    let held = *offers.borrow();
    assert!((3..=16).contains(&held), "{held} requests of half a MiB in a budget of 8 MiB");
    listeners.intake.open(true);
    while let Some(call) = calls.join_next().await {
        accepted += usize::from(call?.is_ok());
    }
    assert_eq!((accepted, listeners.intake.got().len()), (held, held), "refused requests are not stored");
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn the_permits_of_a_disconnected_client_are_released() -> Outcome {
    let listeners = open_listeners();
    // The clients disconnect in the middle of a body.
    let mut socket = dial(listeners.http).await?;
    socket.write_all(head(MIB).as_bytes()).await?;
    socket.write_all(&vec![0; 300_000]).await?;
    let (mut sender, driver) = http2(listeners.grpc).await?;
    let half = framed(0, &vec![0; 200_000])[..100_000].to_vec();
    let call = tokio::spawn(async move { sender.send_request(stalled(half)).await });
    eventually_async("half-read bodies are charged", SOON, || listeners.budget.used() > MIB).await;
    drop(socket);
    driver.abort();
    call.abort();
    listeners.permits_released().await;
    // The clients disconnect while the intake is blocked.
    listeners.intake.open(false);
    let body = logs(10, 1000).encode_to_vec();
    let mut socket = dial(listeners.http).await?;
    socket.write_all(&[head(body.len() as u64).as_bytes(), &body].concat()).await?;
    let (mut sender, driver) = http2(listeners.grpc).await?;
    let whole = framed(0, &body);
    let request = Request::post(format!("http://a{LOGS}")).header(header::CONTENT_TYPE, "application/grpc");
    let request = request.header(header::CONTENT_LENGTH, whole.len()).body(Stalled(Some(whole.into())))?;
    let call = tokio::spawn(async move { sender.send_request(request).await });
    listeners.intake.offers().wait_for(|offers| *offers >= 1).await?;
    eventually_async("both bodies are charged", SOON, || listeners.budget.used() as usize >= 2 * body.len()).await;
    drop(socket);
    driver.abort();
    call.abort();
    listeners.permits_released().await;
    listeners.tally.open.subscribe().wait_for(|open| *open == 0).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stalled_body_times_out() -> Outcome {
    let listeners = open_listeners();
    let mut socket = dial(listeners.http).await?;
    socket.write_all(head(MIB).as_bytes()).await?;
    socket.write_all(&vec![0; 300_000]).await?;
    eventually_async("the body is being read", SOON, || listeners.budget.used() > 0).await;
    tokio::time::pause();
    tokio::time::advance(crate::listener::body::BODY_IDLE + Duration::from_millis(1)).await;
    tokio::time::resume();
    let mut reply = vec![0; 400];
    let read = socket.read(&mut reply).await?;
    assert!(reply[..read].starts_with(b"HTTP/1.1 503 Service Unavailable\r\n"));
    assert_eq!(*listeners.tally.refused.lock().unwrap(), [("slow", 1)]);
    listeners.permits_released().await;
    Ok(())
}

/// Builds a request that hardly compresses.
fn dense(bytes: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut request = logs(1, 0);
    let line: String = std::iter::repeat_with(|| random.alphanumeric()).take(bytes).collect();
    request.resource_logs[0].scope_logs[0].log_records[0].body = text(&line);
    request.encode_to_vec()
}

#[tokio::test]
#[ignore = "slow"]
async fn decompressed_and_translated_bytes_are_charged_too() -> Outcome {
    let config = config::Otlp { max_request: 3 << 20, ..config() };
    let listeners = open_with(config, &[], 24 * MIB, FakeIntake::new());
    let body = dense(3_000_000);
    let request: ExportLogsServiceRequest = Message::decode(&body[..])?;
    let json = serde_json::to_vec(&request)?;
    let protobuf = "application/x-protobuf";
    let text = "application/json";
    for (kind, name, compressed) in [
        (protobuf, "gzip", gzip(&body)),
        (protobuf, "zstd", zstd(&body)),
        (protobuf, "lz4", lz4(&body)),
        (text, "identity", json.clone()),
    ] {
        // There is enough memory for the compressed bytes, but not for the decompressed ones.
        let others = listeners.budget.limit() - compressed.len() as u64 - MIB;
        let others = listeners.budget.take(BudgetShare::Scrape, others, Duration::ZERO).await?;
        let request = || post("/v1/logs", &[("content-type", kind), ("content-encoding", name)], compressed.clone());
        assert_eq!(send(listeners.http, request()).await?.0, StatusCode::SERVICE_UNAVAILABLE, "{name}");
        drop(others);
        assert_eq!(send(listeners.http, request()).await?.0, StatusCode::OK, "{name}");
    }
    assert_eq!(*listeners.tally.refused.lock().unwrap(), [("budget", 1); 4]);
    // A request that waits for the intake is charged at its full size.
    let kinds = [(protobuf, "gzip", gzip(&body)), (text, "gzip", gzip(&json))];
    for (kind, encoding, compressed) in kinds {
        listeners.intake.open(false);
        let before = *listeners.intake.offers().borrow();
        let request = post("/v1/logs", &[("content-type", kind), ("content-encoding", encoding)], compressed);
        let call = tokio::spawn(send(listeners.http, request));
        listeners.intake.offers().wait_for(|offers| *offers > before).await?;
        assert_eq!(listeners.budget.used(), body.len() as u64, "{kind}");
        listeners.intake.open(true);
        assert_eq!(call.await??.0, StatusCode::OK);
    }
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_body_that_stalls_after_waiting_for_memory_is_slow() -> Outcome {
    let budget = Budget::new(8 * MIB);
    let all = budget.take(BudgetShare::Scrape, budget.limit(), Duration::ZERO).await?;
    let mut reader = crate::listener::body::Reader::new(Stalled(None), &budget);
    let (chunk, ()) = tokio::join!(biased; reader.chunk(), async { drop(all) });
    assert_eq!(chunk.unwrap_err().reason(), "slow");
    Ok(())
}
