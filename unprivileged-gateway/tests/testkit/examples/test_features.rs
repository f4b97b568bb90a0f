//! This empty example lets `make run` and `make test` share one build.
//!
//! Cargo enables the features that dev-dependencies ask for only if a command also builds a test or an example. Without
//! those features, tokio and every crate above it would be compiled a second time for the tests.

fn main() {}
