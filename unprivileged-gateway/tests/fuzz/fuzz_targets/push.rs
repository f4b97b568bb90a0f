//! Fuzzes the decoders of Loki's push API.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| receive::loki::fuzzing::push(data));
