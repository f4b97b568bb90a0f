//! Tests how connections are closed at their maximum age, at shutdown and after timeouts.

use super::grpc::{LOGS, channel, export_logs, framed};
use super::*;
use crate::listener::{connection, header_timeout};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tonic::client::Grpc;

/// Moves tokio's clock forward.
async fn advance(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// Waits until the listeners have read what was written to their two connections. They run on this test's only thread,
/// so they have done that once they have served a later request.
async fn wait_for_first_bytes(listeners: &TestReceiver) -> Outcome {
    listeners.tally.open.subscribe().wait_for(|open| *open == 2).await?;
    send(listeners.http, post("/v1/logs", &[], logs(1, 1).encode_to_vec())).await.map(drop)
}

fn aged(age: Duration) -> TestReceiver {
    open_with(config::Otlp { max_connection_age: age, ..config() }, &[], 64 << 20, FakeIntake::new())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_old_grpc_connection_finishes_its_requests_and_accepts_no_more() -> Outcome {
    let listeners = aged(Duration::from_millis(200));
    listeners.intake.open(false);
    let socket = dial(listeners.grpc).await?;
    let executor = hyper_util::rt::TokioExecutor::new();
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, TokioIo::new(socket)).await?;
    let driver = tokio::spawn(connection);
    let request = || {
        let body = Full::new(Bytes::from(framed(0, &logs(1, 1).encode_to_vec())));
        Request::post(format!("http://a{LOGS}")).header(header::CONTENT_TYPE, "application/grpc").body(body)
    };
    let call = sender.send_request(request()?);
    let call = tokio::spawn(call);
    listeners.intake.offers().wait_for(|offers| *offers == 1).await?;
    // After GOAWAY the sender never becomes ready again, but the open request continues.
    timeout(SOON, async {
        while sender.ready().await.is_ok() && sender.send_request(request().unwrap()).await.is_ok() {}
    })
    .await
    .ok();
    assert!(!call.is_finished());
    listeners.intake.open(true);
    let trailers = timeout(SOON, call).await???.into_body().collect().await?.trailers().cloned();
    assert_eq!(
        trailers.and_then(|trailers| trailers.get("grpc-status").cloned()).as_ref().map(|v| v.as_bytes()),
        Some(&b"0"[..])
    );
    timeout(SOON, driver).await??.ok();
    listeners.tally.open.subscribe().wait_for(|open| *open == 0).await?;
    // A client with a channel reconnects for its next request.
    let mut grpc = Grpc::new(channel(listeners.grpc).await?);
    for _ in 0..3 {
        // The client cancels a request that it had queued on a connection which then closes, and senders retry it.
        match export_logs(&mut grpc, logs(1, 1)).await {
            Err(status) if status.code() == tonic::Code::Cancelled => export_logs(&mut grpc, logs(1, 1)).await?,
            result => result?,
        };
        timeout(SOON, listeners.tally.open.subscribe().wait_for(|open| *open == 0)).await??;
    }
    Ok(())
}

#[tokio::test]
async fn an_old_http_connection_announces_its_close() -> Outcome {
    let listeners = aged(Duration::from_secs(30));
    let socket = dial(listeners.http).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    let driver = tokio::spawn(connection);
    let request = || post("/v1/logs", &[], logs(1, 1).encode_to_vec());
    let (status, headers, _) = read(sender.send_request(request()).await?).await?;
    assert_eq!((status, headers.get(header::CONNECTION)), (StatusCode::OK, None));
    advance(Duration::from_secs(40)).await;
    let (status, headers, _) = read(sender.send_request(request()).await?).await?;
    assert_eq!((status, headers[header::CONNECTION].as_bytes()), (StatusCode::OK, &b"close"[..]));
    timeout(SOON, driver).await??.ok();
    Ok(())
}

#[tokio::test]
async fn a_stop_lets_requests_in_flight_finish_and_accepts_no_new_ones() -> Outcome {
    let mut listeners = open_listeners();
    listeners.intake.open(false);
    let grpc_to = listeners.grpc;
    let http_to = listeners.http;
    let grpc = tokio::spawn(async move {
        let mut grpc = Grpc::new(channel(grpc_to).await.unwrap());
        export_logs(&mut grpc, logs(1, 1)).await
    });
    let http = tokio::spawn(async move { send(http_to, post("/v1/logs", &[], logs(1, 1).encode_to_vec())).await });
    let idle = dial(listeners.http).await?;
    listeners.intake.offers().wait_for(|offers| *offers == 2).await?;
    listeners.stop.take().map(|stop| stop.send(()));
    eventually_async("the listeners are closed", SOON, || std::net::TcpStream::connect(listeners.grpc).is_err()).await;
    assert!(!listeners.served.is_finished());
    listeners.intake.open(true);
    grpc.await??;
    assert_eq!(http.await??.0, StatusCode::OK);
    timeout(SOON, listeners.served).await??;
    assert_eq!(listeners.intake.got().len(), 2);
    drop(idle);
    Ok(())
}

#[tokio::test]
async fn a_stop_does_not_wait_longer_than_its_deadline() -> Outcome {
    let mut listeners = open_listeners();
    listeners.intake.open(false);
    let to = listeners.http;
    let _call = tokio::spawn(async move { send(to, post("/v1/logs", &[], logs(1, 1).encode_to_vec())).await.is_ok() });
    listeners.intake.offers().wait_for(|offers| *offers == 1).await?;
    listeners.stop.take().map(|stop| stop.send(()));
    timeout(DRAIN + Duration::from_secs(2), listeners.served).await??;
    Ok(())
}

#[tokio::test]
async fn a_slow_request_head_times_out_and_an_idle_connection_does_not() -> Outcome {
    let listeners = open_listeners();
    let mut idle = dial(listeners.http).await?;
    let mut slow = dial(listeners.http).await?;
    slow.write_all(b"POST /v1/lo").await?;
    wait_for_first_bytes(&listeners).await?;
    advance(header_timeout::HEAD + Duration::from_millis(1)).await;
    assert_eq!(timeout(SOON, slow.read(&mut [0; 100])).await??, 0, "closed without a response");
    let body = logs(1, 1).encode_to_vec();
    let head = format!(
        "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    idle.write_all(&[head.as_bytes(), &body].concat()).await?;
    let mut reply = vec![0; 400];
    let read = idle.read(&mut reply).await?;
    assert!(reply[..read].starts_with(b"HTTP/1.1 200 OK\r\n"));
    Ok(())
}

#[tokio::test]
async fn a_silent_grpc_connection_is_closed_and_http_1_is_referred_to_the_other_port() -> Outcome {
    let listeners = open_listeners();
    let mut silent = dial(listeners.grpc).await?;
    let mut slow_client = dial(listeners.grpc).await?;
    slow_client.write_all(b"PRI * HT").await?;
    wait_for_first_bytes(&listeners).await?;
    advance(connection::HANDSHAKE + Duration::from_millis(1)).await;
    assert_eq!(timeout(SOON, silent.read(&mut [0; 10])).await??, 0);
    assert_eq!(timeout(SOON, slow_client.read(&mut [0; 10])).await??, 0);
    let mut lost = dial(listeners.grpc).await?;
    lost.write_all(b"POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n").await?;
    let mut reply = vec![0; 400];
    let read = timeout(SOON, lost.read(&mut reply)).await??;
    let reply = String::from_utf8_lossy(&reply[..read]);
    assert!(reply.starts_with("HTTP/1.1 400 Bad Request\r\n") && reply.contains("4318"), "{reply}");
    Ok(())
}
