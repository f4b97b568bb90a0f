//! Checks that the simulated servers respond with the status, format and text that were recorded from the real ones.
//!
//! The responses were recorded from Loki 3.7.6, Tempo 2.10.8 and Pyroscope 2.0.6. Times differ from run to run and are
//! compared as `TIME`.

use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use loadgen::sink::settings::{self, Settings};
use loadgen::sink::{Options, Sink};
use loadgen::wire::{put_bytes, put_fixed, put_int};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{SystemTime, UNIX_EPOCH};

const HOUR: i64 = 3_600;

async fn sink(settings: Settings) -> Sink {
    let any = Some(([127, 0, 0, 1], 0).into());
    let options = Options {
        loki: any,
        otlp_grpc: any,
        otlp_http: any,
        pyroscope: any,
        keep: 100,
        settings,
        ..Options::default()
    };
    Sink::start(options).await.expect("failed to start the sink")
}

fn unix_ns() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970").as_nanos() as i64
}

#[derive(Debug, PartialEq)]
struct HttpResponse {
    status: u16,
    content_type: String,
    body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the body with every timestamp replaced by `TIME`.
    fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body).into_owned();
        let mut out = String::new();
        let mut rest = text.as_str();
        while let Some(at) = rest.find("20") {
            let is_time = rest.as_bytes().get(at + 4) == Some(&b'-');
            let end = rest[at..].find(|c: char| !"0123456789-:.TZ".contains(c)).map_or(rest.len(), |n| at + n);
            let end = match rest[end..].strip_prefix(' ') {
                // A date is followed by its time of day.
                Some(more) if is_time && more.starts_with(|c: char| c.is_ascii_digit()) => {
                    end + 1 + more.find(' ').unwrap_or(more.len())
                }
                _ => end,
            };
            out.push_str(&rest[..at]);
            out.push_str(if is_time { "TIME" } else { &rest[at..end] });
            rest = &rest[end..];
        }
        out + rest
    }
}

fn post(at: Option<SocketAddr>, path: &str, content_type: &str, body: &[u8]) -> HttpResponse {
    tokio::task::block_in_place(|| {
        let mut socket = TcpStream::connect(at.expect("the listener is enabled")).expect("failed to connect");
        let length = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: x\r\ncontent-type: {content_type}\r\nconnection: close\r\n\
             content-length: {length}\r\n\r\n"
        );
        socket.write_all(&[head.as_bytes(), body].concat()).expect("failed to send the request");
        let mut response = Vec::new();
        socket.read_to_end(&mut response).expect("failed to read the response");
        let end = response.windows(4).position(|w| w == b"\r\n\r\n").expect("the response has a header") + 4;
        let head = String::from_utf8_lossy(&response[..end]).to_ascii_lowercase();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("the response has a status");
        let content_type =
            head.lines().find_map(|line| line.strip_prefix("content-type: ")).unwrap_or_default().to_owned();
        HttpResponse { status, content_type, body: response.split_off(end) }
    })
}

fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, bytes) in fields {
        put_bytes(&mut message, *number, bytes);
    }
    message
}

/// The offset from now in seconds, the line, and the structured metadata.
type Entry<'a> = (i64, &'a str, &'a [(&'a str, &'a str)]);

fn push(sink: &Sink, streams: &[(&str, &[Entry<'_>])]) -> (u16, String) {
    let now = unix_ns();
    let mut request = Vec::new();
    for (labels, entries) in streams {
        let mut stream = message(&[(1, labels.as_bytes())]);
        for (n, (offset, line, metadata)) in entries.iter().enumerate() {
            let at = now + offset * 1_000_000_000 + n as i64;
            let mut time = Vec::new();
            let mut entry = Vec::new();
            put_int(&mut time, 1, (at / 1_000_000_000) as u64);
            put_int(&mut time, 2, (at % 1_000_000_000) as u64);
            put_bytes(&mut entry, 1, &time);
            put_bytes(&mut entry, 2, line.as_bytes());
            for (name, value) in *metadata {
                put_bytes(&mut entry, 3, &message(&[(1, name.as_bytes()), (2, value.as_bytes())]));
            }
            put_bytes(&mut stream, 2, &entry);
        }
        put_bytes(&mut request, 1, &stream);
    }
    let body = snap::raw::Encoder::new().compress_vec(&request).expect("failed to compress");
    let response = post(sink.loki, "/loki/api/v1/push", "application/x-protobuf", &body);
    let expected = if response.status == 204 { "" } else { "text/plain; charset=utf-8" };
    assert_eq!(response.content_type, expected);
    (response.status, response.text())
}

fn lines(sink: &Sink) -> u64 {
    sink.report(false).listeners.get("loki").map_or(0, |listener| listener.records)
}

fn loki(limits: settings::Loki) -> Settings {
    Settings { loki: limits, ..Settings::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_refuses_a_whole_push_for_one_invalid_metadata_name() {
    let sink = sink(Settings::default()).await;
    let named = |name| push(&sink, &[("{job=\"direct\"}", &[(0, "good", &[]), (0, "x", &[(name, "v")])])]);
    assert_eq!(named(""), (500, "label name is empty\n".into()));
    for name in ["é", "日本", "_", "__", "-", "ключ"] {
        let text = format!("normalization for label name \"{name}\" resulted in invalid name \"_\"\n");
        assert_eq!(named(name), (500, text));
    }
    assert_eq!(lines(&sink), 0);
    for name in ["1a", "a b", "é1"] {
        assert_eq!(named(name), (204, String::new()), "{name}");
    }
    assert_eq!(lines(&sink), 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_names_entries_over_a_limit_and_stores_the_others() {
    let limits = settings::Loki {
        max_line_size: 1_024,
        max_label_names_per_series: 5,
        reject_old_samples_max_age_s: 86_400,
        ..settings::Loki::default()
    };
    let sink = sink(loki(limits.clone())).await;
    let good: Vec<Entry<'_>> = vec![(0, "good", &[]); 10];
    let long = "x".repeat(2_000);
    let with = |name: &str, bad: Entry<'_>| {
        let labels = format!("{{exporter=\"OTLP\", job=\"{name}\", service_name=\"{name}\"}}");
        push(&sink, &[(&labels, &[&good[..], &[bad]].concat())])
    };
    let expected = [
        (
            "old",
            (-30 * HOUR, "x", &[][..]),
            "entry for stream '{exporter=\"OTLP\", job=\"old\", service_name=\"old\"}' has timestamp too old: TIME, \
             oldest acceptable timestamp is: TIME\n",
        ),
        (
            "new",
            (HOUR, "x", &[]),
            "entry for stream '{exporter=\"OTLP\", job=\"new\", service_name=\"new\"}' has timestamp too new: TIME\n",
        ),
        (
            "long",
            (0, &long, &[]),
            "max entry size '1024' bytes exceeded for stream '{exporter=\"OTLP\", job=\"long\", \
             service_name=\"long\"}' while adding an entry with length '2000' bytes\n",
        ),
    ];
    for (name, bad, text) in expected {
        assert_eq!(with(name, bad), (400, text.to_owned()));
    }
    assert_eq!(lines(&sink), 30, "the valid entries must be stored");
    assert_eq!(with("empty line", (0, "", &[])), (204, String::new()));
    let six = "{container=\"c\", exporter=\"OTLP\", job=\"j\", namespace=\"n\", pod=\"p\", service_name=\"s\", \
        service_namespace=\"x\"}";
    let text = format!("entry for stream '{six}' has 6 label names; limit 5\n");
    assert_eq!(push(&sink, &[(six, &good)]), (400, text));

    let behind = "{exporter=\"OTLP\", job=\"behind\", service_name=\"behind\"}";
    assert_eq!(push(&sink, &[(behind, &good[..1])]).0, 204);
    let text = format!(
        "entry with timestamp TIME +0000 UTC ignored, reason: 'entry too far behind, entry timestamp is: TIME, oldest \
         acceptable timestamp is: TIME',\nuser 'fake', total ignored: 1 out of 6 for stream: {behind}\n"
    );
    assert_eq!(push(&sink, &[(behind, &[&[(-3 * HOUR, "x", &[][..])][..], &good[..5]].concat())]), (400, text));

    sink.set(loki(settings::Loki { allow_structured_metadata: false, ..limits }));
    let text = "20 errors like: stream '{exporter=\"OTLP\", job=\"b\", service_name=\"b\"}' includes structured \
        metadata, but this feature is disallowed. Please see `limits_config.allow_structured_metadata` or contact \
        your Loki administrator to enable it\n";
    let entries: Vec<Entry<'_>> = vec![(0, "x", &[("a", "b")]); 20];
    assert_eq!(push(&sink, &[("{exporter=\"OTLP\", job=\"b\"}", &entries)]), (400, text.to_owned()));
    let discarded = sink.report(false).discarded;
    let expected = [
        ("disallowed_structured_metadata", 20),
        ("greater_than_max_sample_age", 1),
        ("line_too_long", 1),
        ("max_label_names_per_series", 10),
        ("too_far_behind", 1),
        ("too_far_in_future", 1),
    ];
    assert_eq!(discarded, expected.map(|(reason, count)| (reason.to_owned(), count)).into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_stores_nothing_of_a_push_over_the_rate_of_its_tenant_or_the_size_of_a_message() {
    for (rate, burst, count, size, text) in [
        (
            0.5,
            1.0,
            2_500,
            998,
            "(limit: 524288 bytes/sec) while attempting to ingest '2500' lines totaling '2495000' bytes",
        ),
        // The recording had a rate of 0.3, at which a busy machine refills the burst between the two pushes.
        (
            0.001,
            0.6,
            2_000,
            198,
            "(limit: 1048 bytes/sec) while attempting to ingest '2000' lines totaling '396000' bytes",
        ),
    ] {
        let limits =
            settings::Loki { ingestion_rate_mb: rate, ingestion_burst_size_mb: burst, ..settings::Loki::default() };
        let sink = sink(loki(limits)).await;
        let line = "x".repeat(size);
        let entries: Vec<Entry<'_>> = vec![(0, &line, &[]); count];
        if rate < 0.5 {
            // The first push uses up part of the burst.
            assert_eq!(push(&sink, &[("{job=\"b\"}", &entries)]).0, 204);
        }
        let expected = format!(
            "ingestion rate limit exceeded for user fake {text}, reduce log volume or contact your Loki administrator \
             to see if the limit can be increased\n"
        );
        assert_eq!(push(&sink, &[("{job=\"b\"}", &entries)]), (429, expected));
        assert_eq!(lines(&sink), if rate < 0.5 { count as u64 } else { 0 });
    }
    let sink = sink(Settings::default()).await;
    let line = "x".repeat(1_000);
    let entries: Vec<Entry<'_>> = vec![(0, &line, &[]); 4_150];
    let (status, text) = push(&sink, &[("{job=\"b\"}", &entries)]);
    let start = "rpc error: code = ResourceExhausted desc = grpc: received message larger than max (4";
    assert!(status == 500 && text.starts_with(start) && text.ends_with(" vs. 4194304)\n"), "{status} {text}");
    assert_eq!((lines(&sink), sink.report(false).unreported), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_reports_only_the_last_stream_of_a_push() {
    let limits = settings::Loki {
        per_stream_rate_limit: 100 << 10,
        per_stream_rate_limit_burst: 300 << 10,
        shard_streams: false,
        ..settings::Loki::default()
    };
    let sink = sink(loki(limits)).await;
    let line = "x".repeat(202);
    let busy: Vec<Entry<'_>> = vec![(0, &line, &[]); 3_000];
    let quiet: [Entry<'_>; 1] = [(0, "quiet", &[])];
    let entry = |name: &str| {
        format!(
            "entry with timestamp TIME +0000 UTC ignored, reason: 'Per stream rate limit exceeded (limit: 100KB/sec) \
             while attempting to ingest for stream '{{job=\"{name}\", service_name=\"{name}\"}}' totaling 202B, \
             consider splitting a stream via additional labels or contact your Loki administrator to see if the limit \
             can be increased',\n"
        )
    };
    let (status, text) = push(&sink, &[("{job=\"h1\"}", &busy)]);
    assert!(status == 429 && text.starts_with(&entry("h1").repeat(10)), "{status} {text}");
    assert!(
        text.contains("\nuser 'fake', total ignored: 14")
            && text.ends_with(" out of 3000 for stream: {job=\"h1\", service_name=\"h1\"}\n"),
        "{text}"
    );
    assert_eq!(sink.report(false).unreported, 0);
    assert_eq!(push(&sink, &[("{job=\"h2\"}", &busy), ("{job=\"q2\"}", &quiet)]), (204, String::new()));
    let lost = sink.report(false).unreported;
    assert!((1_000..2_000).contains(&lost), "{lost}");
    let (status, text) = push(&sink, &[("{job=\"q3\"}", &quiet), ("{job=\"h3\"}", &busy)]);
    assert!(status == 429 && text.starts_with(&entry("h3").repeat(10)), "{status} {text}");

    assert_eq!(push(&sink, &[("{job=\"z1\"}", &quiet)]).0, 204);
    let late: [Entry<'_>; 1] = [(-3 * HOUR, "late", &[])];
    assert_eq!(push(&sink, &[("{job=\"z1\"}", &late), ("{job=\"z2\"}", &quiet)]), (204, String::new()));
    let text = "entry with timestamp TIME +0000 UTC ignored, reason: 'entry too far behind, entry timestamp is: TIME, \
        oldest acceptable timestamp is: TIME',\nuser 'fake', total ignored: 1 out of 1 for stream: {job=\"z1\", \
        service_name=\"z1\"}\n";
    assert_eq!(push(&sink, &[("{job=\"z2\"}", &quiet), ("{job=\"z1\"}", &late)]), (400, text.to_owned()));
    assert_eq!(sink.report(false).unreported, lost + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_blocks_with_the_status_that_is_set() {
    for status in [260, 429] {
        let limits = settings::Loki {
            block_ingestion_until_s: 1_893_456_000,
            block_ingestion_status_code: status,
            ..settings::Loki::default()
        };
        let sink = sink(loki(limits)).await;
        let text = format!("ingestion blocked for user 'fake' until 'TIME' with status code '{status}'\n");
        assert_eq!(push(&sink, &[("{job=\"b\"}", &[(0, "x", &[])])]), (status, text));
        assert_eq!((lines(&sink), sink.report(false).discarded["blocked_ingestion"]), (0, 1));
    }
}

/// Returns a request with one log record or span that has these fields.
fn record(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let inner = message(&[(2, &message(fields))]);
    message(&[(1, &message(&[(2, &inner)]))])
}

fn attribute(name: &str) -> Vec<u8> {
    message(&[(1, name.as_bytes()), (2, &message(&[(1, b"v")]))])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loki_refuses_log_records_by_otlp_with_a_status_message() {
    let sink = sink(Settings::default()).await;
    let send = |body: &[u8]| post(sink.loki, "/otlp/v1/logs", "application/x-protobuf", body);
    let body = message(&[(1, b"line bh:00000001:000000000001")]);
    let good = record(&[(5, &body), (6, &attribute("a")), (9, &[7; 16]), (10, &[7; 8])]);
    assert_eq!((send(&good).status, lines(&sink)), (204, 1));
    for (bad, text) in [
        (record(&[(9, &[7; 8])]), "unmarshal: invalid TraceID length"),
        (record(&[(9, &[7; 20])]), "unmarshal: invalid TraceID length"),
        (record(&[(10, &[7; 4])]), "unmarshal: invalid SpanID length"),
        (
            record(&[(6, &attribute("é"))]),
            "symbolizer lookup: normalization for label name \"é\" resulted in invalid name \"_\"",
        ),
    ] {
        let response = send(&[&good[..], &bad].concat());
        let expected = HttpResponse {
            status: 400,
            content_type: "application/octet-stream".into(),
            body: message(&[(2, text.as_bytes())]),
        };
        assert_eq!(response, expected, "{text}");
    }
    assert_eq!(lines(&sink), 1);
    let mut old = Vec::new();
    put_fixed(&mut old, 11, (unix_ns() - 8 * 24 * HOUR * 1_000_000_000) as u64);
    let response =
        send(&[&good[..], &record(&[]), &message(&[(1, &message(&[(2, &message(&[(2, &old)]))]))])].concat());
    let text = "entry for stream '{service_name=\"unknown_service\"}' has timestamp too old: TIME, oldest acceptable \
        timestamp is: TIME";
    assert!(response.status == 400 && response.text().ends_with(text), "{}", response.text());
}

const GOOD_SPAN: [(u32, &[u8]); 2] = [(1, &[7; 16]), (2, &[7; 8])];

fn wrong_spans() -> Vec<(Vec<u8>, &'static str, bool)> {
    let trace = "unmarshal: invalid TraceID length";
    let span = "unmarshal: invalid SpanID length";
    let none = "trace ids must be 128 bit, received 0 bits";
    vec![
        (record(&[(1, &[7; 8]), (2, &[7; 8])]), trace, true),
        (record(&[(1, &[7; 4]), (2, &[7; 8])]), trace, true),
        (record(&[(2, &[7; 8])]), none, false),
        (record(&[(1, &[7; 20]), (2, &[7; 8])]), trace, true),
        (record(&[(1, &[7; 16]), (2, &[7; 4])]), span, true),
        (record(&[(1, &[7; 16]), (2, &[7; 16])]), span, true),
        (record(&[(1, &[0; 16]), (2, &[7; 8])]), none, false),
        ([record(&GOOD_SPAN), record(&[(1, &[7; 20]), (2, &[7; 8])])].concat(), trace, true),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tempo_refuses_a_request_for_one_invalid_id_over_http() {
    let sink = sink(Settings::default()).await;
    let send = |body: &[u8]| post(sink.otlp_http, "/v1/traces", "application/x-protobuf", body);
    let good = HttpResponse { status: 200, content_type: "application/x-protobuf".into(), body: vec![0x0a, 0] };
    assert_eq!(send(&record(&GOOD_SPAN)), good);
    for (request, text, _) in wrong_spans() {
        let response = send(&request);
        assert_eq!((response.status, response.content_type.as_str()), (400, "application/x-protobuf"));
        assert_eq!(response.body, [&[8, 3][..], &message(&[(2, text.as_bytes())])].concat(), "{text}");
    }
    assert_eq!(sink.report(false).listeners["otlp/http"].records, 1);
}

/// Returns the gRPC status, the error text, and the compression flag of the response's message.
async fn call(sink: &Sink, encoding: &str, request: &[u8]) -> (String, String, Option<u8>) {
    let at = sink.otlp_grpc.expect("the listener is enabled");
    let socket = tokio::net::TcpStream::connect(at).await.expect("failed to connect");
    let (mut send, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket))
        .await
        .expect("the HTTP/2 handshake failed");
    tokio::spawn(connection);
    let packed = match encoding {
        "gzip" => {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(request).expect("failed to compress");
            gzip.finish().expect("failed to compress")
        }
        "zstd" => zstd::encode_all(request, 0).expect("failed to compress"),
        _ => request.to_vec(),
    };
    let mut body = vec![u8::from(encoding != "identity")];
    body.extend_from_slice(&(packed.len() as u32).to_be_bytes());
    body.extend_from_slice(&packed);
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("http://{at}/opentelemetry.proto.collector.trace.v1.TraceService/Export"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", encoding)
        .body(Full::new(Bytes::from(body)))
        .expect("the request is valid");
    let (head, body) = send.send_request(request).await.expect("failed to read the response").into_parts();
    let body = body.collect().await.expect("failed to read the body");
    let trailers = body.trailers().cloned().unwrap_or_default();
    let find = |name: &str| {
        let value = trailers.get(name).or_else(|| head.headers.get(name));
        value.and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
    };
    if encoding != "identity" && find("grpc-status") == "0" {
        assert_eq!(find("grpc-encoding"), encoding);
    }
    (find("grpc-status"), find("grpc-message"), body.to_bytes().first().copied())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tempo_compresses_like_the_request_and_refuses_invalid_ids_over_grpc() {
    let sink = sink(Settings::default()).await;
    for (encoding, flag) in [("identity", 0), ("gzip", 1), ("zstd", 1)] {
        assert_eq!(call(&sink, encoding, &record(&GOOD_SPAN)).await, ("0".into(), String::new(), Some(flag)));
    }
    for (request, text, is_unmarshal) in wrong_spans() {
        let expected = if is_unmarshal {
            ("13".to_owned(), format!("grpc: error unmarshalling request: {text}"), None)
        } else {
            ("3".to_owned(), text.to_owned(), None)
        };
        assert_eq!(call(&sink, "gzip", &request).await, expected);
    }
    let large = record(&[(1, &[7; 16]), (2, &[7; 8]), (5, &vec![b'x'; 5 << 20])]);
    let texts = [
        ("identity", format!("grpc: received message larger than max ({} vs. 4194304)", large.len())),
        ("gzip", "grpc: received message after decompression larger than max 4194304".to_owned()),
    ];
    for (encoding, text) in texts {
        assert_eq!(call(&sink, encoding, &large).await, ("8".into(), text, None));
    }
    assert_eq!(sink.report(false).listeners["otlp/grpc"].records, 3);
}

/// Returns a gzipped CPU profile in the pprof format.
fn pprof(age_s: i64, padding: usize) -> Vec<u8> {
    let mut kind = Vec::new();
    let mut sample = Vec::new();
    let mut profile = Vec::new();
    put_int(&mut kind, 1, 1);
    put_int(&mut sample, 2, 10_000_000);
    put_bytes(&mut profile, 1, &kind);
    put_bytes(&mut profile, 2, &sample);
    for text in ["", "cpu", &"x".repeat(padding)] {
        put_bytes(&mut profile, 6, text.as_bytes());
    }
    put_int(&mut profile, 9, (unix_ns() - age_s * 1_000_000_000) as u64);
    put_int(&mut profile, 12, 10_000_000);
    gzip(&profile)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(bytes).expect("failed to compress");
    gzip.finish().expect("failed to compress")
}

fn outside(labels: &str) -> String {
    format!(
        "profile with labels '{{{labels}}}' is outside of ingestion window (profile timestamp: TIME +0000 UTC, the \
         ingestion window starts at TIME +0000 UTC and ends at TIME +0000 UTC)"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pyroscope_stores_the_good_profiles_of_a_push_that_it_refuses() {
    let sink = sink(Settings::default()).await;
    let push = |profiles: &[(&str, &[u8])]| {
        let mut request = Vec::new();
        for (service, profile) in profiles {
            let mut series = Vec::new();
            for (name, value) in [("__name__", "process_cpu"), ("service_name", *service)] {
                if !value.is_empty() {
                    put_bytes(&mut series, 1, &message(&[(1, name.as_bytes()), (2, value.as_bytes())]));
                }
            }
            put_bytes(
                &mut series,
                2,
                &message(&[(1, profile), (2, format!("{service} {}", profile.len()).as_bytes())]),
            );
            put_bytes(&mut request, 1, &series);
        }
        let response = post(sink.pyroscope, "/push.v1.PusherService/Push", "application/proto", &request);
        let expected = if response.status == 200 { "application/proto" } else { "application/json" };
        assert_eq!(response.content_type, expected);
        (response.status, response.text())
    };
    let error = |code: &str, text: &str| serde_json::json!({ "code": code, "message": text }).to_string();
    let good = pprof(0, 0);
    let old = pprof(2 * HOUR, 0);
    let new = pprof(-HOUR, 0);
    assert_eq!(push(&[("d1", &good)]), (200, String::new()));
    let refused = |service: &str| {
        let text = outside(&format!("__name__=\"process_cpu\", service_name=\"{service}\""));
        (400, error("invalid_argument", &text))
    };
    assert_eq!(push(&[("d2", &old)]), refused("d2"));
    assert_eq!(push(&[("d3", &good), ("d4", &old)]), refused("d4"));
    assert_eq!(push(&[("d5", &new)]), refused("d5"));
    let stored = sink.profiles();
    assert_eq!((stored.by_id.len(), stored.repeats()), (2, 0), "the valid profile of a refused push must be stored");
    assert_eq!(push(&[("d3", &good), ("d4", &old)]), refused("d4"));
    assert_eq!(sink.profiles().repeats(), 1);

    let wrong = (500, error("unknown", "proto: wrong wireType = 6 for field Comment"));
    assert_eq!(push(&[("d6", &gzip(b"no profile"))]), wrong);
    assert_eq!(push(&[("d7", b"no gzip and no profile")]), wrong);
    let text = "push rate limit (4.0 MiB) exceeded while adding 2.9 MiB";
    assert_eq!(push(&[("d8", &pprof(0, 3_000_000))]), (429, error("resource_exhausted", text)));
    let text = "uncompressed profile payload size exceeds limit of 4.2 MB";
    assert_eq!(push(&[("d9", &pprof(0, 5_000_000))]), (400, error("invalid_argument", text)));
    assert_eq!(push(&[("", &good)]), (200, String::new()));
    assert_eq!(push(&[]), (400, error("invalid_argument", "no profiles received")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pyroscope_responds_to_sdks_with_422_for_every_error() {
    let sink = sink(Settings::default()).await;
    let ingest = |profile: &[u8]| {
        let form = [
            b"--b\r\ncontent-disposition: form-data; name=\"profile\"; filename=\"profile.pprof\"\r\n\r\n",
            profile,
            b"\r\n--b--\r\n",
        ];
        let path = "/ingest?name=dj&spyName=gospy&sampleRate=100";
        let response = post(sink.pyroscope, path, "multipart/form-data; boundary=b", &form.concat());
        assert_eq!(response.content_type, if response.status == 200 { "" } else { "application/json" });
        (response.status, response.text())
    };
    assert_eq!(ingest(&pprof(0, 0)), (200, String::new()));
    let labels = "__delta__=\"false\", __name__=\"process_cpu\", pyroscope_spy=\"gospy\", service_name=\"dj\"";
    let pushing = "pushing IngestInput-pprof failed push series with index 0 and id  failed:";
    for (profile, text) in [
        (pprof(2 * HOUR, 0), format!("{pushing} invalid_argument: {}", outside(labels))),
        (
            gzip(b"no profile"),
            "parsing IngestInput-pprof failed invalid_argument: proto: wrong wireType = 6 for field Comment".into(),
        ),
        (
            pprof(0, 3_000_000),
            format!(
                "{pushing} resource_exhausted: push rate limit (4.0 MiB) exceeded while adding \
            2.9 MiB"
            ),
        ),
        (
            pprof(0, 5_000_000),
            "parsing IngestInput-pprof failed invalid_argument: decompressed size exceeds maximum allowed size of \
             4194304 bytes"
                .into(),
        ),
    ] {
        let expected = format!("{}\n", serde_json::json!({ "code": "unknown", "message": text }));
        assert_eq!(ingest(&profile), (422, expected));
    }
    assert_eq!(sink.profiles().ingested.len(), 1);
}
