//! The probe is the privileged process that samples stacks and reads log files. It does not parse untrusted files
//! itself.
//!
//! [`profiler`] and [`pod_log`] collect data, [`outbox`] buffers it, and [`serve`] sends it to the gateway. The probe
//! uses threads and `poll` instead of an async runtime. It drops capabilities ([`privilege`]) and installs a seccomp
//! filter ([`seccomp`]) before it reads untrusted bytes. The main types are [`config::Options`], [`outbox::Outbox`] and
//! [`parser_sandbox::ParserSandbox`].
//!
//! # Where to start
//!
//! - `lifecycle.rs` has the order of the start, and `seccomp.rs` the allowed system calls.
//! - Each profiled language has a file beside `parser/runtime/mod.rs`, and a header beside the BPF program.
//!   `profiler/scan/mod.rs` fills the unwind table, `profiler/drain.rs` collects samples, and `profiler/fold.rs` names
//!   their frames.
//! - `pod_log/containers.rs` finds the files of Docker and Podman, and `container_mounts/mod.rs` gives access to them
//!   (ADR 28).

mod arch;
pub mod cli;
pub mod config;
pub mod container_details;
pub mod container_mounts;
pub mod doctor;
mod fingerprint;
pub mod gzip;
pub mod lifecycle;
mod misread;
pub mod outbox;
pub mod parser;
pub mod parser_sandbox;
pub mod pod_log;
pub mod prepare;
pub mod privilege;
pub mod process_status;
pub mod profiler;
pub mod seccomp;
pub mod serve;
mod sys;
mod systemd;
