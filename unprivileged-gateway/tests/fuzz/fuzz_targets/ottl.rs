//! Fuzzes the parser and the functions of OTTL.
#![no_main]

#[path = "../bodies/ottl.rs"]
mod ottl;

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottl::statements(data));
