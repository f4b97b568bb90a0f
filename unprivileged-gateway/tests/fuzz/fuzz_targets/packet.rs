//! Fuzzes gossip in datagrams.
#![no_main]

#[path = "../bodies/gossip.rs"]
#[allow(dead_code, reason = "two targets share this body")]
mod gossip;

libfuzzer_sys::fuzz_target!(|data: &[u8]| gossip::packets(data));
