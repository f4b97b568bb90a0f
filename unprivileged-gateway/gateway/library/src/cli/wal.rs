//! The arguments of `gateway wal`.

use super::Format;
use clap::Subcommand;
use model::quantity::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

/// The subcommands of `gateway wal`. They query the running gateway, or open the storage directory if none is running.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum WalCommand {
    /// Show the size of each WAL and the backlog of each destination.
    Stats {
        /// Output format.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// Read every record and report any damage.
    Verify {
        /// Output format.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
    },
    /// Export the stored records as JSON, one object per line.
    Export {
        /// Export only this signal.
        #[arg(
            long,
            value_name = "SIGNAL",
            env = "BULKHEAD_SIGNAL",
            hide_env_values = true,
            value_parser = ["logs", "traces", "metrics", "profiles"]
        )]
        signal: Option<String>,
        /// Write to this file [default: standard output].
        #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
        output: Option<PathBuf>,
    },
    /// Delete the delivered records of a signal; without --yes, only show what would be deleted.
    ///
    /// They can then no longer be searched, released or replayed. Records that a destination still needs stay.
    Purge {
        /// Signal whose records are deleted.
        #[arg(value_name = "SIGNAL", value_parser = ["logs", "traces", "metrics", "profiles"])]
        signal: String,
        /// Also do it on the other members of the cluster, on the collector pods, and on their edges.
        #[arg(long, env = "BULKHEAD_ALL_NODES", hide_env_values = true)]
        all_nodes: bool,
        /// Confirm the deletion.
        #[arg(long, env = "BULKHEAD_YES", hide_env_values = true)]
        yes: bool,
    },
    /// Delete the backlog of a destination that is no longer configured.
    Forget {
        /// Destination as shown by `gateway wal stats`, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
        /// Also do it on the other members of the cluster, on the collector pods, and on their edges.
        #[arg(long, env = "BULKHEAD_ALL_NODES", hide_env_values = true)]
        all_nodes: bool,
    },
    /// Quarantine the records that a destination keeps failing on.
    ///
    /// This unblocks the other records. `gateway wal quarantine replay` sends the quarantined records again.
    SetAside {
        /// Destination as shown by `gateway top`, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
    },
    /// Send retained records to a destination again.
    ///
    /// The gateway must be running. `storage.retain` sets how long delivered records are retained.
    Replay {
        /// Destination as shown by `gateway wal stats`, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: String,
        /// Replay only records received within this duration, such as 6h [default: all retained records].
        #[arg(long, value_name = "DURATION", env = "BULKHEAD_SINCE", hide_env_values = true, value_parser = ago)]
        since: Option<Duration>,
        /// Replay only records received at least this long ago.
        #[arg(long, value_name = "DURATION", env = "BULKHEAD_UNTIL", hide_env_values = true, value_parser = ago)]
        until: Option<Duration>,
        /// Replay only this signal.
        #[arg(
            long,
            value_name = "SIGNAL",
            env = "BULKHEAD_SIGNAL",
            hide_env_values = true,
            value_parser = ["logs", "traces", "metrics", "profiles"]
        )]
        signal: Option<String>,
    },
    /// Inspect, replay or delete the records that backends rejected.
    #[command(subcommand)]
    Quarantine(QuarantineCommand),
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum QuarantineCommand {
    /// List the quarantined items with their time, destination, reason and size.
    List {
        /// Output format.
        #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
        format: Format,
        /// Also list those on the other members of the cluster, on the collector pods, and on their edges.
        #[arg(long, env = "BULKHEAD_ALL_NODES", hide_env_values = true)]
        all_nodes: bool,
    },
    /// Show one quarantined item with its labels, reason and payload.
    Show {
        /// Item ID, as shown by `list`.
        #[arg(value_name = "ID")]
        id: u64,
    },
    /// Export all quarantined items as JSON, one object per line.
    Export {
        /// Write to this file [default: standard output].
        #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
        output: Option<PathBuf>,
    },
    /// Send quarantined items to their destinations again.
    ///
    /// The gateway must be running. Items that the destination accepts are marked as delivered.
    Replay {
        /// Replay only the items of this destination, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: Option<String>,
        /// Replay only the item with this ID, as shown by `list`.
        #[arg(long, value_name = "ID", env = "BULKHEAD_ID", hide_env_values = true)]
        id: Option<u64>,
        /// Also do it on the other members of the cluster, on the collector pods, and on their edges.
        #[arg(long, env = "BULKHEAD_ALL_NODES", hide_env_values = true, conflicts_with = "id")]
        all_nodes: bool,
    },
    /// Delete quarantined items permanently; without --yes, only show what would be deleted.
    Purge {
        /// Delete only the items of this destination, such as loki/logs.
        #[arg(value_name = "KIND/NAME", value_parser = kind_and_name)]
        destination: Option<String>,
        /// Delete only the item with this ID, as shown by `list`.
        #[arg(long, value_name = "ID", env = "BULKHEAD_ID", hide_env_values = true)]
        id: Option<u64>,
        /// Also do it on the other members of the cluster, on the collector pods, and on their edges.
        #[arg(long, env = "BULKHEAD_ALL_NODES", hide_env_values = true, conflicts_with = "id")]
        all_nodes: bool,
        /// Confirm the deletion.
        #[arg(long, env = "BULKHEAD_YES", hide_env_values = true)]
        yes: bool,
    },
}

fn ago(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|_| "expected a duration, such as 6h or 90m".to_owned())
}

fn kind_and_name(text: &str) -> Result<String, String> {
    match text.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => Ok(text.to_owned()),
        _ => Err("expected KIND/NAME, such as loki/logs".to_owned()),
    }
}
