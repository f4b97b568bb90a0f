//! `gateway services` and `gateway top --by`.

use super::{Failure, TIMEOUT, duration, time};
use crate::cli::Format;
use crate::commands::client::Client;
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{each, printable, size, table};
use serde_json::Value;
use std::io::Write;

fn decimal(value: &Value) -> String {
    value.as_f64().map_or("-".into(), |number| format!("{number:.2}"))
}

pub(super) fn services(client: &Client, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let response = client.api("services", TIMEOUT)?;
    if format == Format::Json {
        return Ok(writeln!(out, "{response:#}")?);
    }
    let row = |row: &Value| {
        let [requests, errors, lines, cores] =
            ["requests_per_s", "errors_per_s", "error_lines_per_s", "cores"].map(|key| decimal(&row[key]));
        let p95 = row["p95_ms"].as_f64().map_or("-".into(), |ms| duration(ms * 1e6));
        let change =
            if row["change"] == "none" { String::new() } else { printable(&row["change"], 16).replace('_', " ") };
        vec![
            printable(&row["name"], 64),
            requests,
            errors,
            p95,
            lines,
            cores,
            change,
            row["errors_since_ms"].as_u64().map(time).unwrap_or_default(),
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
    table(&headers, &each(&response["services"]).map(row).collect::<Vec<_>>(), out)?;
    if response["is_cut"] == true {
        writeln!(out, "\nsome services are omitted; `gateway top --by service` lists more")?;
    }
    Ok(())
}

pub(super) fn usage(client: &Client, by: &str, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let response = client.api(&format!("usage?by={by}"), TIMEOUT)?;
    if format == Format::Json {
        return Ok(writeln!(out, "{response:#}")?);
    }
    let row = |row: &Value| {
        let name = if row["name"] == "" { "(none)".into() } else { printable(&row["name"], 64) };
        let rate = size(&(row["bytes_per_s"].as_f64().unwrap_or(0.0) as u64).into());
        vec![
            name,
            printable(&row["signal"], 16),
            rate,
            decimal(&row["records_per_s"]),
            size(&row["bytes"]),
            row["records"].to_string(),
            decimal(&row["cost_per_month"]),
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
    Ok(table(&headers, &each(&response["rows"]).map(row).collect::<Vec<_>>(), out)?)
}
