//! Fuzzes the conversion of OTLP/JSON to protobuf.
#![no_main]

#[path = "../bodies/otlp_json.rs"]
mod otlp_json;

#[path = "../../../sources/receive/src/otlp/json/mod.rs"]
mod json;

use json::{GROWTH_MAX, convert};

/// Replaces the only type that `json` imports from its crate, so that the servers need not be built.
mod listener {
    pub(crate) mod errors {
        #[expect(dead_code, reason = "the messages are not checked")]
        pub(crate) enum RequestError {
            Malformed(String),
            TooLarge(String),
        }
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| otlp_json::request(data));
