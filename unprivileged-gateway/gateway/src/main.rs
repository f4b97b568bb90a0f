//! The gateway's executable, which adds an allocator and the replacements of librdkafka's functions to `library/`.
//!
//! A release compiles this package at the highest optimisation level, because that is also the level of the link-time
//! optimisation. Other code therefore belongs in the library, which is compiled for size.

mod allocator;
#[cfg(feature = "kafka")]
mod kafka_batches;

use std::process::ExitCode;

fn main() -> ExitCode {
    gateway::dispatch::main(allocator::keep_returning_memory)
}
