//! Prints the backlogs of all nodes together, and names the other nodes that have a problem.

use super::label;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{age, counted, printable, size, table};
use api::{AllNodes, DestinationStatus};
use std::io::{self, Write};

const NAME_CHARS: usize = 80;
const PROBLEM_CHARS: usize = 512;

pub(super) fn write(nodes: &AllNodes, out: &mut Vec<u8>) -> io::Result<()> {
    let row = |to: &DestinationStatus| {
        let waiting = to.totals.waiting;
        let numbers = [to.totals.sent, waiting.records].map(|number| number.to_string());
        [&[label(to), printable(&to.state, 16)][..], &numbers, &[size(waiting.bytes), age(waiting.oldest_age_s)]]
            .concat()
    };
    let title = format!("ALL {} NODES", nodes.count);
    let headers =
        [(&*title, Left), ("STATE", Left), ("SENT", Right), ("WAITING", Right), ("SIZE", Right), ("OLDEST", Right)];

    writeln!(out)?;
    table(&headers, &nodes.destinations.iter().map(row).collect::<Vec<_>>(), out)
}

pub(super) fn problems(nodes: &AllNodes) -> Vec<String> {
    let line = |it: &api::NodeProblem| {
        format!("Node {}: {}", printable(&it.name, NAME_CHARS), printable(&it.text, PROBLEM_CHARS))
    };
    let more = Some(nodes.with_problems.saturating_sub(nodes.problems.len() as u64)).filter(|more| *more > 0);
    let more = more.map(|more| format!("There are problems on {}.", counted(more, "more node")));
    nodes.problems.iter().map(line).chain(more).collect()
}
