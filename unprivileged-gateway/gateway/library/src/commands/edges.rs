//! `gateway edges`: lists the edges of a core, and invites, removes or revokes one.
//!
//! A token is made from the core's secret, not through the API. So only who can read that secret can let an edge in.

use crate::cli::{EdgesCommand, Exit, Format};
use crate::commands::client::{Client, ClientError, WithJson, encode};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{age, print, printable, size, table};
use api::{EdgeChange, FleetNode, FleetResponse, NodeState};
use config::Config;
use peers::join::Authority;
use std::io::{self, Write};
use std::time::Duration;

/// A change waits for the other members.
const TIMEOUT: Duration = Duration::from_secs(20);

/// `remove` and `revoke` exit with 69 if a member has not confirmed the change.
pub fn run(
    config: &Config,
    command: Option<&EdgesCommand>,
    format: Format,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let (route, done, name) = match command {
        Some(EdgesCommand::Invite { name, valid_for }) => return invite(config, name, *valid_for, out, err),
        Some(EdgesCommand::Remove { name }) => ("remove", "removed", name),
        Some(EdgesCommand::Revoke { name, .. }) => ("revoke", "revoked", name),
        None => {
            return match edges(config) {
                Ok(response) => print(&response, format, list, out).map(|()| Exit::Success),
                Err(error) => error.report(err),
            };
        }
    };

    let is_forced = matches!(command, Some(EdgesCommand::Revoke { force: true, .. }));
    let path = format!("edges/{route}?name={}&force={is_forced}", encode(name));
    match Client::new(config).and_then(|client| client.post::<EdgeChange>(&path, TIMEOUT)) {
        Ok(EdgeChange { unconfirmed_by }) if unconfirmed_by.is_empty() => {
            writeln!(out, "{done} {name}").map(|()| Exit::Success)
        }
        Ok(EdgeChange { unconfirmed_by }) => {
            writeln!(out, "{done} {name}")?;
            let members = printable(&unconfirmed_by.join(", "), 500);
            writeln!(err, "warning: not confirmed by {members}; until a member reaches the others, it acts as before")?;
            Ok(Exit::Unavailable)
        }
        Err(ClientError::Refused { status: 404, message, .. }) => {
            writeln!(err, "error: {message}").map(|()| Exit::Failed)
        }
        Err(error) => error.report(err),
    }
}

fn edges(config: &Config) -> Result<WithJson<FleetResponse>, ClientError> {
    let mut nodes = Client::new(config)?.get::<FleetResponse>("fleet", TIMEOUT)?.nodes;
    nodes.retain(|node| !node.edge.is_empty());
    Ok(WithJson::new(FleetResponse { total: nodes.len(), nodes }))
}

fn list(response: &FleetResponse, out: &mut dyn Write) -> io::Result<()> {
    if response.nodes.is_empty() {
        return writeln!(out, "no edge has reported yet; `gateway edges invite NAME` prints a token for a new one");
    }

    let headers = [
        ("EDGE", Left),
        ("NODE", Left),
        ("STATE", Left),
        ("LAST CONTACT", Right),
        ("LAG", Right),
        ("BACKLOG", Right),
        ("CLOCK", Right),
        ("VERSION", Left),
        ("LAST ERROR", Left),
    ];
    table(&headers, &response.nodes.iter().map(row).collect::<Vec<_>>(), out)
}

fn row(node: &FleetNode) -> Vec<String> {
    let of_ms = |ms: u64| age(ms as f64 / 1e3);
    let state = match node.state {
        NodeState::Ok => "ok",
        NodeState::Behind => "behind",
        NodeState::Silent => "silent",
        NodeState::Failing => "failing",
    };
    let clock = node
        .clock_offset_ms
        .map_or("-".to_owned(), |ms| format!("{}{}", if ms <= -1_000 { "-" } else { "+" }, of_ms(ms.unsigned_abs())));

    vec![
        printable(&node.edge, 253),
        printable(&node.report.name, 63),
        state.to_owned(),
        format!("{} ago", of_ms(node.report_age_ms)),
        of_ms(node.report.lag_ms),
        size(node.report.waiting_bytes),
        clock,
        printable(&node.report.version, 20),
        if node.state == NodeState::Ok { String::new() } else { printable(&node.report.last_error, 200) },
    ]
}

fn invite(
    config: &Config,
    name: &str,
    valid_for: Duration,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let mut fail = |exit, why: &dyn std::fmt::Display| writeln!(err, "error: {why}").map(|()| exit);
    let Some(join) = config.receive.edge.as_ref().and_then(|edge| edge.join.as_ref()) else {
        return fail(
            Exit::Config,
            &"the configuration has no `receive.edge.join`; add `join: {}`, or name the core's file with -c",
        );
    };
    let authority = match Authority::open(join, &config.storage.path) {
        Ok(authority) => authority,
        Err(error) => return fail(Exit::Config, &error),
    };
    let token = match authority.invite(name, telemetry::unix_ms(), valid_for) {
        Ok(token) => token,
        Err(error) => return fail(Exit::Usage, &error),
    };

    // The core checks this too, but only when the token is used.
    if edges(config).is_ok_and(|listed| listed.body.nodes.iter().any(|node| node.edge == name)) {
        return fail(
            Exit::Failed,
            &format!("an edge is called {name}; to replace it, run `gateway edges revoke {name}` first"),
        );
    }

    writeln!(out, "{}", token.expose())?;
    let valid_for = model::quantity::print_duration(valid_for);
    writeln!(err, "Within {valid_for}, run `gateway join TOKEN` with this token on {name}. It works once.")?;
    Ok(Exit::Success)
}
