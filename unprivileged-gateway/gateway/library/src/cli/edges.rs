//! The flags of `gateway edges` and `gateway join`.

use super::{CONFIGURATION, ConfigArgs, Format};
use clap::{Args, Subcommand};
use std::time::Duration;

#[derive(Args)]
pub(super) struct EdgesArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
    /// Output format of the list.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FORMAT", hide_env_values = true, default_value = "text")]
    pub(super) format: Format,
    #[command(subcommand)]
    pub(super) verb: Option<EdgesCommand>,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum EdgesCommand {
    /// Print a token with which one edge can join under this name.
    Invite {
        /// The name of the edge, such as shop-17.
        name: String,
        /// How long the token can be used.
        #[arg(
            long,
            value_name = "DURATION",
            env = "BULKHEAD_VALID_FOR",
            hide_env_values = true,
            default_value = "1d",
            value_parser = duration
        )]
        valid_for: Duration,
    },
    /// Take an edge off the list. It returns if it connects again.
    Remove {
        /// The name in the first column of the list.
        name: String,
    },
    /// Disconnect an edge, and refuse its certificates and tokens for good, on all members.
    Revoke {
        /// The name in the first column of the list.
        name: String,
        /// Accept a name that no edge has used yet, such as that of a lost token.
        #[arg(long, env = "BULKHEAD_FORCE", hide_env_values = true)]
        force: bool,
    },
}

#[derive(Args)]
pub(super) struct JoinArgs {
    #[command(flatten, next_help_heading = CONFIGURATION)]
    pub(super) config: ConfigArgs,
    /// The token of `gateway edges invite`, or `-` to read it from standard input.
    pub(super) token: String,
    /// Further arguments are collected, because the usual error would print a token among them.
    #[arg(hide = true)]
    pub(super) surplus: Vec<String>,
    /// Join although this gateway has joined under another name. Revoke that name on the core first.
    #[arg(long, env = "BULKHEAD_RENAME", hide_env_values = true)]
    pub(super) rename: bool,
    /// The entry of `send.edge` that leads to the core, if there are several.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_DESTINATION", hide_env_values = true)]
    pub(super) destination: Option<String>,
}

/// What `gateway join` was asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// It is `-` for standard input.
    pub token: config::Secret,
    /// Whether there were further arguments.
    pub has_surplus: bool,
    pub destination: Option<String>,
    pub may_rename: bool,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    model::quantity::parse_duration(text).map_err(|_| "expected a duration with a unit, such as 30m or 7d")
}
