//! Gossip over streams: requests, and responses to the member's own.
#![no_main]

#[path = "../bodies/gossip.rs"]
mod gossip;

libfuzzer_sys::fuzz_target!(|data: &[u8]| gossip::streams(data));
