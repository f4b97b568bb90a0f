//! Tests the quirks of real SDKs and browsers: invalid characters, other ID formats, gRPC on the HTTP port, and too
//! many connections.

use super::grpc::{framed, raw};
use super::*;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use telemetry::attribution::Attribution;

const JSON: (&str, &str) = ("content-type", "application/json");

fn stored_logs(listeners: &TestReceiver) -> Vec<LogRecord> {
    let body = listeners.intake.got().pop().expect("a request was stored").body;
    ExportLogsServiceRequest::decode(body)
        .expect("the request is valid")
        .resource_logs
        .remove(0)
        .scope_logs
        .remove(0)
        .log_records
}

#[tokio::test]
async fn an_invalid_character_or_record_in_protobuf_does_not_affect_other_records() -> Outcome {
    let listeners = open_listeners();
    let records = [field(3, b"Ger\xe4t"), field(1, b"no time"), field(3, b"fine")].map(|record| field(2, &record));
    let (_, _, reply) = send(listeners.http, post("/v1/logs", &[], field(1, &field(2, &records.concat())))).await?;
    let partial = ExportLogsServiceResponse::decode(reply)?.partial_success.ok_or("no partial success")?;
    assert!(partial.rejected_log_records == 1 && partial.error_message.contains("LogRecord"), "{partial:?}");
    let texts: Vec<String> = stored_logs(&listeners).into_iter().map(|record| record.severity_text).collect();
    assert_eq!(texts, ["Ger\u{fffd}t", "fine"]);
    assert_eq!(*listeners.tally.refused.lock().unwrap(), [("malformed", 1)]);
    Ok(())
}

#[tokio::test]
async fn an_invalid_character_id_or_record_in_json_does_not_affect_other_records() -> Outcome {
    let listeners = open_listeners();
    let body = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[
        {"severityText":"\ud83d\ude00 \\ud83d \ude00 \ud83d", "spanId":"BRWBvzy1XBM="},
        {"timeUnixNano":"soon"},
        {"spanId":"51581bf3cb55c13"},
        {"spanId":"unknown"}]}]}]}"#;
    let (_, _, reply) = send(listeners.http, post("/v1/logs", &[JSON], body)).await?;
    let reply = String::from_utf8_lossy(&reply);
    assert!(reply.contains(r#""rejectedLogRecords":"1""#) && reply.contains("timeUnixNano"), "{reply}");
    let records = stored_logs(&listeners);
    assert_eq!(records[0].severity_text, "😀 \\ud83d \u{fffd} \u{fffd}");
    let id = 0x0515_81bf_3cb5_5c13_u64.to_be_bytes();
    assert_eq!(records.iter().map(|record| &record.span_id[..]).collect::<Vec<_>>(), [&id[..], &id, &[]]);
    let spans =
        r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{"traceId":"1","spanId":"2"},{"traceId":"?","spanId":"2"}]}]}]}"#;
    let (_, _, reply) = send(listeners.http, post("/v1/traces", &[JSON], spans)).await?;
    assert!(String::from_utf8_lossy(&reply).contains("traceId must be 32 hex digits"), "{reply:?}");
    assert_eq!(listeners.intake.got().pop().map(|got| (got.signal, got.items)), Some((Signal::Traces, 1)));
    Ok(())
}

#[tokio::test]
async fn equal_records_are_accepted_however_well_they_compress() -> Outcome {
    let listeners = open_listeners();
    let body = field(1, &field(2, &field(2, &field(3, &[b'x'; 7_000])).repeat(512)));
    for (name, compressed) in [("zstd", zstd(&body)), ("gzip", gzip(&body))] {
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("content-encoding", name)], compressed)).await?;
        assert_eq!((status, stored_logs(&listeners).len()), (StatusCode::OK, 512), "{name}");
    }
    Ok(())
}

#[tokio::test]
async fn pages_of_listed_hosts_get_cors_headers_and_others_none() -> Outcome {
    let listeners = open_with(config(), &["shop.example.org"], 64 << 20, FakeIntake::new());
    for (origin, statuses) in [("https://shop.example.org", [204, 200]), ("https://other.example.org", [403, 403])] {
        let requested =
            [("origin", origin), ("access-control-request-method", "POST"), ("access-control-request-headers", "a,b")];
        let mut preflight = post("/v1/traces", &requested, "");
        *preflight.method_mut() = ::http::Method::OPTIONS;
        let requests = [preflight, post("/v1/traces", &requested[..1], traces(1).encode_to_vec())];
        for (request, expected) in requests.into_iter().zip(statuses) {
            let (status, headers, _) = send(listeners.http, request).await?;
            let header =
                |name| headers.get(format!("access-control-allow-{name}")).and_then(|value| value.to_str().ok());
            assert_eq!((status.as_u16(), header("origin")), (expected, (expected != 403).then_some(origin)));
            assert_eq!(header("headers"), (expected == 204).then_some("a,b"));
        }
    }
    Ok(())
}

#[tokio::test]
async fn grpc_is_accepted_on_the_http_listener() -> Outcome {
    let listeners = open_listeners();
    assert_eq!(raw(listeners.http, &[], framed(0, &logs(2, 10).encode_to_vec())).await?.0, 0);
    assert_eq!(stored_logs(&listeners).len(), 2);
    Ok(())
}

#[tokio::test]
async fn connections_over_the_limit_are_served_once_and_closed() -> Outcome {
    let listeners = open_with(config::Otlp { max_connections: 2, ..config() }, &[], 64 << 20, FakeIntake::new());
    let _idle = (dial(listeners.http).await?, dial(listeners.http).await?);
    listeners.tally.open.subscribe().wait_for(|open| *open == 2).await?;
    let body = logs(1, 10).encode_to_vec();
    let (status, headers, _) = send(listeners.http, post("/v1/logs", &[], body.clone())).await?;
    assert_eq!((status, headers[header::CONNECTION].to_str()?), (StatusCode::OK, "close"));
    assert_eq!(raw(listeners.grpc, &[], framed(0, &body)).await?.0, 0);
    assert_eq!(*listeners.tally.rejected_connections.lock().unwrap(), ["over_limit"; 2]);
    Ok(())
}

#[tokio::test]
async fn a_forwarding_header_hides_the_connections_pod_in_both_protocols() -> Outcome {
    let listeners = open_listeners();
    listeners.pods.put(pods::sample("ingress", "127.0.0.1").into());
    let body = logs(1, 10).encode_to_vec();
    for headers in [&[][..], &[("x-forwarded-for", "192.0.2.17")]] {
        send(listeners.http, post("/v1/logs", headers, body.clone())).await?;
        raw(listeners.grpc, headers, framed(0, &body)).await?;
    }
    let requests = listeners.tally.attributed.lock().unwrap().clone();
    let count = |result| requests.iter().map(|request| request.count(result)).collect::<Vec<_>>();
    assert_eq!([count(Attribution::ByAddress), count(Attribution::Forwarded)], [[1, 1, 0, 0], [0, 0, 1, 1]]);
    Ok(())
}
