//! Gives each destination the `where` that limits it to the sources which led to it.
//!
//! The converters record a [`Flow`] for each source and signal, and name components by their positions. Scrape jobs
//! share one name of a source, and so do pods; they are told apart by `job` and by the pods that a source selected.

use crate::beside::LISTENER;
use crate::conversion::{Conversion, SourceSection};
use crate::log_sources::{Source, Sources};
use crate::process::{Action, Test, Tests, any_of, are_disjoint, conditions, exactly, may_change};
use crate::source::Position;
use crate::value::Body;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The maximum product of the numbers of sources and destinations, which bounds the size of the output.
const PAIRS_MAX: usize = 1_000_000;
/// The maximum number of conditions that filters give to one destination.
const CONDITIONS_MAX: usize = 100;

/// The signals that `receive.otlp` accepts, whatever the old receiver did.
pub(crate) const OTLP_SIGNALS: [&str; 3] = ["logs", "traces", "metrics"];

/// The records of one signal that one part of the old configuration produced.
#[derive(Clone)]
pub(crate) struct Flow {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) signal: &'static str,
    /// The values of the field `source`. If there are several, no other flow has them.
    pub(crate) names: Vec<String>,
    /// The conditions that its records meet, if other flows may have the same name.
    pub(crate) mark: Option<Tests>,
    /// The destinations that it led to.
    pub(crate) to: BTreeSet<Position>,
}

impl Flow {
    pub(crate) fn new(part: SourceSection<'_>, signal: &'static str, name: &str, to: BTreeSet<Position>) -> Flow {
        Flow { id: part.id.to_owned(), at: part.at, signal, names: vec![name.to_owned()], mark: None, to }
    }

    /// Returns whether no record can belong to both.
    pub(crate) fn is_apart(&self, other: &Flow) -> bool {
        match (&self.mark, &other.mark) {
            _ if self.names != other.names => true,
            (Some(one), Some(other)) => are_disjoint(one, other),
            // A monitor's job is unknown here, but it is the name of a service and so cannot contain a dot.
            (Some(mark), None) | (None, Some(mark)) => {
                matches!(&mark[..], [test] if test.field == "job" && test.regex.split('|').all(|job| job.contains('.')))
            }
            (None, None) => false,
        }
    }
}

/// A destination of the old configuration.
pub(crate) struct Destination {
    pub(crate) at: Position,
    /// Its kind and its name below `send`.
    pub(crate) path: [String; 2],
    /// Whether it also got data from parts that the operator has to convert manually.
    pub(crate) is_open: bool,
}

/// The place of a step that all records of some destinations passed, and no others.
#[derive(Clone)]
pub(crate) struct Branch {
    pub(crate) to: BTreeSet<Position>,
    /// The number of stages before it.
    pub(crate) stage: usize,
}

/// A filter on a branch.
struct Filter {
    id: String,
    at: Position,
    signal: String,
    branch: Branch,
    kept: Kept,
}

/// The records that a filter lets pass.
enum Kept {
    Matching(Test),
    /// This percentage of the traces.
    Traces(String),
}

#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) flows: Vec<Flow>,
    pub(crate) destinations: Vec<Destination>,
    filters: Vec<Filter>,
}

impl Routes {
    pub(crate) fn add_destination(&mut self, at: Position, kind: &str, name: &str) {
        self.destinations.push(Destination { at, path: [kind, name].map(str::to_owned), is_open: false });
    }

    /// Records an action on a branch. Returns false if a `where` cannot express it.
    pub(crate) fn add_filter(
        &mut self,
        part: SourceSection<'_>,
        signal: &str,
        branch: &Branch,
        chosen: &[Test],
        action: &Action,
    ) -> bool {
        let kept = match (action, chosen) {
            (Action::Sample(share), []) if signal == "traces" => Kept::Traces(share.replace('%', "")),
            // All conditions of a `where` must hold, so it can negate only a single one.
            (Action::Drop(own), _) => match &[chosen, own].concat()[..] {
                [test] if !["source", "sender_tenant", "trace_percent"].contains(&&*test.field) => {
                    Kept::Matching(test.clone().negated(!test.is_negated))
                }
                _ => return false,
            },
            _ => return false,
        };
        let id = part.id.to_owned();
        let signal = signal.to_owned();
        let branch = branch.clone();
        self.filters.push(Filter { id, at: part.at, signal, branch, kept });
        true
    }

    /// Returns the IDs of the filters, which are reported when the destinations are written.
    pub(crate) fn filter_ids(&self) -> impl Iterator<Item = String> {
        self.filters.iter().map(|filter| filter.id.clone())
    }

    pub(crate) fn add_logs(&mut self, part: SourceSection<'_>, sources: &Sources, to: &BTreeSet<Position>) {
        let flow = Flow::new(part, "logs", "pods", to.clone());
        if sources.has_pods() {
            self.flows.push(Flow { mark: any_of(&sources.pods).filter(|tests| !tests.is_empty()), ..flow.clone() });
        }
        if !sources.labelled.is_empty() {
            self.flows.push(Flow { names: sources.labelled.iter().map(Source::name).collect(), ..flow });
        }
    }
}

/// Returns the paths of the scrape jobs and of the other sections below `scrape` so far.
pub(crate) fn scrape_jobs(conversion: &Conversion) -> BTreeSet<Vec<String>> {
    let mut paths = BTreeSet::new();
    for (kind, section) in conversion.out.map(&["scrape"]).into_iter().flat_map(Map::entries) {
        let jobs = section.map().filter(|_| ["static", "files", "http", "kubernetes"].contains(&kind));
        let path = |name: Option<&str>| ["scrape", kind].into_iter().chain(name).map(str::to_owned).collect();
        paths.extend(
            jobs.map_or_else(|| vec![path(None)], |jobs| jobs.entries().map(|job| path(Some(job.0))).collect()),
        );
    }
    paths
}

/// Records the flow of the scrape jobs that have been written since `before`, and returns their mark.
pub(crate) fn add_scrapes(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    before: &BTreeSet<Vec<String>>,
    to: BTreeSet<Position>,
) -> Option<Test> {
    let test = job_mark(conversion, scrape_jobs(conversion).difference(before));
    let mark = test.clone().map(|test| vec![test]);
    conversion.routes.flows.push(Flow { mark, ..Flow::new(part, "metrics", "scrape", to) });
    test
}

/// Returns the condition on `job` that all series of these scrape jobs meet, if it is known.
pub(crate) fn job_mark<'p>(conversion: &Conversion, paths: impl IntoIterator<Item = &'p Vec<String>>) -> Option<Test> {
    let name = |path: &Vec<String>| {
        let job = conversion.out.find(path)?.map()?;
        // Labels of a target's series may override the job's, and rules may change them.
        let is_changed = ["relabel", "metric_relabel"].iter().any(|key| crate::relabel::may_write(job.get(key), "job"));
        let is_sure = !is_changed && job.get("honor_labels") != Some(&Yaml::word(true));
        match path[1].as_str() {
            section if conversion.renamed_jobs.contains_key(section) => conversion.renamed_jobs[section].clone(),
            "host" | "containers" => job.get("job").and_then(Yaml::plain).or(Some("host")).map(exactly),
            "self" => Some("bulkhead".to_owned()),
            _ => job.map(&["labels"]).filter(|_| is_sure)?.get("job")?.plain().map(exactly),
        }
    };
    let names: BTreeSet<String> = paths.into_iter().map(name).collect::<Option<_>>()?;
    (!names.is_empty()).then(|| Test::new("job", Vec::from_iter(names).join("|")))
}

/// Writes the `where` and the tenants of all destinations.
pub(crate) fn write(conversion: &mut Conversion) {
    let Routes { mut flows, destinations, filters } = std::mem::take(&mut conversion.routes);
    if flows.is_empty() {
        return;
    }
    let body = Body::default();
    if (flows.iter().map(|flow| flow.names.len()).sum::<usize>() + filters.len()) * destinations.len() > PAIRS_MAX {
        let part = SourceSection { id: "send", at: destinations[0].at, body: &body };
        let what = "there are too many sources and destinations, so every destination gets all records in one tenant";
        return conversion.lost(part, part.at, what, "add `where` and `tenant` to the destinations manually");
    }
    // A destination sees the labels as the last stage has left them.
    for flow in &mut flows {
        let own = conversion.stages().filter(|stage| stage.get("signal") == Some(&Yaml::word(flow.signal)));
        flow.mark.take_if(|mark| own.clone().any(|stage| mark.iter().any(|test| may_change(stage, &test.field))));
    }
    crate::tenants::write(conversion, &flows, &destinations);
    for destination in &destinations {
        limit(conversion, &flows, &filters, destination);
    }
    for flow in flows.iter().filter(|flow| flow.to.is_empty() && flow.names == ["otlp"] && flow.id != LISTENER) {
        if flows.iter().any(|other| other.signal == flow.signal && !other.to.is_empty()) {
            let what = format!("it refused {}; they are now accepted, but reach no destination", flow.signal);
            let fix = format!("set OTEL_{}_EXPORTER=none in senders that export them", flow.signal.to_uppercase());
            conversion.changed(SourceSection { id: &flow.id, at: flow.at, body: &body }, what, fix);
        }
    }
}

fn limit(conversion: &mut Conversion, flows: &[Flow], filters: &[Filter], destination: &Destination) {
    let [kind, name] = &destination.path;
    let Some(section) = conversion.out.map(&["send", kind, name]).cloned() else { return };
    let signals: Vec<&str> = match (kind.as_str(), section.get("signals")) {
        (_, Some(Yaml::List(signals))) => signals.iter().filter_map(Yaml::plain).collect(),
        ("loki", _) => vec!["logs"],
        ("pyroscope", _) => vec!["profiles"],
        _ => vec!["metrics"],
    };
    let is_offered = |flow: &&Flow| {
        let is_series = flow.names == ["scrape"] || flow.names == ["remote_write"];
        !is_series || kind != "otlp" || section.has("series")
    };
    let of = |signals: &[&str]| -> (Vec<&Flow>, Vec<&Flow>) {
        let offered = flows.iter().filter(|flow| signals.contains(&flow.signal)).filter(is_offered);
        offered.partition(|flow| flow.to.contains(&destination.at))
    };
    // One `where` applies to all signals, so a source that is wanted for only some of them needs two destinations.
    let (wanted, unwanted) = of(&signals);
    let filters: Vec<&Filter> = filters.iter().filter(|filter| filter.branch.to.contains(&destination.at)).collect();
    let mut groups: Vec<(Map, Vec<&str>)> = Vec::new();
    if !filters.is_empty() || unwanted.iter().any(|flow| wanted.iter().any(|other| other.names == flow.names)) {
        for signal in &signals {
            let (wanted, unwanted) = of(&[signal]);
            let tests = selector(conversion, destination, &wanted, &unwanted);
            let own = filters.iter().copied().filter(|filter| filter.signal == *signal);
            let selection = filtered(conversion, destination, tests, own);
            match groups.iter_mut().find(|(other, _)| *other == selection) {
                Some((_, signals)) => signals.push(signal),
                None => groups.push((selection, vec![signal])),
            }
        }
    } else {
        let tests = selector(conversion, destination, &wanted, &unwanted);
        groups.push((filtered(conversion, destination, tests, []), signals.clone()));
    }
    for (at, (selection, own)) in groups.iter().enumerate() {
        let all = conversion.out.at(&["send", kind]);
        let mut out = section.clone();
        if groups.len() > 1 {
            out.put("signals", Yaml::List(own.iter().map(Yaml::word).collect()));
            if !own.contains(&"metrics") {
                out.remove("series");
            }
        }
        out.put_if_set("where", (!selection.is_empty()).then(|| selection.clone().into()));
        let key = if at == 0 { name.clone() } else { all.free(&format!("{}-{}", &name[..name.len().min(50)], own[0])) };
        all.put(&key, out);
        if at > 0 {
            all.note(&key, format!("the same backend as `{name}`, for signals that need another `where`"));
        }
    }
}

/// Returns the `where` of a destination, from the conditions for its sources and from the filters before it.
fn filtered<'f>(
    conversion: &mut Conversion,
    destination: &Destination,
    mut tests: Tests,
    filters: impl IntoIterator<Item = &'f Filter>,
) -> Map {
    let body = Body::default();
    let path = format!("send.{}.where", destination.path.join("."));
    let fix = format!("select the wanted records in `{path}`");
    let mut percent = None;
    for filter in filters {
        let part = SourceSection { id: &filter.id, at: filter.at, body: &body };
        let is_converted = match &filter.kept {
            Kept::Traces(share) => percent.is_none() && percent.replace(share).is_none(),
            Kept::Matching(test) => {
                // The destination sees the field as the last stage has left it.
                let is_changed = conversion.stages().skip(filter.branch.stage).any(|stage| {
                    stage.get("signal") == Some(&Yaml::word(&filter.signal)) && may_change(stage, &test.field)
                });
                tests.push(test.clone());
                let fits = !is_changed && tests.len() <= CONDITIONS_MAX && conditions(&tests).is_some();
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
    let mut out = conditions(&tests).unwrap_or_else(|| {
        let part = SourceSection { id: &path, at: destination.at, body: &body };
        conversion.lose(part, "its sources need several conditions on one field, so it gets all records", &fix);
        Map::default()
    });
    if let Some(share) = percent {
        out.at(&["trace_percent"]).put("lt", Yaml::word(share));
    }
    out
}

/// Returns the conditions that hold for the wanted flows, and reports the other flows that meet them too.
fn selector(conversion: &mut Conversion, destination: &Destination, wanted: &[&Flow], unwanted: &[&Flow]) -> Tests {
    let (shared, others): (Vec<&Flow>, Vec<&Flow>) =
        unwanted.iter().partition(|flow| wanted.iter().any(|other| other.names == flow.names));
    let mut tests = Tests::new();
    if !others.is_empty() {
        let is_negated = destination.is_open || wanted.is_empty();
        tests.push(source_test(if is_negated { &others } else { wanted }).negated(is_negated));
    }
    let Some(first) = shared.first() else { return tests };
    let marks = |flows: &[&Flow]| any_of(&flows.iter().map(|flow| flow.mark.clone()).collect::<Option<Vec<_>>>()?);
    let are_apart = shared.iter().all(|flow| wanted.iter().all(|other| flow.is_apart(other)));
    let is_one_source = !destination.is_open && wanted.iter().all(|flow| flow.names == first.names);
    // The mark of pods is their definition, whereas a job's name may be that of another job too.
    let positive = marks(wanted).filter(|_| is_one_source && (are_apart || first.names == ["pods"]));
    let negative = marks(&shared).filter(|_| are_apart && first.names == ["scrape"]);
    match (positive, negative) {
        (Some(mark), _) => tests.extend(mark),
        (_, Some(mark)) => tests.extend(mark.into_iter().map(|test| test.negated(true))),
        _ => {
            let path = format!("send.{}", destination.path.join("."));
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

/// Returns the condition that a record has the source of one of these flows.
pub(crate) fn source_test(flows: &[&Flow]) -> Test {
    let names: BTreeSet<&str> = flows.iter().flat_map(|flow| &flow.names).map(String::as_str).collect();
    Test::new("source", Vec::from_iter(names).join("|"))
}
