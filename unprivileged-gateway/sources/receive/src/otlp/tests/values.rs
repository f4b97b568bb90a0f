//! Tests that JSON and protobuf keep the same values, and that one that does not fit costs no record.

use super::*;

const JSON: (&str, &str) = ("content-type", "application/json");

fn in_json(value: &str) -> String {
    let record = format!(r#"{{"attributes":[{{"key":"k","value":{value}}}],"eventName":"kept"}}"#);
    format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#)
}

fn in_protobuf(value: &[u8]) -> Vec<u8> {
    let record = [field(6, &[field(1, b"k"), field(2, value)].concat()), field(12, b"kept")].concat();
    field(1, &field(2, &field(2, &record)))
}

/// Sends a request, and returns the stored value of its attribute, and whether the response has a warning.
async fn stored(listeners: &TestReceiver, request: Request<Full<Bytes>>) -> (AnyValue, bool) {
    let (status, _, reply) = send(listeners.http, request).await.unwrap();
    assert_eq!(status, StatusCode::OK, "{reply:?}");
    let mut got = ExportLogsServiceRequest::decode(listeners.intake.got().pop().unwrap().body).unwrap();
    let mut record = got.resource_logs.remove(0).scope_logs.remove(0).log_records.remove(0);
    assert_eq!(record.event_name, "kept");
    (record.attributes.remove(0).value.unwrap(), String::from_utf8_lossy(&reply).contains("left empty"))
}

#[tokio::test]
async fn both_encodings_cut_a_value_at_the_same_depth() {
    let listeners = open_listeners();
    for (is_map, fitting) in [(true, 31), (false, 47)] {
        let (mut json, mut protobuf) = (r#"{"stringValue":"leaf"}"#.to_owned(), field(1, b"leaf"));
        for levels in 1..=200 {
            if is_map {
                json = format!(r#"{{"kvlistValue":{{"values":[{{"key":"k","value":{json}}}]}}}}"#);
                protobuf = field(6, &field(1, &[field(1, b"k"), field(2, &protobuf)].concat()));
            } else {
                json = format!(r#"{{"arrayValue":{{"values":[{json}]}}}}"#);
                protobuf = field(5, &field(1, &protobuf));
            }
            if ![10, fitting, fitting + 1, 200].contains(&levels) {
                continue;
            }

            let (value, has_warning) = stored(&listeners, post("/v1/logs", &[JSON], in_json(&json))).await;
            assert_eq!(
                stored(&listeners, post("/v1/logs", &[], in_protobuf(&protobuf))).await,
                (value.clone(), has_warning)
            );
            let is_whole = value.encode_to_vec() == protobuf;
            assert_eq!((is_whole, has_warning), (levels <= fitting, levels > fitting), "{levels} levels");
        }
    }
}

#[tokio::test]
async fn a_number_that_is_no_int64_is_kept_and_an_invalid_value_is_left_empty() {
    let listeners = open_listeners();
    for (json, expected) in [
        (r#"{"intValue":1e21}"#, Some(Value::DoubleValue(1e21))),
        (r#"{"intValue":9223372036854776000}"#, Some(Value::DoubleValue(2_f64.powi(63)))),
        (r#"{"intValue":1.5}"#, Some(Value::DoubleValue(1.5))),
        (r#"{"intValue":"18446744073709551615"}"#, Some(Value::StringValue("18446744073709551615".into()))),
        (r#"{"doubleValue":1e999}"#, None),
        (r#"{"bytesValue":{"0":1}}"#, None),
    ] {
        let (value, has_warning) = stored(&listeners, post("/v1/logs", &[JSON], in_json(json))).await;
        assert_eq!((has_warning, value.value), (expected.is_none(), expected), "{json}");
    }
}
