//! Compares the types with those that the OpenTelemetry project publishes.

use fixtures::Prng;
use opentelemetry_proto::tonic::profiles::v1development as official;
use prost::Message;
use serde::Serialize;

const ROUNDS: u64 = 300;

/// Checks that a type keeps every field of the request, and writes the same JSON.
fn assert_same<Ours, Official>(request: &Official, seed: u64)
where
    Ours: Message + Default + Serialize,
    Official: Message + Default + Serialize,
{
    let encoded = request.encode_to_vec();
    let ours = Ours::decode(encoded.as_slice()).expect("the request should be decoded");
    assert_eq!(ours.encode_to_vec(), encoded, "seed {seed}");
    let json = serde_json::to_string(&ours).expect("our type should have a JSON form");
    // The encoding omits a field with the value -0.0, so both sides are decoded.
    let official = Official::decode(encoded.as_slice()).expect("the request should be decoded");
    let expected = serde_json::to_string(&official).expect("the official type should have a JSON form");
    assert_eq!(json, expected, "seed {seed}");
}

#[test]
#[ignore = "slow"]
fn random_requests_have_the_official_encodings() {
    for seed in 0..ROUNDS {
        let rng = &mut Prng(seed);
        assert_same::<otlp_types::logs::LogsData, _>(&fixtures::logs(rng), seed);
        assert_same::<otlp_types::trace::TracesData, _>(&fixtures::traces(rng), seed);
        assert_same::<otlp_types::metrics::MetricsData, _>(&fixtures::metrics(rng), seed);
    }
}

/// Every field has a value, and the structs are complete, so a field that OTLP adds does not compile.
#[test]
fn a_profile_keeps_every_field() {
    let rng = &mut Prng(1);
    let value_type = Some(official::ValueType { type_strindex: 1, unit_strindex: 2 });
    let sample = official::Sample {
        stack_index: 1,
        attribute_indices: vec![2],
        link_index: 3,
        values: vec![-4],
        timestamps_unix_nano: vec![5],
    };
    let profile = official::Profile {
        sample_type: value_type,
        samples: vec![sample],
        time_unix_nano: 1,
        duration_nano: 2,
        period_type: value_type,
        period: 3,
        profile_id: vec![4],
        dropped_attributes_count: 5,
        original_payload_format: "pprof".into(),
        original_payload: vec![6],
        attribute_indices: vec![7],
    };
    let scope =
        official::ScopeProfiles { scope: Some(fixtures::scope(rng)), profiles: vec![profile], schema_url: "s".into() };
    let resource = official::ResourceProfiles {
        resource: Some(fixtures::resource(rng)),
        scope_profiles: vec![scope],
        schema_url: "r".into(),
    };
    let mapping = official::Mapping {
        memory_start: 1,
        memory_limit: 2,
        file_offset: 3,
        filename_strindex: 4,
        attribute_indices: vec![5],
    };
    let line = official::Line { function_index: 1, line: 2, column: 3 };
    let location = official::Location { mapping_index: 1, address: 2, lines: vec![line], attribute_indices: vec![3] };
    let function =
        official::Function { name_strindex: 1, system_name_strindex: 2, filename_strindex: 3, start_line: 4 };
    let attribute =
        official::KeyValueAndUnit { key_strindex: 1, value: Some(fixtures::any_value(rng, 1)), unit_strindex: 2 };
    let dictionary = official::ProfilesDictionary {
        mapping_table: vec![mapping],
        location_table: vec![location],
        function_table: vec![function],
        link_table: vec![official::Link { trace_id: vec![1], span_id: vec![2] }],
        string_table: vec!["text".into()],
        attribute_table: vec![attribute],
        stack_table: vec![official::Stack { location_indices: vec![1] }],
    };
    let encoded =
        official::ProfilesData { resource_profiles: vec![resource], dictionary: Some(dictionary) }.encode_to_vec();
    let ours = otlp_types::profiles::ProfilesData::decode(encoded.as_slice()).expect("the request should be decoded");
    assert_eq!(ours.encode_to_vec(), encoded);
}
