//! Fuzzes gossip in datagrams.
#![no_main]

#[path = "../bodies/gossip.rs"]
mod gossip;

libfuzzer_sys::fuzz_target!(|data: &[u8]| gossip::packets(data));
