//! The arguments of `gateway wal`.

use super::Format;
use clap::Subcommand;
use model::quantity::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

/// What to do with the log. Queries the running gateway; opens the folder read-only when no process holds it.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum WalCommand {
    /// Bytes, segments, and what waits for each destination.
    Stats {
        /// Text for users, or JSON for scripts.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// Read every record and report what is damaged.
    Verify {
        /// Text for users, or JSON for scripts.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// Write the held records out, one JSON object a line.
    Export {
        /// Only this signal.
        #[arg(long, value_name = "SIGNAL", env = "BULKHEAD_SIGNAL", hide_env_values = true, value_parser = ["logs", "traces", "metrics", "profiles"])]
        signal: Option<String>,
        /// File to write; default: standard output.
        #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
        output: Option<PathBuf>,
    },
    /// Give up what waits for a destination that is no longer configured.
    Forget {
        /// As `gateway wal stats` shows it, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
    },
    /// Put the records that a destination fails on into quarantine, so that the others get through; they can be sent again from there.
    SetAside {
        /// As `gateway top` shows it, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
    },
    /// Have the running gateway send held records to a destination again; `storage.retain` sets how long they are held.
    Replay {
        /// As `gateway wal stats` shows it, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
        /// What came in during the last so much time, such as 6h; default: everything that is held.
        #[arg(long, value_name = "AGO", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = ago)]
        since: Option<Duration>,
        /// Nothing that came in later than so much time ago.
        #[arg(long, value_name = "AGO", env = "BULKHEAD_UNTIL", hide_env_values = true, value_parser = ago)]
        until: Option<Duration>,
        /// Only this signal.
        #[arg(long, value_name = "SIGNAL", env = "BULKHEAD_SIGNAL", hide_env_values = true, value_parser = ["logs", "traces", "metrics", "profiles"])]
        signal: Option<String>,
    },
    /// Records that a backend will never take.
    #[command(subcommand)]
    Quarantine(QuarantineCommand),
}

/// What to do with quarantined records.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum QuarantineCommand {
    /// One line a record: when, destination, reason, size.
    List {
        /// Text for users, or JSON for scripts.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// One record with its labels, reason and payload.
    Show {
        /// Its number, as `list` shows it.
        #[arg(value_name = "ID")]
        id: u64,
    },
    /// Write them all out, one JSON object a line.
    Export {
        /// File to write; default: standard output.
        #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
        output: Option<PathBuf>,
    },
    /// Have the running gateway send them again; what is taken now is marked as delivered.
    Replay {
        /// Only what this destination had refused, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: Option<String>,
        /// Only the record with this number, as `list` shows it.
        #[arg(long, value_name = "ID", env = "BULKHEAD_ID", hide_env_values = true)]
        id: Option<u64>,
    },
    /// Delete them permanently; without --yes, only show what would be deleted.
    Purge {
        /// Only the records of this destination, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: Option<String>,
        /// Only the record with this number, as `list` shows it.
        #[arg(long, value_name = "ID", env = "BULKHEAD_ID", hide_env_values = true)]
        id: Option<u64>,
        /// Confirm the deletion.
        #[arg(long, env = "BULKHEAD_YES", hide_env_values = true)]
        yes: bool,
    },
}

fn ago(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|_| "write a time with its unit, such as 6h or 90m".to_owned())
}

fn kind_and_name(text: &str) -> Result<String, String> {
    match text.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => Ok(text.to_owned()),
        _ => Err("write KIND/NAME, such as loki/logs".to_owned()),
    }
}
