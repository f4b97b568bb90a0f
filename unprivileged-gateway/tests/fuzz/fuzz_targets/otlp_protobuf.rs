//! Fuzzes the validation and repair of OTLP requests.
#![no_main]

#[path = "../bodies/otlp_protobuf.rs"]
mod otlp_protobuf;

libfuzzer_sys::fuzz_target!(|data: &[u8]| otlp_protobuf::request(data));
