//! Tests the start of the probe, and its reading of log files.
//!
//! The tests of stacks are a program of their own, because they fork before any thread has started.

mod common;
mod hostile_paths;
mod lifecycle;
mod log_rotation;
mod pod_log;
