//! `gateway profile`: prints or saves a profile from the stored samples.

use super::{Failure, TIMEOUT, duration, parameter, parameters};
use crate::cli::query::{ProfileFormat, ProfileQuery};
use crate::commands::client::Client;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, printable, table};
use api::ProfileResponse;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};

const ROWS: usize = 30;

pub(super) fn show(client: &Client, query: &ProfileQuery, out: &mut dyn Write) -> Result<(), Failure> {
    let format =
        query.format.unwrap_or(if query.output.is_some() { ProfileFormat::Pprof } else { ProfileFormat::Text });
    let encoding = match format {
        ProfileFormat::Text | ProfileFormat::Json => "json",
        ProfileFormat::Folded => "folded",
        ProfileFormat::Pprof if query.output.is_none() && io::stdout().is_terminal() => {
            return Err(Failure::Other("pprof is a binary format; specify an output file with -o".into()));
        }
        ProfileFormat::Pprof => "pprof",
    };
    let (kind, lines) = (if query.off_cpu { "off_cpu" } else { "cpu" }, u8::from(query.lines));
    let path = format!(
        "/api/v1/stored/profile?{}&pid={}&kind={kind}&lines={lines}&format={encoding}",
        parameters(&query.selection, &None),
        parameter(&query.pid)
    );
    let mut bytes = client.fetch(http::Method::GET, &path, String::new(), TIMEOUT)?;
    if format == ProfileFormat::Text {
        bytes = functions(&client.parse(&bytes)?, query.off_cpu)?.into();
    }
    match &query.output {
        Some(file) => {
            std::fs::write(file, bytes).map_err(|e| Failure::Other(format!("cannot write {}: {e}", file.display())))
        }
        None => Ok(out.write_all(&bytes)?),
    }
}

fn functions(tree: &ProfileResponse, off_cpu: bool) -> Result<Vec<u8>, Failure> {
    if tree.samples == 0 {
        return Err(Failure::Other(view::ExportError::Empty.to_string()));
    }
    let mut sums: BTreeMap<(u64, u64), [u64; 2]> = BTreeMap::new();
    for &[parent, name, file, _, own, total] in tree.nodes.iter().skip(1) {
        let callers = std::iter::successors(Some(parent), |at| {
            tree.nodes.get(*at as usize).map(|node| node[0]).filter(|parent| parent < at)
        });
        let is_recursive = callers.filter_map(|at| tree.nodes.get(at as usize)).any(|node| node[1..3] == [name, file]);
        let sum = sums.entry((name, file)).or_default();
        *sum = [sum[0] + own, sum[1] + if is_recursive { 0 } else { total }];
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    // Every off-CPU stack ends in the scheduler, so sort those by total time.
    sums.sort_by_key(|(_, [own, total])| std::cmp::Reverse((if off_cpu { 0 } else { *own }, *total)));
    let (share, time) = (
        |count| format!("{:.1} %", 100.0 * count as f64 / tree.samples as f64),
        |count| duration(count as f64 * tree.period_ns as f64),
    );
    let text = |texts: &[String], at: u64| printable(texts.get(at as usize).map_or("-", String::as_str), 80);
    let row = |&((name, file), [own, total]): &((u64, u64), [u64; 2])| {
        vec![share(own), share(total), time(total), text(&tree.names, name), text(&tree.files, file)]
    };
    let kind = if off_cpu { "off CPU" } else { "of CPU time" };
    let mut out =
        format!("{} {kind} in {}\n\n", time(tree.samples), counted(sums.len() as u64, "function")).into_bytes();
    table(
        &[("SELF", Right), ("TOTAL", Right), ("TIME", Right), ("FUNCTION", Left), ("FILE", Left)],
        &sums.iter().take(ROWS).map(row).collect::<Vec<_>>(),
        &mut out,
    )?;
    Ok(out)
}
