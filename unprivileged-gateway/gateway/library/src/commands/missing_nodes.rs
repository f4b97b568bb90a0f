//! Names the nodes whose data a result lacks.

use crate::commands::text::printable;
use api::NodeAnswer;
use std::collections::BTreeMap;
use std::io::{self, Write};

const NAMES_CHARS: usize = 400;
const REASON_CHARS: usize = 512;

/// Prints one line for each reason, after an empty line.
pub(crate) fn print_missing(nodes: &[NodeAnswer], out: &mut dyn Write) -> io::Result<()> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        if let Some(why) = &node.error {
            by_reason.entry(why).or_default().push(&node.name);
        }
    }
    for (index, (why, names)) in by_reason.into_iter().enumerate() {
        let names = printable(&names.join(", "), NAMES_CHARS);
        let why = printable(why, REASON_CHARS);
        writeln!(out, "{}no response from {names}: {why}", if index == 0 { "\n" } else { "" })?;
    }
    Ok(())
}
