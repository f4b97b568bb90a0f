//! `--count-by` of `gateway logs` and `gateway traces`: counts the matching records of all nodes by any fields.

use super::figures::{milliseconds, share};
use super::pages::{Warnings, filters, understood};
use super::{Failure, TIMEOUT, WAIT};
use crate::cli::Format;
use crate::cli::query::Listing;
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, printable, table};
use api::{CountGroup, CountResponse};
use std::io::{self, Write};

/// `noun` is `line`, `span` or `request`. `selection` has the parameters that are not part of `listing`.
pub(super) fn show(
    client: &Client,
    noun: &str,
    selection: &str,
    listing: &Listing,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let by = encode(&listing.count_by.join(","));
    let path =
        format!("search/count?records={noun}s&by={by}&{selection}&{}&wait_ms={}", filters(listing), WAIT.as_millis());
    let WithJson::<CountResponse> { body, json } = client.get(&path, TIMEOUT)?;
    Warnings::print_for_count(&body.searched, err)?;
    if body.total.count > 0 && noun == "line" {
        super::pages::note_logql_mistake(client, listing, err)?;
    }
    if body.total.count == 0 {
        if let Some(note) = understood(client, &format!("{noun}s"), listing) {
            writeln!(err, "note: {note}")?;
        }
        if noun == "request" {
            writeln!(err, "note: only requests are counted; add --all-spans to count calls and other spans too")?;
        }
    }
    if listing.format == Format::Json {
        return Ok(writeln!(out, "{json}")?);
    }
    Ok(print(&body, noun, out)?)
}

fn print(response: &CountResponse, noun: &str, out: &mut dyn Write) -> io::Result<()> {
    let has_durations = noun != "line";
    let row = |group: &CountGroup| {
        let value = |value: &String| if value.is_empty() { "(none)".into() } else { printable(value, 100) };
        let mut cells: Vec<String> = group.values.iter().map(value).collect();
        cells.extend([group.count.to_string(), share(group.count as f64, response.total.count as f64)]);
        if has_durations {
            cells.push(share(group.failed as f64, group.count as f64));
            cells.extend([group.p50_ms, group.p95_ms, group.p99_ms].map(milliseconds));
        }
        cells
    };
    let names: Vec<String> = response.by.iter().map(|name| printable(name, 100).to_uppercase()).collect();
    let count = format!("{noun}s").to_uppercase();
    let figures =
        [&*count, "SHARE"].into_iter().chain(["FAILED", "P50", "P95", "P99"].into_iter().filter(|_| has_durations));
    let headers: Vec<_> = names.iter().map(|name| (&**name, Left)).chain(figures.map(|name| (name, Right))).collect();
    table(&headers, &response.groups.iter().map(row).collect::<Vec<_>>(), out)?;
    write!(out, "\n{} in all", counted(response.total.count, noun))?;
    if response.other > 0 {
        write!(out, "; {} with other values", response.other)?;
    }
    writeln!(out, "{}", if response.is_cut { "; there are too many values, so the rows may be too low" } else { "" })
}
