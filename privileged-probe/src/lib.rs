//! The probe: the privileged process that samples stacks and reads log files, and parses no untrusted file itself.
//!
//! [`profiler`] and [`pod_log`] collect, [`outbox`] buffers, [`serve`] sends to the gateway. It uses threads and `poll`, no runtime. It
//! drops capabilities ([`privilege`]) and installs a filter ([`seccomp`]) before it reads untrusted bytes.
//! The types to know are [`config::Options`], [`outbox::Outbox`] and [`parser_sandbox::ParserSandbox`].

pub mod cli;
pub mod config;
pub mod doctor;
pub mod gzip;
pub mod lifecycle;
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
