//! Tests the codecs of logs against a reference implementation.

mod fuzz;
mod loki;
mod push;
mod reference;
