//! Tests that decompression bombs, mutated requests and random bytes are refused with bounded memory, and that the
//! listeners stay open.

use super::grpc::{framed, raw};
use super::*;
use model::otlp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic_types::pb::Status as RpcStatus;

/// Compresses 8 MiB of zeros.
fn bomb(pack: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    pack(&vec![0; 8 << 20])
}

#[tokio::test]
async fn decompression_bombs_are_refused_in_every_compression() -> Outcome {
    // The bombs must be stopped by `max_request`, not by a lack of memory.
    let config = config::Otlp { max_request: 3 << 20, ..config() };
    let listeners = open_with(config, &[], 16 << 20, FakeIntake::new());
    let mut lying_block = vec![0xff, 0xff, 0xff, 0xff, 0x0f];
    lying_block.extend_from_slice(&[0; 100]);
    // A zstd frame that requests a window of 1 GiB: magic, descriptor (no size), window byte.
    let wide_window = [&0xfd2f_b528u32.to_le_bytes()[..], &[0x00, 20 << 3], &[0x03, 0, 0, 0]].concat();
    let cases: [(&str, Vec<u8>); 8] = [
        ("gzip", bomb(gzip)),
        ("zstd", bomb(zstd)),
        ("zlib", bomb(zlib)),
        ("lz4", bomb(lz4)),
        ("snappy", bomb(snappy_stream)),
        ("snappy", snap::raw::Encoder::new().compress_vec(&vec![0; 6 << 20])?),
        ("snappy", lying_block),
        ("zstd", wide_window),
    ];
    for (n, (name, body)) in cases.into_iter().enumerate() {
        let (status, _, reply) = send(listeners.http, post("/v1/logs", &[("content-encoding", name)], body)).await?;
        let status_body = RpcStatus::decode(&reply[..])?;
        let is_refused = [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE].contains(&status);
        assert!(is_refused && status_body.code == 3, "case {n}, {name}: {status}, {status_body:?}");
    }
    let (code, headers) = raw(listeners.grpc, &[("grpc-encoding", "gzip")], framed(1, &bomb(gzip))).await?;
    assert_eq!((code, headers.get("grpc-status-details-bin")), (8, None));
    assert!(listeners.intake.got().is_empty());
    listeners.permits_released().await;
    Ok(())
}

/// Changes, truncates, duplicates or removes a few bytes.
fn mutate(random: &mut fastrand::Rng, whole: &[u8]) -> Vec<u8> {
    let mut bytes = whole.to_vec();
    for _ in 0..random.usize(1..3) {
        if bytes.is_empty() {
            break;
        }
        let at = random.usize(..bytes.len());
        match random.u8(..9) {
            0 => bytes[at] = random.u8(..),
            1 => bytes[at] ^= 1 << random.u8(..8),
            2 => bytes.truncate(at),
            3 => bytes[at] = 0xff,
            5..=8 => bytes[at] = bytes[at].wrapping_add(1), // The result is often still valid.
            4 => {
                let piece = bytes[at..(at + random.usize(1..20)).min(bytes.len())].to_vec();
                bytes.splice(at..at, piece);
            }
            _ => drop(bytes.drain(at..(at + random.usize(1..20)).min(bytes.len()))),
        }
    }
    bytes
}

fn items_of(bytes: &[u8]) -> Option<u32> {
    let request = ExportLogsServiceRequest::decode(bytes).ok()?;
    Some(request.resource_logs.iter().flat_map(|r| &r.scope_logs).map(|scope| scope.log_records.len() as u32).sum())
}

#[tokio::test]
#[ignore = "slow"]
async fn two_thousand_mutated_requests_get_the_verdict_that_prost_gives() -> Outcome {
    let listeners = open_listeners();
    let mut random = fastrand::Rng::with_seed(20);
    let mut fine = 0;
    let mut kept = 0;
    let socket = dial(listeners.http).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    for n in 0..2000 {
        let whole = logs(random.usize(..4), random.usize(..40)).encode_to_vec();
        let bytes = mutate(&mut random, &whole);
        // A request that prost decodes is stored unchanged, except for IDs of a wrong length. Any other request is
        // stored as far as it can be repaired.
        let mut repair = otlp::Repair::default();
        let is_sound = otlp::check(otlp::RequestKind::Logs, &bytes).is_ok_and(|counts| !counts.odd_ids);
        let repaired = otlp::repaired(otlp::RequestKind::Logs, &bytes, 1 << 20, &mut repair).filter(|_| !is_sound);
        let stored = repaired.unwrap_or_else(|| bytes.clone());
        let expected = items_of(&bytes).or(items_of(&stored).filter(|items| *items > 0 || repair.malformed == 0));
        let accepted = if n % 4 == 0 {
            let code = raw(listeners.grpc, &[], framed(0, &bytes)).await?.0;
            assert!(code == 0 || code == 3, "gRPC status {code}");
            code == 0
        } else {
            sender.ready().await?;
            let (status, ..) = read(sender.send_request(post("/v1/logs", &[], bytes.clone())).await?).await?;
            assert!(status == StatusCode::OK || status == StatusCode::BAD_REQUEST, "{status}");
            status == StatusCode::OK
        };
        assert_eq!(accepted, expected.is_some(), "case {n}: {bytes:?}");
        fine += usize::from(accepted);
        if let Some(items @ 1..) = expected {
            kept += 1;
            let last = listeners.intake.got().pop().ok_or("no request was stored")?;
            let has_other_time = memchr::memmem::find(&last.body, otlp::ORIGINAL_TIME.as_bytes()).is_some();
            assert_eq!((last.items, items_of(&last.body)), (items, Some(items)), "case {n}");
            assert!(has_other_time || last.body[..] == stored[..], "case {n}");
        }
    }
    assert_eq!(listeners.intake.got().len(), kept);
    assert!((200..1800).contains(&fine), "{fine} of 2000 were accepted; the mutations do not test both outcomes");
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn mutated_compressed_bodies_are_accepted_or_refused_cleanly() -> Outcome {
    let listeners = open_listeners();
    let mut random = fastrand::Rng::with_seed(21);
    let body = logs(20, 30).encode_to_vec();
    let encodings: [(&str, Vec<u8>); 6] = [
        ("gzip", gzip(&body)),
        ("zstd", zstd(&body)),
        ("zlib", zlib(&body)),
        ("snappy", snap::raw::Encoder::new().compress_vec(&body)?),
        ("snappy", snappy_stream(&body)),
        ("lz4", lz4(&body)),
    ];
    for n in 0..900 {
        let (name, whole) = &encodings[n % encodings.len()];
        let compressed = mutate(&mut random, whole);
        let (status, ..) = send(listeners.http, post("/v1/logs", &[("content-encoding", name)], compressed)).await?;
        let codes = [StatusCode::OK, StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE];
        assert!(codes.contains(&status), "{name}: {status}");
    }
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn random_bytes_close_only_their_connection() -> Outcome {
    let listeners = open_listeners();
    let mut random = fastrand::Rng::with_seed(22);
    for n in 0..60 {
        let to = if n % 2 == 0 { listeners.grpc } else { listeners.http };
        let mut socket = dial(to).await?;
        let mut noise = vec![0; random.usize(1..2000)];
        random.fill(&mut noise);
        if n % 3 == 0 {
            noise.splice(..0, *b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        }
        let _ = socket.write_all(&noise).await;
        let _ = socket.shutdown().await;
        let _ = socket.read_to_end(&mut Vec::new()).await;
    }
    listeners.tally.open.subscribe().wait_for(|open| *open == 0).await?;
    assert_eq!(send(listeners.http, post("/v1/logs", &[], logs(1, 1).encode_to_vec())).await?.0, StatusCode::OK);
    assert_eq!(raw(listeners.grpc, &[], framed(0, &logs(1, 1).encode_to_vec())).await?.0, 0);
    Ok(())
}
