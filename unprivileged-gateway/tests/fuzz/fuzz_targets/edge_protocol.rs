//! Fuzzes the protocol between gateways.
#![no_main]

#[path = "../bodies/edge_protocol.rs"]
mod edge_protocol;
// The codecs alone: the rest of the gateway takes minutes to build.
#[path = "../../../cluster/peers/src/edge/pack.rs"]
mod pack;
#[path = "../../../cluster/peers/src/wire/mod.rs"]
mod wire;

libfuzzer_sys::fuzz_target!(|data: &[u8]| edge_protocol::messages(data));
