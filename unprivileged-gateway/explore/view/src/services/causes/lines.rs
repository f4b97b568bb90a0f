//! Makes the ranked list of one suspect from its traces.

use super::super::Snapshot;
use super::super::chance::CHANGED_ABOVE;
use super::super::suspects::Suspect;
use super::measure::{Measures, Subject};
use super::shares::{Account, Comparison};
use super::tree::Tree;
use super::{Examined, figures, text};
use api::{IncidentLine, LineKind, Symptom};

const SHARE_MIN: f64 = 0.05;
/// A wait includes the difference between two clocks, which only normal traces can take out.
const WAIT_MS_MIN: f64 = 2e3;
const WAIT_WITHOUT_NORMAL_MS_MIN: f64 = 30e3;
/// An instance is named if it has this share of a difference, in this many traces.
const INSTANCE_SHARE_MIN: f64 = 0.95;
const INSTANCE_TRACES_MIN: u64 = 8;

/// Returns how some bad traces of a suspect differ from its normal ones, the largest share first.
pub(super) fn ranked(snapshot: &Snapshot<'_>, examined: &Examined<'_>, bad: &[&Tree<'_>]) -> Vec<IncidentLine> {
    let Examined { suspect, normal, .. } = examined;
    let mut comparison = Comparison::new(Measures::of(bad.iter().copied()), Measures::of(normal));
    let normal_ms = normal.iter().map(|tree| tree.root.span.ms()).sum::<f64>() / normal.len().max(1) as f64;

    // Shares are fractions of this total: extra milliseconds for a delay, and otherwise the number of traces.
    let mut total = 0.0;
    for tree in bad {
        match (&suspect.queue, suspect.symptom) {
            (Some(_), _) => comparison.add_wait(tree),
            (None, Symptom::Errors) => comparison.add_failure(tree),
            (None, Symptom::Delay) => comparison.add_delay(tree),
        }
        let is_time = suspect.queue.is_none() && suspect.symptom == Symptom::Delay;
        total += if is_time { tree.root.span.ms() - normal_ms } else { 1.0 };
    }

    let mut lines: Vec<IncidentLine> = Vec::new();
    for (subject, account) in &comparison.accounts {
        if total <= 0.0 || account.amount < SHARE_MIN * total {
            continue;
        }
        let Some(mut line) = line_if_changed(snapshot, suspect, &comparison, *subject, account, bad.len()) else {
            continue;
        };
        line.share = (account.amount / total).min(1.0);
        line.traces = account.traces().len() as u64;
        line.example = Some(account.example.reference());
        if line.traces >= INSTANCE_TRACES_MIN
            && let Some(instance) = only_instance(subject.service, account, normal)
        {
            line.text += &format!(", mainly on the instance {instance}");
        }
        if lines.iter().all(|known| known.text != line.text) {
            lines.push(line);
        }
    }
    lines.sort_by(|a, b| b.share.total_cmp(&a.share));

    if let Some(at) = lines.iter().position(|line| line.kind == LineKind::Failure && !suspect.is_selected())
        && let Some(avoided) = figures::avoided_callee(snapshot, suspect, &lines[at].service)
    {
        lines.insert(at, IncidentLine { share: lines[at].share, traces: lines[at].traces, ..avoided });
    }
    lines
}

/// Returns the line of a subject, unless it has not clearly changed.
fn line_if_changed<'a>(
    snapshot: &Snapshot<'_>,
    suspect: &Suspect,
    comparison: &Comparison<'a>,
    subject: Subject<'a>,
    account: &Account<'_>,
    examined: usize,
) -> Option<IncidentLine> {
    let value = comparison.bad.mean(subject)?;
    let normal = comparison.normal.mean(subject);
    let has_changed = match (subject.kind, subject.callee, normal) {
        // Everyday failures are among the sampled traces too, and only the figures can tell them apart.
        (LineKind::Failure | LineKind::FailedCalls, callee, _) => {
            (subject.status.is_some() && account.traces().len() > 1)
                || suspect.is_selected()
                || figures::fails_more(snapshot, suspect, subject.service, callee)
        }
        (LineKind::Wait, _, Some(normal)) => value > CHANGED_ABOVE * normal + WAIT_MS_MIN,
        (LineKind::Wait, _, None) => value > WAIT_WITHOUT_NORMAL_MS_MIN,
        // The normal traces may lack a rare call by chance.
        (LineKind::CallCount, Some(callee), Some(0.0))
            if subject.statement.is_empty()
                && figures::has_called_before(snapshot, suspect, subject.service, callee) =>
        {
            return figures::marked_call(snapshot, suspect, Symptom::Delay, subject.service, callee);
        }
        (LineKind::CallTime, Some(callee), None) => {
            return figures::marked_call(snapshot, suspect, Symptom::Delay, subject.service, callee);
        }
        (_, _, None) => false,
        (LineKind::CallCount, _, Some(normal)) => value.max(normal) >= CHANGED_ABOVE * value.min(normal),
        (LineKind::Concurrency, _, Some(normal)) => normal >= CHANGED_ABOVE * value,
        (_, _, Some(normal)) => value >= CHANGED_ABOVE * normal,
    };
    if !has_changed {
        return None;
    }

    let mut line = IncidentLine {
        kind: subject.kind,
        service: subject.service.to_owned(),
        route: subject.route.to_owned(),
        callee: subject.callee.or(suspect.queue.as_ref()).cloned(),
        value,
        normal,
        normal_example: comparison.normal.example(subject).map(|span| span.reference()),
        ..IncidentLine::default()
    };
    line.text = text::of_line(&line, subject, &account.example.exception_message);
    if subject.kind == LineKind::Failure {
        let kind = if suspect.symptom == Symptom::Errors { "failed" } else { "slow" };
        line.text += &format!(", in {} of {examined} {kind} traces", account.traces().len());
    }
    Some(line)
}

/// Returns the instance that has nearly all of a difference, although it shares the normal requests with others.
fn only_instance<'a>(service: &str, account: &Account<'a>, normal: &[Tree<'_>]) -> Option<&'a str> {
    let (instance, _) = account.by_instance.iter().find(|(_, part)| **part >= INSTANCE_SHARE_MIN * account.amount)?;
    let requests = normal.iter().flat_map(|tree| tree.root.all()).filter(|request| request.span.service == service);
    let (own, others): (Vec<_>, Vec<_>) = requests.partition(|request| request.span.instance == *instance);
    (!own.is_empty() && !others.is_empty()).then_some(instance)
}
