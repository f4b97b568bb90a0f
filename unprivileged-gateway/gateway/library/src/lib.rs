//! The gateway program: command line, startup, reload and shutdown.
//!
//! [`cli`] parses the arguments, [`run`] starts the daemon, [`reload`] supervises its components, and [`commands`]
//! holds all other commands. The components themselves are separate crates; see ARCHITECTURE.md.
//!
//! # Where to start
//!
//! A command is declared in `cli/verbs.rs` and `cli/mod.rs`, has a file beside `commands/mod.rs`, and is called from
//! `dispatch.rs`.

// The macros panic if the write fails, so the commands use `streams`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod background;
mod banner;
pub mod certificates;
pub mod cli;
pub mod commands;
pub mod dispatch;
mod events;
pub mod reload;
pub mod run;
pub mod status;
mod streams;
mod systemd;
