//! Prints what each stage of `process` has done since the gateway started.

use crate::commands::text::{Alignment, printable, table};
use api::{RuleStatus, StatusResponse};
use std::io::{self, Write};

pub(super) fn write(status: &StatusResponse, out: &mut Vec<u8>) -> io::Result<()> {
    if status.rules.is_empty() {
        return Ok(());
    }
    let row = |rule: &RuleStatus| {
        let counts = [rule.seen, rule.matched, rule.changed, rule.failed].map(|count| count.to_string());
        let note = match &rule.failure {
            Some(failure) => format!("has failed in {}", printable(failure, usize::MAX)),
            None if rule.seen > 0 && rule.matched == 0 => "has matched nothing".to_owned(),
            None => String::new(),
        };
        [&[printable(&rule.name, 64), printable(&rule.action, 16)][..], &counts, &[note]].concat()
    };
    let left = Alignment::Left;
    let right = Alignment::Right;
    let headers = [
        ("STAGE", left),
        ("ACTION", left),
        ("SEEN", right),
        ("MATCHED", right),
        ("CHANGED", right),
        ("FAILED", right),
        ("DETAILS", left),
    ];
    writeln!(out)?;
    table(&headers, &status.rules.iter().map(row).collect::<Vec<_>>(), out)
}
