//! The gateway program: command line, start, reload and shutdown.
//!
//! [`cli`] parses the arguments, [`run`] starts the daemon, [`reload`] supervises its components, [`commands`] holds all other
//! commands. The components themselves are crates; see ARCHITECTURE.md.

mod banner;
pub mod certificates;
pub mod cli;
pub mod commands;
pub mod reload;
pub mod run;
pub mod status;
pub mod systemd;
