//! The gateway: receives, keeps on disk, forwards and shows telemetry, without any privilege.
//!
//! Data moves one way: `receiver` -> `store` (the write-ahead logs) -> `destination` loops and the local `view`. `admin` shows
//! it, `config` decides it, `telemetry` counts it. The map is ARCHITECTURE.md.

pub mod admin;
pub mod budget;
pub mod certificates;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod convert_verb;
pub mod demo;
pub mod destination;
pub mod discovery;
pub mod edge;
pub mod enrich;
pub mod host;
pub mod journal;
pub mod kubernetes;
pub mod leave;
pub mod logging;
pub mod oauth2;
pub mod own;
pub mod probe;
pub mod process;
pub mod profiles;
pub mod receiver;
pub mod relabel_verb;
pub mod reload;
pub mod replay;
pub mod run;
pub mod scrape;
pub mod seam;
pub mod status;
pub mod store;
pub mod support;
pub mod systemd;
pub mod telemetry;
pub mod test_verb;
mod text_file;
pub mod tls;
pub mod top;
pub mod view;
pub mod wal_verbs;
