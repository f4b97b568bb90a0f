//! Tests the start of the probe, its reading of log files and its manual pages.
//!
//! The tests of stacks are a program of their own, because they fork before any thread has started.

mod common;
mod hostile_paths;
mod lifecycle;
mod log_rotation;
mod pages;
mod pod_log;
