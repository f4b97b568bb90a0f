//! Tests the responses of the HTTP listener.

use super::*;
use std::time::Duration;
use store::intake::{RefusalClass, RefusalReason};
use tonic_types::pb::{RetryInfo, Status as RpcStatus};

fn status_of(body: &[u8]) -> RpcStatus {
    RpcStatus::decode(body).unwrap()
}

fn content_type(headers: &HeaderMap) -> &str {
    headers.get(header::CONTENT_TYPE).unwrap().to_str().unwrap()
}

#[tokio::test]
async fn a_protobuf_export_is_stored_unchanged_and_gets_an_empty_partial_success() -> Outcome {
    let listeners = open_listeners();
    let body = logs(3, 20).encode_to_vec();
    let (status, headers, reply) = send(listeners.http, post("/v1/logs", &[], body.clone())).await?;
    assert_eq!(
        (status, content_type(&headers), &reply[..]),
        (StatusCode::OK, "application/x-protobuf", &[0x0a, 0][..])
    );
    let got = listeners.intake.got();
    assert_eq!(got.len(), 1);
    assert_eq!((got[0].signal, got[0].source, got[0].items), (Signal::Logs, Source::OtlpHttp, 3));
    assert_eq!((got[0].peer.as_str(), &got[0].body[..]), ("127.0.0.1", &body[..]));
    assert_eq!(*listeners.tally.accepted.lock().unwrap(), 3);
    let (status, ..) = send(listeners.http, post("/v1/traces", &[], traces(2).encode_to_vec())).await?;
    assert_eq!((status, listeners.intake.got()[1].items), (StatusCode::OK, 2));
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn a_json_export_is_stored_as_protobuf_and_gets_a_json_response() -> Outcome {
    let listeners = open_listeners();
    let json = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"timeUnixNano":"1700000000000000005","body":{"stringValue":"hello"},
        "traceId":"000102030405060708090A0B0C0D0E0F"}]}]}]}"#;
    let headers = [("content-type", "application/json; charset=utf-8")];
    let (status, headers, reply) = send(listeners.http, post("/v1/logs", &headers, json)).await?;
    assert_eq!((status, content_type(&headers)), (StatusCode::OK, "application/json"));
    assert_eq!(&reply[..], br#"{"partialSuccess":{}}"#);
    let kept = ExportLogsServiceRequest::decode(&listeners.intake.got()[0].body[..])?;
    let record = &kept.resource_logs[0].scope_logs[0].log_records[0];
    assert_eq!(
        (record.time_unix_nano, &record.body, record.trace_id[15]),
        (1_700_000_000_000_000_005, &text("hello"), 15)
    );
    Ok(())
}

#[tokio::test]
async fn every_compression_is_decoded_before_the_body_is_stored() -> Outcome {
    let listeners = open_listeners();
    let body = logs(200, 100).encode_to_vec();
    let with_size = |bytes| ::zstd::bulk::compress(bytes, 1);
    let compressed: [(&str, Vec<u8>); 11] = [
        ("zstd", with_size(&body)?),
        ("zstd", [with_size(&body[..1000])?, with_size(&body[1000..])?].concat()),
        ("identity", body.clone()),
        ("gzip", gzip(&body)),
        ("zstd", zstd(&body)),
        ("zlib", zlib(&body)),
        ("deflate", zlib(&body)),
        ("snappy", snap::raw::Encoder::new().compress_vec(&body)?),
        ("snappy", snappy_stream(&body)),
        ("lz4", lz4(&body)),
        // Concatenated members form one stream (RFC 1952).
        ("gzip", [gzip(&body[..1000]), gzip(&body[1000..])].concat()),
    ];
    for (n, (name, compressed)) in compressed.into_iter().enumerate() {
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("content-encoding", name)], compressed)).await?;
        assert_eq!(status, StatusCode::OK, "{name}");
        assert_eq!(&listeners.intake.got()[n].body[..], &body[..], "{name}");
    }
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn a_chunked_body_is_accepted() -> Outcome {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listeners = open_listeners();
    let body = gzip(&logs(50, 100).encode_to_vec());
    let mut socket = dial(listeners.http).await?;
    let head = "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: application/x-protobuf\r\n\
                content-encoding: gzip\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n";
    socket.write_all(head.as_bytes()).await?;
    for chunk in body.chunks(100) {
        socket.write_all(format!("{:x}\r\n", chunk.len()).as_bytes()).await?;
        socket.write_all(chunk).await?;
        socket.write_all(b"\r\n").await?;
    }
    socket.write_all(b"0\r\n\r\n").await?;
    let mut reply = String::new();
    socket.read_to_string(&mut reply).await?;
    assert!(reply.starts_with("HTTP/1.1 200 OK\r\n"), "{reply}");
    assert_eq!(listeners.intake.got()[0].items, 50);
    Ok(())
}

#[tokio::test]
async fn a_request_without_records_succeeds_and_is_not_stored() -> Outcome {
    let listeners = open_listeners();
    let empty_scope = ExportLogsServiceRequest { resource_logs: vec![ResourceLogs::default()] };
    for body in [Vec::new(), empty_scope.encode_to_vec()] {
        let (status, _, reply) = send(listeners.http, post("/v1/logs", &[], body)).await?;
        assert_eq!((status, &reply[..]), (StatusCode::OK, &[0x0a, 0][..]));
    }
    let (status, ..) = send(listeners.http, post("/v1/logs", &[("content-type", "application/json")], "{}")).await?;
    assert_eq!(status, StatusCode::OK);
    assert!(listeners.intake.got().is_empty() && listeners.tally.refused.lock().unwrap().is_empty());
    Ok(())
}

#[tokio::test]
async fn wrong_method_and_wrong_content_type_get_the_standard_messages() -> Outcome {
    let listeners = open_listeners();
    let get = Request::get("/v1/logs").header(header::HOST, "a").body(Full::default())?;
    let (status, headers, body) = send(listeners.http, get).await?;
    assert_eq!((status, content_type(&headers)), (StatusCode::METHOD_NOT_ALLOWED, "text/plain"));
    assert_eq!(&body[..], b"405 method not allowed, supported: [POST]");
    for kind in ["text/plain", "application/x-protobuf2", ""] {
        let (status, headers, body) = send(listeners.http, post("/v1/logs", &[("content-type", kind)], "{}")).await?;
        assert_eq!((status, content_type(&headers)), (StatusCode::UNSUPPORTED_MEDIA_TYPE, "text/plain"));
        let expected = "415 unsupported media type, supported: [application/json, application/x-protobuf]";
        assert_eq!(&body[..], expected.as_bytes());
    }
    Ok(())
}

#[tokio::test]
async fn an_unserved_signal_is_not_found() -> Outcome {
    let listeners = open_listeners();
    for path in ["/v1/metrics", "/v1development/profiles", "/", "/v1/logs/"] {
        let (status, ..) = send(listeners.http, post(path, &[], "")).await?;
        assert_eq!(status, StatusCode::NOT_FOUND, "{path}");
    }
    let listeners = open_with(config(), &[], 64 << 20, FakeIntake::serving(&[Signal::Metrics]));
    let (status, ..) = send(listeners.http, post("/v1/metrics", &[], "")).await?;
    assert_eq!(status, StatusCode::OK);
    Ok(())
}

#[tokio::test]
async fn an_unreadable_body_is_400_with_a_status_in_the_senders_encoding() -> Outcome {
    let listeners = open_listeners();
    let whole = logs(5, 50).encode_to_vec();
    let mut with_wrong_checksum = gzip(&whole);
    *with_wrong_checksum.iter_mut().nth_back(4).unwrap() ^= 1;
    let cases: [(&str, Vec<u8>); 7] = [
        ("gzip", with_wrong_checksum),
        ("", b"\xff\xff\xff".to_vec()),
        ("", whole[..whole.len() - 3].to_vec()),
        ("gzip", b"not gzip".to_vec()),
        ("gzip", gzip(&whole)[..40].to_vec()),
        ("zstd", zstd(&whole)[..40].to_vec()),
        ("br", whole.clone()),
    ];
    for (encoding, body) in cases {
        let headers = [("content-encoding", encoding)];
        let (status, headers, body) = send(listeners.http, post("/v1/logs", &headers, body)).await?;
        assert_eq!((status, content_type(&headers)), (StatusCode::BAD_REQUEST, "application/x-protobuf"), "{encoding}");
        assert_eq!(status_of(&body).code, 3, "{encoding}");
        assert!(!status_of(&body).message.is_empty());
    }
    let json = [("content-type", "application/json")];
    for body in ["", "[]", "{", r#"{"resourceLogs":3}"#, r#"{"resourceLogs":[{}]} x"#] {
        let (status, headers, body) = send(listeners.http, post("/v1/logs", &json, body)).await?;
        assert_eq!((status, content_type(&headers)), (StatusCode::BAD_REQUEST, "application/json"));
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body)?["code"], 3);
    }
    assert!(listeners.intake.got().is_empty());
    let refused = listeners.tally.refused.lock().unwrap().clone();
    assert_eq!(refused.iter().filter(|(reason, _)| *reason == "malformed").count(), 11);
    assert_eq!(refused.iter().filter(|(reason, _)| *reason == "unsupported").count(), 1);
    Ok(())
}

#[tokio::test]
async fn a_refusal_of_the_intake_becomes_an_http_status() -> Outcome {
    let refusal = |class, retry_after| Refusal {
        class,
        reason: RefusalReason::Full,
        message: "logs are full".into(),
        retry_after,
    };
    let delay_hint = Some(Duration::from_millis(1500));
    for (class, retry, status, code, wait) in [
        (RefusalClass::Exhausted, delay_hint, StatusCode::TOO_MANY_REQUESTS, 8, Some("2")),
        (RefusalClass::Exhausted, None, StatusCode::TOO_MANY_REQUESTS, 8, Some("1")),
        (RefusalClass::Unavailable, delay_hint, StatusCode::SERVICE_UNAVAILABLE, 14, Some("2")),
        (RefusalClass::Invalid, None, StatusCode::BAD_REQUEST, 3, None),
    ] {
        let listeners = open_listeners();
        listeners.intake.refuse(refusal(class, retry));
        let (got, headers, body) = send(listeners.http, post("/v1/logs", &[], logs(4, 5).encode_to_vec())).await?;
        assert_eq!((got, status_of(&body).code), (status, code));
        assert_eq!(headers.get(header::RETRY_AFTER).map(|value| value.to_str().unwrap()), wait);
        assert_eq!(status_of(&body).message, "logs are full");
        let details = status_of(&body).details;
        assert_eq!(details.len(), usize::from(wait.is_some()));
        if let Some(any) = details.first() {
            let delay = RetryInfo::decode(&any.value[..])?.retry_delay.unwrap();
            assert_eq!((delay.seconds, delay.nanos), if retry.is_some() { (1, 500_000_000) } else { (1, 0) });
        }
        assert_eq!(*listeners.tally.refused.lock().unwrap(), [("full", 4)]);
        let json = [("content-type", "application/json")];
        let body = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{}]}]}]}"#;
        let (got, _, body) = send(listeners.http, post("/v1/logs", &json, body)).await?;
        assert_eq!(
            (got, serde_json::from_slice::<serde_json::Value>(&body)?["code"].as_i64()),
            (status, Some(code.into()))
        );
    }
    Ok(())
}

#[tokio::test]
async fn on_loopback_a_request_from_an_unlisted_origin_is_refused() -> Outcome {
    let listeners = open_with(config(), &["Shop.example", "odd.example:8443"], 64 << 20, FakeIntake::new());
    let body = logs(1, 1).encode_to_vec();
    for origin in
        ["https://evil.example", "null", "https://shop.example.evil.example", "odd.example", "http://localhost"]
    {
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("origin", origin)], body.clone())).await?;
        assert_eq!(status, StatusCode::FORBIDDEN, "{origin}");
    }
    assert!(listeners.intake.got().is_empty());
    for origin in ["https://shop.example", "http://SHOP.example:8080", "https://odd.example:8443"] {
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("origin", origin)], body.clone())).await?;
        assert_eq!(status, StatusCode::OK, "{origin}");
    }
    Ok(())
}

#[tokio::test]
async fn beyond_loopback_a_page_may_post_through_its_own_host_but_gets_no_cors_headers() -> Outcome {
    let anywhere = Some(SocketAddr::from(([0, 0, 0, 0], 0)));
    let config = config::Otlp { http: anywhere, auth: Auth::Open, ..config() };
    let listeners = open_with(config, &[], 64 << 20, FakeIntake::serving(&[Signal::Logs, Signal::Profiles]));
    let cookies = "a".repeat(20_000);
    let page = [("origin", "https://shop.example"), ("cookie", &cookies), ("access-control-request-method", "POST")];
    let mut preflight = post("/v1/logs", &page, "");
    *preflight.method_mut() = ::http::Method::OPTIONS;
    let plain = [page[0], ("content-type", "text/plain")];

    for (request, expected) in [
        (post("/v1/logs", &page, logs(1, 1).encode_to_vec()), 200),
        (preflight, 403),
        // A page of another origin can send these without a preflight.
        (post("/v1/logs", &plain, "{}"), 415),
        (post("/ingest?name=a", &plain, "main 1"), 403),
    ] {
        let (status, headers, _) = send(SocketAddr::from(([127, 0, 0, 1], listeners.http.port())), request).await?;
        assert_eq!((status.as_u16(), headers.get(header::ACCESS_CONTROL_ALLOW_ORIGIN)), (expected, None));
    }
    assert_eq!(listeners.intake.got().len(), 1);
    Ok(())
}

#[tokio::test]
async fn headers_over_the_limit_are_refused() -> Outcome {
    let listeners = open_listeners();
    let long = "a".repeat(33 << 10);
    let (status, ..) = send(listeners.http, post("/v1/logs", &[("x-long", &long)], "")).await?;
    assert_eq!(status, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    let names: Vec<String> = (0..101).map(|n| format!("x-{n}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "1")).collect();
    let (status, ..) = send(listeners.http, post("/v1/logs", &many, "")).await?;
    assert_eq!(status, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    Ok(())
}

#[tokio::test]
async fn a_missing_or_wrong_credential_is_refused() -> Outcome {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("token");
    std::fs::write(&path, "sesame\n")?;
    let auth = Auth::Bearer(config::SecretSource::File(path.clone()));
    let listeners = open_with(config::Otlp { auth, ..config() }, &[], 64 << 20, FakeIntake::new());
    let body = logs(1, 1).encode_to_vec();
    for shown in ["", "Bearer sesam", "Bearer sesame2", "Basic sesame", "sesame"] {
        let headers = [("authorization", shown)];
        let headers = if shown.is_empty() { &[][..] } else { &headers[..] };
        let (status, reply, _) = send(listeners.http, post("/v1/logs", headers, body.clone())).await?;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{shown}");
        assert_eq!(reply.get(header::WWW_AUTHENTICATE).map(|value| value.as_bytes()), Some(&b"Bearer"[..]));
    }
    assert!(listeners.intake.got().is_empty());
    for shown in ["Bearer sesame", "bearer sesame"] {
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("authorization", shown)], body.clone())).await?;
        assert_eq!(status, StatusCode::OK, "{shown}");
    }
    Ok(())
}

#[tokio::test]
async fn sdk_profiles_are_stored_unchanged_if_they_have_a_destination() -> Outcome {
    let listeners = open_listeners();
    let push = || post("/ingest?name=app", &[("content-type", "binary/octet-stream")], "whatever");
    let (status, _, body) = send(listeners.http, push()).await?;
    assert_eq!(status, StatusCode::NOT_FOUND, "profiles have no destination");
    assert!(std::str::from_utf8(&body)?.contains("`send.pyroscope`"));
    let listeners = open_with(config(), &[], 64 << 20, FakeIntake::serving(&[Signal::Profiles]));
    assert_eq!(send(listeners.http, push()).await?.0, StatusCode::OK);
    let got = listeners.intake.got();
    assert_eq!((got[0].signal, got[0].items, &got[0].body[..]), (Signal::Profiles, 1, &b"whatever"[..]));
    for (path, status) in [("/ingest", 400), ("/ingest?name=", 400), ("/ingest?format=pprof", 400)] {
        assert_eq!(send(listeners.http, post(path, &[], "x")).await?.0.as_u16(), status, "{path}");
    }
    assert_eq!(
        send(listeners.http, post("/ingest?name=app", &[], "")).await?.0,
        StatusCode::OK,
        "an empty body succeeds"
    );
    assert_eq!(listeners.intake.got().len(), 1);
    Ok(())
}
