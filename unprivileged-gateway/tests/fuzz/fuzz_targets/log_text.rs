//! Fuzzes the readers of times, levels and formats, and the joining of lines.
#![no_main]

#[path = "../bodies/log_text.rs"]
mod log_text;

libfuzzer_sys::fuzz_target!(|data: &[u8]| log_text::record(data));
