//! Prints what a change of the rules would have done, for `gateway usage --try` and `gateway diff`.

use super::short_time;
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::{counted, printable, size};
use api::{FlowEffect, RuleEffect, TakenMessage, UsageFigures};
use std::io::{self, Write};

const TEXT_CHARS_MAX: usize = 300;

fn shown(text: &str) -> String {
    printable(text, TEXT_CHARS_MAX)
}

/// Formats a share as a signed percentage.
pub(super) fn signed(share: f64) -> String {
    if share.abs() < 0.0005 { "0 %".to_owned() } else { format!("{:+.1} %", 100.0 * share) }
}

pub(crate) fn print_effect(effect: &RuleEffect, out: &mut dyn Write) -> io::Result<()> {
    let [from, to] = [effect.from_ms, effect.to_ms].map(|ms| short_time(ms, true));
    let estimate = if effect.is_estimate { ", estimated from a part of them" } else { "" };
    writeln!(out, "effect on the records received from {from} to {to}{estimate}:")?;
    if effect.flows.is_empty() {
        writeln!(out, "  every destination would get the same")?;
    }
    for flow in &effect.flows {
        print_flow(flow, out)?;
    }
    let title = "  not sent now, and no longer stored for searches and releases:";
    print_messages(title, &effect.unsent_messages, effect.other_unsent_records, out)?;
    for (texts, label) in [(&effect.warnings, "warning"), (&effect.notes, "note")] {
        texts.iter().try_for_each(|text| writeln!(out, "{label}: {}", shown(text)))?;
    }
    print_missing(&effect.nodes, out)
}

fn print_flow(flow: &FlowEffect, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "  {}, {}", shown(&flow.destination), shown(&flow.signal))?;
    type Figure = (&'static str, fn(&UsageFigures) -> Option<f64>, fn(f64) -> String);
    let figures: [Figure; 4] = [
        ("records", |it| Some(it.records as f64), |number| format!("{number:.0}")),
        ("bytes", |it| Some(it.bytes as f64), |number| size(number as u64)),
        ("series", |it| it.series.map(|series| series as f64), |number| format!("{number:.0}")),
        ("per month", |it| it.cost_per_month, |number| format!("{number:.2}")),
    ];
    for (name, figure, format) in figures {
        let Some((before, after)) = figure(&flow.before).zip(figure(&flow.after)) else { continue };
        let change = if before > 0.0 { format!(" ({})", signed(after / before - 1.0)) } else { String::new() };
        writeln!(out, "    {name:<9}  {} -> {}{change}", format(before), format(after))?;
    }
    for example in &flow.examples {
        for (sign, text) in [('-', &example.before), ('+', &example.after)] {
            text.iter().try_for_each(|text| writeln!(out, "    {sign} {}", shown(text)))?;
        }
    }
    print_messages("    changed:", &flow.changed_messages, flow.other_changed_records, out)?;
    print_messages("    no longer sent:", &flow.messages, flow.other_records, out)?;
    if flow.lost_errors > 0 {
        writeln!(out, "    {} would no longer be sent", counted(flow.lost_errors, "error"))?;
        flow.error_examples.iter().try_for_each(|text| writeln!(out, "    ! {}", shown(text)))?;
    }
    Ok(())
}

fn print_messages(title: &str, messages: &[TakenMessage], other_records: u64, out: &mut dyn Write) -> io::Result<()> {
    if !messages.is_empty() {
        writeln!(out, "{title}")?;
    }
    for TakenMessage { service, level, message, records, .. } in messages {
        let level = if level.is_empty() { String::new() } else { format!("[{}] ", shown(level)) };
        let service = if service.is_empty() { "-".to_owned() } else { shown(service) };
        writeln!(out, "    {records:>9}  {service}  {level}{}", shown(message))?;
    }
    if other_records > 0 {
        writeln!(out, "    {other_records:>9}  with other messages")?;
    }
    Ok(())
}
