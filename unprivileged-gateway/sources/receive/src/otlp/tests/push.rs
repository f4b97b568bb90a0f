//! Tests Pyroscope's `push.v1`.

use super::grpc::framed;
use super::*;
use crate::otlp::push::PATH;
use hyper_util::rt::TokioExecutor;

const PROTO: (&str, &str) = ("content-type", "application/proto");

fn open_for_profiles(config: config::Otlp) -> TestReceiver {
    open_with(config, &[], 64 << 20, FakeIntake::serving(&[Signal::Profiles]))
}

/// Returns a request with one series.
fn request(service: &str, profiles: &[&[u8]]) -> Vec<u8> {
    let mut series = field(1, &[field(1, b"service_name"), field(2, service.as_bytes())].concat());
    for profile in profiles {
        series.extend(field(2, &[field(1, profile), field(2, b"an ID")].concat()));
    }
    field(1, &series)
}

/// Returns the service and the uncompressed content of each stored profile.
fn stored(listeners: &TestReceiver) -> Vec<String> {
    let show = |got: &Got| {
        assert_eq!((got.labels.len(), got.labels[0].0.as_str()), (1, "service_name"));
        format!("{} {}", got.labels[0].1, String::from_utf8(store::profiles::inflate(&got.body).unwrap()).unwrap())
    };
    listeners.intake.got().iter().map(show).collect()
}

#[tokio::test]
async fn each_profile_is_stored_with_its_labels_whatever_the_encoding() -> Outcome {
    let listeners = open_for_profiles(config());
    let body = [request("a", &[&gzip(b"one"), b"", b"two"]), request("b", &[b"three"])].concat();
    let (status, headers, reply) =
        send(listeners.http, post(PATH, &[PROTO, ("content-encoding", "gzip")], gzip(&body))).await?;
    assert_eq!((status, headers[header::CONTENT_TYPE].to_str()?, reply.len()), (StatusCode::OK, PROTO.1, 0));

    let json = r#"{"series":[{"labels":[{"name":"service_name","value":"c"}],"samples":[{"rawProfile":"Zm91cg=="}]}]}"#;
    let (status, _, reply) = send(listeners.http, post(PATH, &[("content-type", "application/json")], json)).await?;
    assert_eq!((status, &reply[..]), (StatusCode::OK, &b"{}"[..]));

    let socket = TokioIo::new(dial(listeners.grpc).await?);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await?;
    tokio::spawn(connection);
    let url = format!("http://localhost{PATH}");
    let call = post(&url, &[("content-type", "application/grpc")], framed(0, &request("d", &[b"five"])));
    let response = sender.send_request(call).await?.into_body().collect().await?;
    assert_eq!(response.trailers().map(|trailers| trailers["grpc-status"].as_bytes()), Some(&b"0"[..]));

    assert_eq!(stored(&listeners), ["a one", "a two", "b three", "c four", "d five"]);
    assert_eq!(listeners.intake.got()[0].body, gzip(b"one"), "a compressed profile is unchanged");
    listeners.permits_released().await;
    Ok(())
}

#[tokio::test]
async fn a_request_that_is_invalid_or_expands_too_much_stores_nothing() -> Outcome {
    let listeners = open_for_profiles(config());
    let valid = request("a", &[b"one"]);
    let expanding = request(&"a".repeat(1 << 20), &[&b"x"[..]; 100]);
    for (body, expected) in [([&valid[..], &valid[..9]].concat(), 400), (expanding, 413)] {
        let (status, _, reply) = send(listeners.http, post(PATH, &[PROTO], body)).await?;
        let error: serde_json::Value = serde_json::from_slice(&reply)?;
        assert_eq!((status.as_u16(), error["code"].as_str()), (expected, Some("invalid_argument")));
    }
    assert!(listeners.intake.got().is_empty());
    assert_eq!(send(open_listeners().http, post(PATH, &[PROTO], valid)).await?.0, StatusCode::NOT_FOUND);
    Ok(())
}
