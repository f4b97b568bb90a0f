//! Prints the backlogs of all nodes together.

use super::label;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{age, printable, size, table};
use api::{AllNodes, DestinationStatus};
use std::io::{self, Write};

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
