//! Writes the headline of an incident, and each of its lines with its figures.

use super::measure::Subject;
use api::{IncidentLine, LineKind, NodeKind, NodeName, Symptom};

/// A headline names at most this many services.
const NAMED_MAX: usize = 3;

fn described(node: &NodeName) -> String {
    match node.kind {
        NodeKind::Database => format!("the database {}", node.name),
        NodeKind::Queue => format!("the queue {}", node.name),
        NodeKind::Service | NodeKind::External => node.name.clone(),
    }
}

fn duration(ms: f64) -> String {
    match ms {
        ms @ ..10.0 => format!("{ms:.1} ms"),
        ms @ ..1_000.0 => format!("{ms:.0} ms"),
        ms @ ..10_000.0 => format!("{:.1} s", ms / 1e3),
        ms => format!("{:.0} s", ms / 1e3),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
}

/// Returns a text such as `front and orders fail`.
pub(super) fn has_symptom(symptom: Symptom, names: &[&str]) -> String {
    let subject = match names {
        [only] => (*only).to_owned(),
        [first @ .., last] if names.len() <= NAMED_MAX => format!("{} and {last}", first.join(", ")),
        _ => format!("{} and {} other services", names[..names.len().min(2)].join(", "), names.len().saturating_sub(2)),
    };
    let verb = match (symptom, names.len()) {
        (Symptom::Errors, 1) => "fails",
        (Symptom::Errors, _) => "fail",
        (Symptom::Delay, 1) => "is slower",
        (Symptom::Delay, _) => "are slower",
    };
    format!("{subject} {verb}")
}

pub(super) fn of_calls(symptom: Symptom, caller: &str, callee: &NodeName) -> String {
    let verb = if symptom == Symptom::Errors { "fail" } else { "are slower" };
    format!("calls from {caller} to {} {verb}", described(callee))
}

pub(super) fn behind(consumer: &str, wait_ms: f64, queue: &NodeName) -> String {
    format!("{consumer} is {} behind {}", duration(wait_ms), described(queue))
}

fn number(value: f64) -> String {
    format!("{value:.1}").trim_end_matches(".0").to_owned()
}

/// `subject` and `message` add the statement, the status and the exception, where there are any.
pub(super) fn of_line(line: &IncidentLine, subject: Subject<'_>, message: &str) -> String {
    let IncidentLine { service, route, .. } = line;
    let request = if route.is_empty() { service.clone() } else { format!("{route} of {service}") };
    let callee = line.callee.as_ref().map(described).unwrap_or_default();
    let statement = if subject.statement.is_empty() { String::new() } else { format!(" with `{}`", subject.statement) };
    let exception = match (subject.exception, message) {
        (name, "") | (name @ "", _) => name.to_owned(),
        (name, message) => format!("{name}: {message}"),
    };
    let unit = match line.kind {
        LineKind::Failure | LineKind::FailedCalls => percent,
        LineKind::CallCount | LineKind::Concurrency | LineKind::Rate | LineKind::Deploy => number,
        LineKind::OwnTime | LineKind::CallTime | LineKind::TimeBetween | LineKind::Wait => duration,
    };
    let value = unit(line.value);
    let normal = line.normal.map(|normal| format!(", normally {}", unit(normal))).unwrap_or_default();

    match line.kind {
        // The traces were chosen because they are bad, so the share of the failures in them says nothing.
        LineKind::Failure if exception.is_empty() => format!("{request} fails"),
        LineKind::Failure => format!("{request}: {exception}"),
        LineKind::FailedCalls => {
            let outcome = subject.status.map_or("fail".to_owned(), |status| format!("get the status {status}"));
            let exception = if exception.is_empty() { exception } else { format!(" ({exception})") };
            format!("{value} of the calls from {request} to {callee}{statement} {outcome}{normal}{exception}")
        }
        LineKind::OwnTime => format!("{request} spends {value} outside its calls{normal}"),
        LineKind::CallTime => format!("a call from {request} to {callee}{statement} takes {value}{normal}"),
        LineKind::TimeBetween => format!("a call from {request} to {callee} spends {value} between the two{normal}"),
        LineKind::CallCount => format!("the number of calls from {request} to {callee}{statement} is {value}{normal}"),
        LineKind::Concurrency => format!("the number of parallel calls from {request} is {value}{normal}"),
        LineKind::Wait => format!("a message for {service} waits {value} in {callee}{normal}"),
        LineKind::Rate if value == "1" => format!("{request} gets 1 request a second{normal}"),
        LineKind::Rate => format!("{request} gets {value} requests a second{normal}"),
        LineKind::Deploy => {
            format!("{service} {} was deployed near the start", line.version.as_deref().unwrap_or_default())
        }
    }
}
