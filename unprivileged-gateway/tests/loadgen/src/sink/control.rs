//! The control port, which sets faults and limits, and reports the received data.
//!
//! It serves `POST /fault`, `POST /settings`, `POST /reset`, `GET /report[?runs=1]`, `GET /profiles`, `GET /series`,
//! `GET /missing?lane=&sender=&upto=`, `GET /recent[?limit=]` and `GET /healthy`. It has no authentication, so it
//! listens on loopback only.

use super::SinkContext;
use super::fault::Fault;
use super::listeners::{SinkResponse, plain, typed};
use super::record::RecordKind;
use super::settings::Settings;
use crate::sequence_set;
use crate::server::query_parameter;
use http::{Method, StatusCode, Uri};
use serde::Serialize;
use serde_json::json;

/// The maximum number of runs of missing numbers in a response.
const RUNS_LISTED: usize = 1_000;

pub(super) fn handle_request(method: &Method, uri: &Uri, body: &[u8], shared: &SinkContext) -> SinkResponse {
    let query = |name: &str| query_parameter(uri, name);
    match (method.as_str(), uri.path()) {
        ("POST", "/fault") => match serde_json::from_slice::<Fault>(if body.is_empty() { b"{}" } else { body }) {
            Ok(fault) => {
                shared.faults.set(fault);
                json_response(&shared.faults.current())
            }
            Err(e) => plain(StatusCode::BAD_REQUEST, &format!("invalid fault: {e}\n")),
        },
        ("POST", "/settings") => match serde_json::from_slice::<Settings>(if body.is_empty() { b"{}" } else { body }) {
            Ok(settings) => {
                shared.set(settings);
                json_response(&shared.settings())
            }
            Err(e) => plain(StatusCode::BAD_REQUEST, &format!("invalid settings: {e}\n")),
        },
        ("GET", "/settings") => json_response(&shared.settings()),
        ("GET", "/fault") => json_response(&shared.faults.current()),
        ("POST", "/reset") => {
            shared.record.lock().reset();
            plain(StatusCode::OK, "reset\n")
        }
        ("GET", "/report") => json_response(&shared.record.lock().report(query("runs").as_deref() == Some("1"))),
        ("GET", "/profiles") => json_response(&shared.record.lock().profiles),
        ("GET", "/series") => json_response(&shared.series.lock().counts),
        ("GET", "/missing") => missing(&query, shared),
        ("GET", "/recent") => {
            let limit = query("limit").and_then(|l| l.parse().ok()).unwrap_or(usize::MAX);
            let record = shared.record.lock();
            let kept: Vec<_> = record.kept().collect();
            json_response(&kept[kept.len().saturating_sub(limit)..])
        }
        ("GET", "/healthy") => plain(StatusCode::OK, "ok\n"),
        _ => plain(
            StatusCode::NOT_FOUND,
            "paths: /fault /settings /reset /report /profiles /series /missing /recent /healthy\n",
        ),
    }
}

fn missing(query: &dyn Fn(&str) -> Option<String>, shared: &SinkContext) -> SinkResponse {
    let lane = query("lane").map_or(Some(RecordKind::Loki), |l| RecordKind::from_name(&l));
    let number = |name: &str| query(name).and_then(|v| v.parse::<u64>().ok());
    let (Some(lane), Some(sender), Some(upto)) = (lane, number("sender"), number("upto")) else {
        return plain(
            StatusCode::BAD_REQUEST,
            "required parameters: lane=loki|otlp_logs|otlp_traces, sender=NUMBER, upto=NUMBER\n",
        );
    };
    let record = shared.record.lock();
    let presence = u32::try_from(sender).ok().and_then(|s| record.presence(lane, s));
    let runs = presence.map_or(vec![(0, upto)], |p| p.missing(upto));
    json_response(&json!({ "missing": sequence_set::count(&runs), "runs": &runs[..runs.len().min(RUNS_LISTED)] }))
}

fn json_response<T: Serialize + ?Sized>(value: &T) -> SinkResponse {
    match serde_json::to_vec(value) {
        Ok(body) => typed(StatusCode::OK, "application/json", body),
        Err(e) => plain(StatusCode::INTERNAL_SERVER_ERROR, &format!("{e}\n")),
    }
}
