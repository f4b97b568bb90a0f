//! `gateway services` and `gateway top --by`.

use super::{Failure, TIMEOUT, duration, time};
use crate::cli::Format;
use crate::commands::client::{Client, WithJson};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{printable, size, table};
use api::{SenderUsage, ServiceChange, ServiceSummary, ServicesResponse, UsageResponse};
use std::io::Write;

fn decimal(value: impl Into<Option<f64>>) -> String {
    value.into().map_or("-".into(), |number| format!("{number:.2}"))
}

pub(super) fn services(client: &Client, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let WithJson::<ServicesResponse> { body: response, json } = client.get("services", TIMEOUT)?;
    if format == Format::Json {
        return Ok(writeln!(out, "{json:#}")?);
    }
    let row = |row: &ServiceSummary| {
        let change = match row.change {
            ServiceChange::MoreErrors => "more errors",
            ServiceChange::Slower => "slower",
            ServiceChange::Silent => "silent",
            ServiceChange::New => "new",
            ServiceChange::None => "",
        };
        vec![
            printable(&row.name, 64),
            decimal(row.requests_per_s),
            decimal(row.errors_per_s),
            row.p95_ms.map_or("-".into(), |ms| duration(ms * 1e6)),
            decimal(row.error_lines_per_s),
            decimal(row.cores),
            change.to_owned(),
            row.errors_since_ms.map(time).unwrap_or_default(),
        ]
    };
    let headers = [
        ("SERVICE", Left),
        ("REQUESTS/S", Right),
        ("FAILED/S", Right),
        ("P95", Right),
        ("ERROR LINES/S", Right),
        ("CORES", Right),
        ("CHANGE", Left),
        ("ERRORS SINCE", Left),
    ];
    table(&headers, &response.services.iter().map(row).collect::<Vec<_>>(), out)?;
    if response.is_cut {
        writeln!(out, "\nsome services are omitted; `gateway top --by service` lists more")?;
    }
    Ok(())
}

pub(super) fn usage(client: &Client, by: &str, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let WithJson::<UsageResponse> { body: response, json } = client.get(&format!("usage?by={by}"), TIMEOUT)?;
    if format == Format::Json {
        return Ok(writeln!(out, "{json:#}")?);
    }
    let row = |row: &SenderUsage| {
        vec![
            if row.name.is_empty() { "(none)".into() } else { printable(&row.name, 64) },
            printable(&row.signal, 16),
            size(row.bytes_per_s as u64),
            decimal(row.records_per_s),
            size(row.bytes),
            row.records.to_string(),
            decimal(row.cost_per_month),
        ]
    };
    let headers = [
        (&*by.to_uppercase(), Left),
        ("SIGNAL", Left),
        ("BYTES/S", Right),
        ("RECORDS/S", Right),
        ("BYTES", Right),
        ("RECORDS", Right),
        ("COST/MONTH", Right),
    ];
    Ok(table(&headers, &response.rows.iter().map(row).collect::<Vec<_>>(), out)?)
}
