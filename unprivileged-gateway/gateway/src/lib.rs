//! The gateway: receives, keeps on disk, forwards and shows telemetry, without any privilege.
//!
//! Data moves one way: `receiver` -> `store` (the write-ahead logs) -> `destination` loops and the local `view`. `admin` shows
//! it, `config` decides it, `telemetry` counts it. The map is ARCHITECTURE.md.

pub mod certificates;
pub mod cli;
pub mod commands;
pub mod reload;
pub mod run;
pub mod status;
pub mod systemd;
