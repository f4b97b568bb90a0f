//! `/api/v1/usage?by=service`: the volume of each sender, and its cost. [`causes`] opens the usage of each
//! destination, and [`offer`] writes the rule for one cause.

pub(super) mod causes;
pub(super) mod offer;
mod snippet;

use crate::App;
use crate::api_error::{ApiError, json};
use crate::nodes::{Gathering, from_json};
use crate::parameters::Query;
use api::parameters::{Parameters, Scope, UsageParameters};
use api::{SenderUsage, UsageResponse};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use model::signal::Signal;
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::usage::DIMENSIONS;

const MONTH_S: f64 = 30.0 * 86_400.0;
/// The maximum number of rows of several nodes. Further senders are added to `other`, as on one node.
const ROWS_MAX: usize = 16_384;
/// The probe's profiles of a program without a service name have this prefix.
const PROGRAM_PREFIX: &str = "ebpf/";

pub(super) async fn usage(
    State(app): State<Arc<App>>,
    Query(query): Query<UsageParameters>,
) -> Result<Response, ApiError> {
    let dimension = match query.by.as_str() {
        "" => 0,
        by => DIMENSIONS
            .iter()
            .position(|name| *name == by)
            .ok_or_else(|| ApiError::bad("by must be service, namespace or app"))?,
    };
    let price = app.parts.wal.store()?.1.usage.as_ref().and_then(|usage| usage.prices.price_per_gb);
    let mut since_ms = app.parts.telemetry.started_ms();
    let mut rows = app.parts.telemetry.usage().rows(dimension, since_ms, telemetry::unix_ms());
    let mut nodes = Vec::new();
    let scope = query.scope.unwrap_or(Scope::Node);
    let asked = UsageParameters { grouped: false, ..query }.encode();
    // A core does not count the frames of its edges, so every node is asked.
    if let Some(mut others) = Gathering::begin(&app, scope, None, "/api/v1/usage", &asked).await {
        let mut sums = BTreeMap::new();
        add_rows(&mut sums, rows);
        while let Some((other, _)) = others.next(from_json::<UsageResponse>).await {
            since_ms = since_ms.min(other.since_ms);
            add_rows(&mut sums, other.rows);
        }
        rows = sums.into_values().collect();
        nodes = others.nodes();
        rows.sort_by(|a, b| b.bytes_per_s.total_cmp(&a.bytes_per_s).then(b.bytes.cmp(&a.bytes)));
    }
    for row in &mut rows {
        row.cost_per_month = price.map(|price| price * row.bytes_per_s * MONTH_S / 1e9);
    }
    if query.grouped {
        rows = grouped(rows);
    }
    Ok(json(StatusCode::OK, &UsageResponse { since_ms, rows, nodes }))
}

fn add_rows(sums: &mut BTreeMap<(Signal, String), SenderUsage>, rows: Vec<SenderUsage>) {
    for mut row in rows {
        let Some(signal) = Signal::ALL.into_iter().find(|signal| signal.name() == row.signal) else { continue };
        if sums.len() >= ROWS_MAX && !sums.contains_key(&(signal, row.name.clone())) {
            row.name = "other".to_owned();
        }
        let key = (signal, row.name.clone());
        let sum = sums.remove(&key).into_iter().fold(row, add);
        sums.insert(key, sum);
    }
}

fn add(sum: SenderUsage, part: SenderUsage) -> SenderUsage {
    SenderUsage {
        first_ms: sum.first_ms.min(part.first_ms),
        bytes: sum.bytes.saturating_add(part.bytes),
        records: sum.records.saturating_add(part.records),
        bytes_per_s: sum.bytes_per_s + part.bytes_per_s,
        records_per_s: sum.records_per_s + part.records_per_s,
        cost_per_month: sum.cost_per_month.zip(part.cost_per_month).map(|(sum, part)| sum + part),
        ..sum
    }
}

/// Replaces the programs that the probe profiles with one row, since a machine runs hundreds of them.
fn grouped(rows: Vec<SenderUsage>) -> Vec<SenderUsage> {
    let (parts, mut rows): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|row| row.signal == Signal::Profiles.name() && row.name.starts_with(PROGRAM_PREFIX));
    if let Some(sum) = parts.iter().cloned().reduce(add) {
        let at = rows.partition_point(|row| row.bytes_per_s >= sum.bytes_per_s);
        rows.insert(at, SenderUsage { name: format!("{PROGRAM_PREFIX}*"), parts, ..sum });
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_of_the_probe_are_one_row_in_the_order_of_its_rate() {
        let row = |(name, signal, bytes): (&str, &str, u64)| {
            let name = name.into();
            let signal = signal.into();
            SenderUsage { name, signal, bytes, bytes_per_s: bytes as f64, ..SenderUsage::default() }
        };
        let rows = [("web", "logs", 9), ("db", "profiles", 5), ("ebpf/sh", "profiles", 4), ("ebpf/ls", "profiles", 3)];
        let rows = grouped(rows.map(row).into());
        let rows: Vec<_> = rows.iter().map(|row| (&*row.name, row.bytes, row.parts.len())).collect();
        assert_eq!(rows, [("web", 9, 0), ("ebpf/*", 7, 2), ("db", 5, 0)]);
    }
}
