//! Tests the codecs of logs against a reference implementation.

mod file_lines;
mod fuzz;
mod loki;
mod push;
mod reference;
