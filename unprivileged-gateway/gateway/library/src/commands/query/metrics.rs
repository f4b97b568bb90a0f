//! `gateway metrics`: lists the metrics in the local views of all nodes, or prints the series of one.

use super::figures::curve;
use super::{Failure, TIMEOUT, parameter};
use crate::cli::query::MetricsQuery;
use crate::commands::client::{Client, encode};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{print, printable, table};
use api::{RangeResponse, RangeSeries, SeriesName, SeriesResponse};
use std::io::{self, Write};

const CURVE_POINTS: usize = 30;

pub(super) fn show(client: &Client, query: &MetricsQuery, out: &mut dyn Write) -> Result<(), Failure> {
    let scope = query.nodes.scope();
    let format = query.output.format;
    let Some(selector) = &query.selector else {
        let path = format!("series?q={}&service={}&scope={scope}", parameter(&query.grep), parameter(&query.service));
        return Ok(print(&client.get(&path, TIMEOUT)?, format, print_names, out)?);
    };
    let selector = &stored_name(client, selector, scope).unwrap_or_else(|| selector.clone());
    let [rate, sum] = [query.rate, query.sum].map(u8::from);
    let by = encode(&query.sum_by.join(","));
    let form = format!("rate={rate}&sum={sum}&by={by}&max_points={CURVE_POINTS}");
    let path = format!("query_range?query={}&{form}&{}&scope={scope}", encode(selector), query.range.parameters(None));
    Ok(print(&client.get(&path, TIMEOUT)?, format, print_series, out)?)
}

/// Returns a selector in which a name of OpenTelemetry, such as `bookings.made`, is replaced by the one that it has in
/// Prometheus. That may end in a unit and a type, so the shortest one that begins with it is chosen.
fn stored_name(client: &Client, selector: &str, scope: &str) -> Option<String> {
    let (name, labels) = selector.split_at(selector.find('{').unwrap_or(selector.len()));
    let name = Some(name.trim()).filter(|name| name.contains(['.', '-', '/']))?.replace(['.', '-', '/'], "_");
    let known: SeriesResponse = client.get(&format!("series?q={}&scope={scope}", encode(&name)), TIMEOUT).ok()?;

    let is_same =
        |known: &&String| known.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'));
    let shortest = known.names.iter().map(|row| &row.name).filter(is_same).min_by_key(|known| known.len());
    Some(format!("{}{labels}", shortest.unwrap_or(&name)))
}

fn print_names(response: &SeriesResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |row: &SeriesName| {
        vec![printable(&row.name, 200), printable(&row.kind, 20), row.series.to_string(), printable(&row.help, 80)]
    };
    let headers = [("METRIC", Left), ("TYPE", Left), ("SERIES", Right), ("HELP", Left)];
    table(&headers, &response.names.iter().map(row).collect::<Vec<_>>(), out)?;
    if response.names.is_empty() {
        writeln!(out, "\nno metrics were found; send some with OTLP, or see what is scraped with `gateway targets`")?;
    } else if response.total > response.names.len() as u64 {
        writeln!(out, "\n{} of {} metrics are listed; select fewer with --grep", response.names.len(), response.total)?;
    }
    print_missing(&response.nodes, out)
}

fn print_series(response: &RangeResponse, out: &mut dyn Write) -> io::Result<()> {
    let row = |series: &RangeSeries| {
        let values: Vec<Option<f64>> = series.points.iter().map(|(_, value)| *value).collect();
        let latest = values.iter().flatten().next_back().map_or("-".into(), |value| number(*value));
        let labels: Vec<String> = series.labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        vec![latest, curve(&values), printable(&format!("{{{}}}", labels.join(", ")), 400)]
    };
    let headers = [(if response.rate { "LATEST/S" } else { "LATEST" }, Right), ("CURVE", Left), ("SERIES", Left)];
    table(&headers, &response.series.iter().map(row).collect::<Vec<_>>(), out)?;
    if response.series.is_empty() {
        writeln!(out, "\nno series match; `gateway metrics` lists the names")?;
    }
    if response.cut > 0 {
        writeln!(out, "\n{} more series are omitted; select fewer by their labels, or use --sum-by", response.cut)?;
    }
    print_missing(&response.nodes, out)
}

fn number(value: f64) -> String {
    match value.abs() {
        size if size.fract() == 0.0 || size >= 1e3 => format!("{value:.0}"),
        size if size < 0.01 => format!("{value:.2e}"),
        _ => format!("{value:.3}"),
    }
}
