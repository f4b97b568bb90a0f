//! Fuzzes the framing and the headers of syslog.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| receive::syslog::fuzzing::connection(data));
