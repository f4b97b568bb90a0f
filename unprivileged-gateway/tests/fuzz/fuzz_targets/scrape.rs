//! Fuzzes the parsers of scraped metrics.
#![no_main]

#[path = "../bodies/scrape.rs"]
mod scrape;

libfuzzer_sys::fuzz_target!(|data: &[u8]| scrape::responses(data));
