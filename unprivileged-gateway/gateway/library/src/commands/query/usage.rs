//! `gateway usage`: what each destination gets, by sender and by cause, and the rules that would send less.

use super::effect::{print_effect, signed};
use super::{Failure, TIMEOUT, parameter, short_time};
use crate::cli::Format;
use crate::cli::usage::{RuleForm, UsageQuery};
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::Alignment::{self, Left, Right};
use crate::commands::text::{printable, size, table};
use api::{RuleOffer, RuleSaving, UsageCause, UsageCauses, UsageFigures, UsageFlow};
use std::collections::BTreeSet;
use std::io::{self, Write};

const NAME_CHARS_MAX: usize = 100;
const LABELS_SHOWN: usize = 3;

pub(super) fn show(
    client: &Client,
    query: &UsageQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    check_flags(query)?;
    let path = format!("usage/causes?{}&earlier_to_ms={}", query.range.parameters(None), parameter(&query.compare));
    let mut usage: UsageCauses = client.get(&path, TIMEOUT)?;
    let is_chosen = |wanted: &Option<String>, value: &str| wanted.as_ref().is_none_or(|wanted| wanted == value);
    let with_rules = usage.rules.iter().map(|rule| rule.destination.as_str());
    let known: BTreeSet<&str> = usage.flows.iter().map(|flow| flow.destination.as_str()).chain(with_rules).collect();
    if let Some(name) = query.destination.as_deref().filter(|name| !known.is_empty() && !known.contains(name)) {
        let [name, known] = [name, &Vec::from_iter(known).join(", ")].map(shown);
        return Err(Failure::Other(format!("no destination {name} has records of that time; these have: {known}")));
    }
    usage.flows.retain(|flow| is_chosen(&query.destination, &flow.destination));
    for flow in &mut usage.flows {
        let is_of_sender = |namespace: &str, service: &str| {
            is_chosen(&query.namespace, namespace) && is_chosen(&query.service, service)
        };
        flow.senders.retain(|sender| is_of_sender(&sender.namespace, &sender.service));
        for causes in [&mut flow.causes, &mut flow.attributes] {
            causes.retain(|cause| is_of_sender(&cause.namespace, &cause.service) && is_chosen(&query.id, &cause.id));
        }
    }
    usage.rules.retain(|rule| is_chosen(&query.destination, &rule.destination));
    // The savings of a rule are not known for each sender.
    if query.namespace.is_some() || query.service.is_some() {
        (usage.rules, usage.stages) = Default::default();
    }
    usage.flows.retain(|flow| if query.id.is_some() { first_cause(flow).is_some() } else { !flow.senders.is_empty() });
    let cause = usage.flows.first().and_then(|flow| Some((flow, first_cause(flow)?)));
    match (&query.id, cause, &query.action) {
        (Some(id), None, _) => {
            let id = printable(id, NAME_CHARS_MAX);
            Err(Failure::Other(format!("no row of that time has the ID {id}; `gateway usage` lists the current ones")))
        }
        (_, Some((flow, cause)), Some(action)) => {
            offer(client, query, &usage, &Choice { flow, cause, action }, out, err)
        }
        _ if query.format == Format::Json => {
            Ok(writeln!(out, "{:#}", serde_json::to_value(&usage).map_err(io::Error::from)?)?)
        }
        (Some(_), Some((flow, cause)), None) => Ok(print_cause(flow, cause, out)?),
        _ => Ok(print_usage(&usage, query.limit, out)?),
    }
}

fn first_cause(flow: &UsageFlow) -> Option<&UsageCause> {
    flow.causes.first().or(flow.attributes.first())
}

fn check_flags(query: &UsageQuery) -> Result<(), Failure> {
    let action = query.action.as_deref();
    let mistakes = [
        (query.percent.is_some() && action != Some("sample"), "--percent needs `--try sample`"),
        (query.without.is_some() && action != Some("sum"), "--without needs `--try sum`"),
        (query.print.is_some() && query.format == Format::Json, "`--format json` has all forms, so omit --print"),
    ];
    mistakes.into_iter().find(|(is_made, _)| *is_made).map_or(Ok(()), |(_, text)| Err(Failure::Other(text.to_owned())))
}

/// The cause that the user has chosen, and what is to be done with it.
struct Choice<'a> {
    flow: &'a UsageFlow,
    cause: &'a UsageCause,
    action: &'a str,
}

fn offer(
    client: &Client,
    query: &UsageQuery,
    usage: &UsageCauses,
    choice: &Choice<'_>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let &Choice { flow, cause, action } = choice;
    let largest = cause.labels.iter().map(|label| label.name.as_str()).find(|name| !["le", "quantile"].contains(name));
    if !cause.actions.iter().any(|offered| offered == action) && (cause.is_attribute || action == "delete") {
        let id = shown(&cause.id);
        return Err(Failure::Other(format!(
            "`{action}` does not apply to these records; `gateway usage {id}` lists what does"
        )));
    }

    let texts = [
        ("action", action),
        ("destination", &flow.destination),
        ("signal", &flow.signal),
        ("name", &cause.name),
        ("namespace", &cause.namespace),
        ("service", &cause.service),
        ("level", &cause.level),
        ("except", &cause.except.join("\n")),
        ("labels", query.without.as_deref().or(largest).unwrap_or_default()),
    ];
    let texts: Vec<String> = texts.iter().map(|(key, value)| format!("{key}={}", encode(value))).collect();
    let range = format!("from_ms={}&to_ms={}", usage.from_ms, usage.to_ms);
    let path = format!("usage/rule?{}&{range}&percent={}", texts.join("&"), parameter(&query.percent));
    let WithJson::<RuleOffer> { body: offer, json } = client.get(&path, TIMEOUT)?;
    if query.format == Format::Json {
        return Ok(writeln!(out, "{json:#}")?);
    }
    let Some(form) = query.print else {
        print_effect(&offer.effect, out)?;
        return Ok(write!(out, "\n{}", offer.yaml)?);
    };
    print_effect(&offer.effect, err)?;
    let text = match form {
        RuleForm::Yaml => offer.yaml,
        RuleForm::Helm => offer.helm,
        RuleForm::Nix => offer.nix,
        RuleForm::Test => {
            offer.test.ok_or(Failure::Other("no single stored record shows this rule's effect".into()))?
        }
    };
    Ok(write!(out, "{text}")?)
}

fn shown(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { printable(text, NAME_CHARS_MAX) }
}

/// Returns the columns of the figures that a flow has, with their cells for one row.
fn figures(flow: &UsageFlow, row: &UsageFigures) -> Vec<(&'static str, String)> {
    let part = |figures: &UsageFigures| figures.series.unwrap_or(figures.bytes) as f64;
    let growth = if row.is_new { "new".to_owned() } else { row.growth.map_or("-".to_owned(), signed) };
    let mut cells = vec![("RECORDS", row.records.to_string()), ("BYTES", size(row.bytes))];
    cells.extend(row.series.map(|series| ("SERIES", series.to_string())));
    cells.push(("SHARE", format!("{:.1} %", 100.0 * part(row) / part(&flow.figures).max(1.0))));
    cells.push(("GROWTH", growth));
    cells.extend(row.cost_per_month.map(|cost| ("PER MONTH", format!("{cost:.2}"))));
    cells
}

/// Prints rows that have texts before their figures, and texts after them.
fn print_rows<'a>(
    flow: &UsageFlow,
    [before, after]: [&[&str]; 2],
    rows: impl Iterator<Item = (Vec<String>, &'a UsageFigures)>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut headers: Vec<(&str, Alignment)> = before.iter().chain(after).map(|title| (*title, Left)).collect();
    headers
        .splice(before.len()..before.len(), figures(flow, &flow.figures).into_iter().map(|(title, _)| (title, Right)));
    let row = |(mut texts, own): (Vec<String>, _)| {
        texts.splice(before.len()..before.len(), figures(flow, own).into_iter().map(|(_, cell)| cell));
        texts
    };
    table(&headers, &rows.map(row).collect::<Vec<_>>(), out)
}

fn description(cause: &UsageCause) -> String {
    let labels =
        cause.labels.iter().take(LABELS_SHOWN).map(|label| format!("{} ({})", shown(&label.name), label.values));
    let level = (!cause.level.is_empty()).then(|| format!("[{}]", shown(&cause.level)));
    level.into_iter().chain([shown(&cause.name)]).chain(labels).collect::<Vec<_>>().join(" ")
}

fn print_causes<'a>(
    flow: &UsageFlow,
    causes: impl Iterator<Item = &'a UsageCause>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut causes = causes.peekable();
    let title = match flow.signal.as_str() {
        _ if causes.peek().is_some_and(|cause| cause.is_attribute) => "ATTRIBUTE",
        "logs" => "PATTERN",
        "traces" => "SPAN NAME",
        "metrics" => "METRIC",
        _ => "PROFILE",
    };
    let row =
        |cause: &'a UsageCause| (vec![shown(&cause.id), shown(&cause.service), description(cause)], &cause.figures);
    print_rows(flow, [&["ID", "SERVICE"], &[title]], causes.map(row), out)
}

fn print_savings(usage: &UsageCauses, out: &mut dyn Write) -> io::Result<()> {
    let row = |rule: &RuleSaving| {
        let name = shown(if rule.name.is_empty() { &rule.kind } else { &rule.name });
        vec![
            if rule.is_active { name } else { format!("{name} (removed)") },
            shown(&rule.destination),
            rule.records.to_string(),
            size(rule.bytes),
            rule.cost_per_month.map_or("-".to_owned(), |cost| format!("{cost:.2}")),
            rule.held.to_string(),
            rule.released.to_string(),
        ]
    };
    if !usage.rules.is_empty() {
        let numbers = ["RECORDS SAVED", "BYTES SAVED", "PER MONTH", "HELD", "RELEASED"].map(|title| (title, Right));
        let headers = [&[("RULE", Left), ("DESTINATION", Left)][..], &numbers].concat();
        table(&headers, &usage.rules.iter().map(row).collect::<Vec<_>>(), out)?;
        writeln!(out)?;
    }

    if !usage.stages.is_empty() {
        let rows = usage.stages.iter().map(|it| vec![shown(&it.name), shown(&it.signal), it.dropped.to_string()]);
        table(
            &[("STAGE", Left), ("SIGNAL", Left), ("DROPPED SINCE THE START", Right)],
            &rows.collect::<Vec<_>>(),
            out,
        )?;
        writeln!(out)?;
    }
    Ok(())
}

fn print_usage(usage: &UsageCauses, limit: usize, out: &mut dyn Write) -> io::Result<()> {
    if !usage.currency.is_empty() {
        writeln!(out, "costs are in {}\n", shown(&usage.currency))?;
    }
    if usage.flows.is_empty() && usage.rules.iter().all(|rule| rule.records == 0) {
        let needs = "usage needs one below `send`, and `storage.retain` keeps its delivered records";
        writeln!(out, "no such records of that time are stored for a destination; {needs}")?;
    }
    for flow in &usage.flows {
        let [from, to] = [flow.from_ms, usage.to_ms].map(|ms| short_time(ms, true));
        writeln!(out, "{}, {}, from {from} to {to}", shown(&flow.destination), shown(&flow.signal))?;
        let senders =
            flow.senders.iter().take(limit).map(|it| (vec![shown(&it.namespace), shown(&it.service)], &it.figures));
        let all = (vec!["all".to_owned(), String::new()], &flow.figures);
        print_rows(flow, [&["NAMESPACE", "SERVICE"], &[]], senders.chain([all]), out)?;
        for causes in [&flow.causes, &flow.attributes].into_iter().filter(|causes| !causes.is_empty()) {
            writeln!(out)?;
            print_causes(flow, causes.iter().take(limit), out)?;
        }
        if let Some(archive) = flow.archive.as_deref().map(shown) {
            let advice = "`gateway usage ID --try hold` holds a row back and loses nothing";
            writeln!(out, "\nnote: the archive {archive} gets all of these records, so {advice}")?;
        }
        writeln!(out)?;
    }
    print_savings(usage, out)?;
    for overflow in &usage.overflows {
        let [metric, stage, label] = [&overflow.metric, &overflow.stage, &overflow.label].map(|text| shown(text));
        writeln!(out, "warning: {metric} exceeds `max_series` of the stage {stage}; its label {label} has grown")?;
    }
    if usage.is_estimate {
        writeln!(out, "note: the figures are estimated from a part of the records")?;
    }
    if usage.flows.iter().any(|flow| !flow.causes.is_empty()) {
        writeln!(out, "`gateway usage ID` shows what can be done about a row")?;
    }
    if usage.rules.iter().any(|rule| rule.held > 0) {
        writeln!(out, "`gateway release --rule NAME` sends what a rule holds")?;
    }
    print_missing(&usage.nodes, out)
}

fn print_cause(flow: &UsageFlow, cause: &UsageCause, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{}, {}", shown(&flow.destination), shown(&flow.signal))?;
    print_causes(flow, [cause].into_iter(), out)?;
    if !cause.labels.is_empty() {
        let earlier = |values: Option<u64>| values.map_or("-".to_owned(), |values| values.to_string());
        let rows =
            cause.labels.iter().map(|it| vec![shown(&it.name), it.values.to_string(), earlier(it.earlier_values)]);
        writeln!(out)?;
        table(&[("LABEL", Left), ("VALUES", Right), ("EARLIER", Right)], &rows.collect::<Vec<_>>(), out)?;
    }
    writeln!(out)?;
    if cause.actions.is_empty() {
        writeln!(out, "no rule can be offered for these records")?;
    }
    for action in &cause.actions {
        let effect = match action.as_str() {
            "hold" if flow.archive.is_some() => "keep it on the disk and in the archive only",
            "hold" => "keep it on the disk only",
            "sample" => "send a share of it, and keep the rest on the disk",
            "count" => "send a metric in its place, and keep it on the disk",
            "merge" => "send repeats as a count",
            "sum" => "remove a label, and add up the series (cannot be undone)",
            "drop" => "neither store nor send it (cannot be undone)",
            "delete" => "remove the attribute (cannot be undone)",
            _ => "",
        };
        writeln!(out, "gateway usage {} --try {:<6}  {effect}", shown(&cause.id), shown(action))?;
    }
    Ok(())
}
