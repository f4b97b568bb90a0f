//! Fuzzes the probe's parser of executables.
#![no_main]

#[path = "../bodies/elf.rs"]
mod elf;

use probe::parser::{METHOD_ROWS, ParseReply, ParseRequest, parse_file};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    elf::executable(data);
});
