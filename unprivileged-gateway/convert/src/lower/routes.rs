//! Gives each destination the `where` that limits it to the sources which led to it, and to the records that passed the
//! filters before it.
//!
//! One address and one `where` apply to all signals of a destination, so it is divided if its signals differ in either.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::beside::LISTENER;
use crate::graph::{Destination, Filter, Flow, Graph, Kept, Signal, SourceName, Tests, any_of, merged};
use crate::report::Cost;
use crate::value::Body;

/// The maximum product of the numbers of sources and destinations, which bounds the size of the output.
const PAIRS_MAX: usize = 1_000_000;
/// The maximum number of conditions that filters give to one destination.
const CONDITIONS_MAX: usize = 100;

/// The conditions of a `where`, and its percentage of the traces.
type Selection = (Tests, Option<String>);

/// Gives each signal of a destination its own destination, if their addresses differ.
pub(super) fn split_by_address(graph: &mut Graph) {
    for index in 0..graph.destinations.all().len() {
        let addresses = std::mem::take(&mut graph.destinations.all_mut()[index].addresses);
        let Some((first_signal, first)) = addresses.first() else { continue };
        let mut whole = graph.destinations.all()[index].clone();
        graph.destinations.all_mut()[index] = whole.limited_to(vec![*first_signal]);
        whole.section.notes.clear();
        // Credentials in the first URL must not be sent to the other addresses.
        if first.has("basic") {
            whole.keys().remove("basic");
        }
        for (signal, address) in &addresses[1..] {
            let mut one = whole.limited_to(vec![*signal]);
            one.id.name = slug(&format!("{}-{signal}", whole.id.name));
            one.keys().add(address);
            graph.destinations.add(one);
        }
    }
}

/// Sets the conditions and the tenants of all destinations.
pub(super) fn resolve(conversion: &mut Conversion) {
    let mut flows = std::mem::take(&mut conversion.graph.flows);
    let filters = std::mem::take(&mut conversion.graph.filters);
    if flows.is_empty() {
        return;
    }
    let body = Body::default();
    let destinations = conversion.graph.destinations.all();
    let count = destinations.len();
    if (flows.iter().map(|flow| flow.names.len()).sum::<usize>() + filters.len()) * count > PAIRS_MAX {
        let part = SourceSection { id: "send", at: destinations[0].at, body: &body };
        let what = "there are too many sources and destinations, so every destination gets all records in one tenant";
        return conversion.lost(part, part.at, what, "add `where` and `tenant` to the destinations manually");
    }
    // A destination sees the labels as the last stage has left them.
    for flow in &mut flows {
        let mut steps = conversion.graph.steps.of(flow.signal, 0);
        flow.mark.take_if(|mark| steps.any(|step| mark.iter().any(|test| step.action.may_change(&test.field))));
    }
    super::job_labels::add_if_needed(&mut conversion.graph, &mut flows);
    super::tenants::resolve(conversion, &flows);
    for index in 0..count {
        limit(conversion, &flows, &filters, index);
    }
    for flow in flows.iter().filter(|flow| flow.to.is_empty() && flow.is_from(&SourceName::Otlp)) {
        if flow.id != LISTENER && flows.iter().any(|other| other.signal == flow.signal && !other.to.is_empty()) {
            let what = format!("it refused {}; they are now accepted, but reach no destination", flow.signal);
            let variable = format!("OTEL_{}_EXPORTER", flow.signal.word().to_uppercase());
            let fix = format!("set {variable}=none in senders that export them");
            conversion.costly(Cost::Missing, SourceSection { id: &flow.id, at: flow.at, body: &body }, what, fix);
        }
    }
}

/// Sets the conditions of the destination at `index`, and adds a copy for signals that need other ones.
fn limit(conversion: &mut Conversion, flows: &[Flow], filters: &[Filter], index: usize) {
    let whole = conversion.graph.destinations.all()[index].clone();
    for (number, ((tests, trace_percent), signals)) in
        groups(conversion, flows, filters, &whole).into_iter().enumerate()
    {
        let mut one = Destination { tests, trace_percent, ..whole.limited_to(signals) };
        if number == 0 {
            conversion.graph.destinations.all_mut()[index] = one;
            continue;
        }
        let name = &whole.id.name;
        one.id.name = format!("{}-{}", &name[..name.len().min(50)], one.signals[0]);
        one.section.notes = vec![format!("the same backend as `{name}`, for signals that need another `where`")];
        conversion.graph.destinations.add(one);
    }
}

/// Returns the signals of a destination, grouped by the selection that they need.
fn groups(
    conversion: &mut Conversion,
    flows: &[Flow],
    filters: &[Filter],
    destination: &Destination,
) -> Vec<(Selection, Vec<Signal>)> {
    let is_series = |flow: &Flow| flow.is_from(&SourceName::Scrape) || flow.is_from(&SourceName::RemoteWrite);
    let of = |signals: &[Signal]| -> (Vec<&Flow>, Vec<&Flow>) {
        let is_offered = |flow: &&Flow| signals.contains(&flow.signal) && (destination.has_series || !is_series(flow));
        flows.iter().filter(is_offered).partition(|flow| flow.to.contains(&destination.at))
    };
    let (wanted, unwanted) = of(&destination.signals);
    let filters: Vec<&Filter> = filters.iter().filter(|filter| filter.branch.to.contains(&destination.at)).collect();
    if filters.is_empty() && unwanted.iter().all(|flow| wanted.iter().all(|other| other.names != flow.names)) {
        let tests = selector(conversion, destination, &wanted, &unwanted);
        return vec![(filtered(conversion, destination, tests, []), destination.signals.clone())];
    }
    let mut groups: Vec<(Selection, Vec<Signal>)> = Vec::new();
    for signal in destination.signals.iter().copied() {
        let (wanted, unwanted) = of(&[signal]);
        let tests = selector(conversion, destination, &wanted, &unwanted);
        let own = filters.iter().copied().filter(|filter| filter.signal == signal);
        let selection = filtered(conversion, destination, tests, own);
        match groups.iter_mut().find(|(other, _)| *other == selection) {
            Some((_, signals)) => signals.push(signal),
            None => groups.push((selection, vec![signal])),
        }
    }
    groups
}

/// Joins the conditions for the sources of a destination with the filters before it.
fn filtered<'f>(
    conversion: &mut Conversion,
    destination: &Destination,
    mut tests: Tests,
    filters: impl IntoIterator<Item = &'f Filter>,
) -> Selection {
    let body = Body::default();
    let path = format!("{}.where", destination.id);
    let fix = format!("select the wanted records in `{path}`");
    let mut percent = None;
    for filter in filters {
        let part = SourceSection { id: &filter.id, at: filter.at, body: &body };
        let is_converted = match &filter.kept {
            Kept::Traces(share) => percent.is_none() && percent.replace(share.clone()).is_none(),
            Kept::Matching(test) => {
                // The destination sees the field as the last stage has left it.
                let mut later = conversion.graph.steps.of(filter.signal, filter.branch.stage);
                let is_changed = later.any(|step| step.action.may_change(&test.field));
                tests.push(test.clone());
                let fits = !is_changed && tests.len() <= CONDITIONS_MAX && merged(&tests).is_some();
                tests.truncate(tests.len() - usize::from(!fits));
                fits
            }
        };
        if is_converted {
            conversion.kept(part, &path);
        } else {
            conversion.lose(part, "a later stage or another filter uses the same field", &fix);
        }
    }
    let tests = merged(&tests).unwrap_or_else(|| {
        let part = SourceSection { id: &path, at: destination.at, body: &body };
        conversion.lose(part, "its sources need several conditions on one field, so it gets all records", &fix);
        Tests::new()
    });
    (tests, percent)
}

/// Returns the conditions that hold for the wanted flows, and reports the other flows that meet them too.
fn selector(conversion: &mut Conversion, destination: &Destination, wanted: &[&Flow], unwanted: &[&Flow]) -> Tests {
    let (shared, others): (Vec<&Flow>, Vec<&Flow>) =
        unwanted.iter().partition(|flow| wanted.iter().any(|other| other.names == flow.names));
    let mut tests = Tests::new();
    if !others.is_empty() {
        let is_negated = destination.is_open || wanted.is_empty();
        tests.push(Flow::source_test(if is_negated { &others } else { wanted }).negated(is_negated));
    }
    let Some(first) = shared.first() else { return tests };
    let marks = |flows: &[&Flow]| any_of(&flows.iter().map(|flow| flow.mark.clone()).collect::<Option<Vec<_>>>()?);
    let are_apart = shared.iter().all(|flow| wanted.iter().all(|other| flow.is_apart(other)));
    let is_one_source = !destination.is_open && wanted.iter().all(|flow| flow.names == first.names);
    // The mark of pods is their definition, whereas a job's name may be that of another job too.
    let positive = marks(wanted).filter(|_| is_one_source && (are_apart || first.is_from(&SourceName::Pods)));
    let negative = marks(&shared).filter(|_| are_apart && first.is_from(&SourceName::Scrape));
    match (positive, negative) {
        (Some(mark), _) => tests.extend(mark),
        (_, Some(mark)) => tests.extend(mark.into_iter().map(|test| test.negated(true))),
        _ => {
            let path = &destination.id;
            for flow in shared {
                let what = format!(
                    "its {} will also go to `{path}`, because they share the source `{}` with others",
                    flow.signal, flow.names[0]
                );
                let part = SourceSection { id: &flow.id, at: flow.at, body: &Body::default() };
                conversion.lost(part, flow.at, what, format!("select the wanted ones by a label in `{path}.where`"));
            }
        }
    }
    tests
}
