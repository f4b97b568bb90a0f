//! `gateway profile`: prints or saves a profile from the stored samples.

use super::function_names::shortened;
use super::pages::Warnings;
use super::{Failure, TIMEOUT, WAIT, duration, parameter, parameters, time, unknown_service};
use crate::cli::query::{ProfileFormat, ProfileOrder, ProfileQuery};
use crate::commands::client::{Client, ClientError};
use crate::commands::text::Alignment::{Left, Right};
use crate::commands::text::{counted, printable, table};
use api::{ProfileResponse, ProfileSource, Searched, ServicesResponse};
use bytes::Bytes;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

const ROWS: usize = 30;
const TEXT_CHARACTERS: usize = 80;
/// A reason for incomplete samples is mentioned from this share on.
const MENTIONED_SHARE: f64 = 0.01;
const NO_PROCESS: &str = "no process of this service is known. The probe must run on the sender's machine, and the \
    sender must connect directly. Behind a proxy or a collector, send the resource attribute process.pid; in Python, \
    set OTEL_EXPERIMENTAL_RESOURCE_DETECTORS=process";

pub(super) fn show(
    client: &Client,
    query: &ProfileQuery,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let format =
        query.format.unwrap_or(if query.output.is_some() { ProfileFormat::Pprof } else { ProfileFormat::Text });
    let encoding = match format {
        ProfileFormat::Text | ProfileFormat::Json => "json",
        ProfileFormat::Folded => "folded",
        ProfileFormat::Pprof if query.output.is_none() && io::stdout().is_terminal() => {
            return Err(Failure::Other("pprof is a binary format; specify an output file with -o".into()));
        }
        ProfileFormat::Pprof => "pprof",
    };
    let kind = if query.off_cpu { "off_cpu" } else { "cpu" };
    let lines = u8::from(query.lines);
    let selection = format!(
        "{}&pod={}&pid={}&kind={kind}",
        parameters(&query.selection, &None),
        parameter(&query.pod),
        parameter(&query.pid)
    );
    let condensed = u8::from(format == ProfileFormat::Text && !query.all_frames);
    let form = format!("lines={lines}&format={encoding}&condensed={condensed}");
    let mut bytes = match fetch(client, &selection, &form, encoding == "json", err) {
        Err(Failure::Client(ClientError::Refused { message, .. }))
            if message == view::ExportError::Empty.to_string() =>
        {
            return Err(no_samples(client, query));
        }
        fetched => fetched?,
    };
    if format == ProfileFormat::Text {
        let tree: ProfileResponse = client.parse(&bytes)?;
        if tree.samples == 0 && tree.idle_samples == 0 {
            return Err(no_samples(client, query));
        }
        bytes = functions(&tree, query)?.into();
        warn_of_incomplete_samples(&tree, err)?;
    }
    match &query.output {
        Some(file) => {
            std::fs::write(file, bytes).map_err(|e| Failure::Other(format!("cannot write {}: {e}", file.display())))
        }
        None => Ok(out.write_all(&bytes)?),
    }
}

/// A response of a search, with its profile as the gateway has written it.
#[derive(serde::Deserialize)]
struct Found {
    profile: Option<Box<RawValue>>,
    searched: Searched,
}

/// Returns the profile in the requested form, and warns of what it lacks.
fn fetch(client: &Client, selection: &str, form: &str, is_json: bool, err: &mut dyn Write) -> Result<Bytes, Failure> {
    let get = |route: &str, wait: Duration| {
        let path = format!("/api/v1/{route}?{selection}&{form}&wait_ms={}", wait.as_millis());
        client.fetch(http::Method::GET, &path, String::new(), TIMEOUT)
    };
    // Only JSON can name the nodes that did not respond, so the other formats need a request for them.
    let first = if is_json { get("search/profile", WAIT) } else { get("search/processes", Duration::ZERO) };
    let Found { profile, searched } = client.parse(&first?)?;
    Warnings::default().print(&searched, err)?;
    let Some(profile) = profile else { return Ok(get("search/profile", WAIT)?) };
    if searched.has_more {
        writeln!(err, "warning: the profile begins at {}, because the range is too long", time(searched.reached_ms))?;
    }
    Ok(profile.get().to_owned().into())
}

/// Returns the probe's state, or null. It only explains a result, so a failure is ignored.
fn probe(client: &Client) -> Value {
    client.get("probe", TIMEOUT).unwrap_or_default()
}

fn no_samples(client: &Client, query: &ProfileQuery) -> Failure {
    let probe = probe(client);
    let mut features = probe["hello"]["features"].as_array().into_iter().flatten();
    let has_off_cpu = features.any(|feature| feature["name"] == "off_cpu" && feature["on"] == true);
    let cause = if probe["configured"] == true && probe["connected"] == false {
        Some("the probe is not connected; see `probe doctor`".into())
    } else if query.off_cpu && !has_off_cpu {
        Some("the probe records off-CPU time only with --off-cpu-ms, or cpu.off_cpu_ms in its configuration".into())
    } else {
        query.selection.service.as_ref().and_then(|name| unmatched_service(client, name))
    };
    Failure::Other(cause.map_or(view::ExportError::Empty.to_string(), |cause| format!("no samples match; {cause}")))
}

/// Returns an explanation if the service has no profiles at any time.
fn unmatched_service(client: &Client, name: &str) -> Option<String> {
    let path = format!("processes?service={}", parameter(&Some(name)));
    match client.get::<Value>(&path, TIMEOUT) {
        Err(ClientError::Refused { status: 409, .. }) => {
            let help = "without `local_view`, only the name of a program or of a profile's service is found";
            return Some(format!("widen the time range; {help}"));
        }
        Ok(processes) if processes["total_samples"] == 0 => {}
        _ => return None,
    }
    let services = client.get::<ServicesResponse>("services", TIMEOUT).ok()?.services;
    if services.iter().any(|service| service.name == name) {
        return Some(NO_PROCESS.into());
    }
    unknown_service(client, name)
}

fn percent(samples: u64, tree: &ProfileResponse) -> String {
    format!("{:.1} %", 100.0 * samples as f64 / tree.samples as f64)
}

fn warn_of_incomplete_samples(tree: &ProfileResponse, err: &mut dyn Write) -> io::Result<()> {
    let is_mentioned = |samples: u64| samples > 0 && samples as f64 >= MENTIONED_SHARE * tree.samples as f64;
    if !is_mentioned(tree.incomplete_samples) {
        return Ok(());
    }

    writeln!(err, "warning: {} of the samples lack callers or names", percent(tree.incomplete_samples, tree))?;
    let mentioned = tree.incomplete.iter().filter(|part| is_mentioned(part.samples)).count();
    for part in tree.incomplete.iter().take(mentioned.max(1)) {
        let explanation = printable(&format!("{} {}", part.cause, part.remedy), usize::MAX);
        writeln!(err, "{:>9}  {explanation}", percent(part.samples, tree))?;
    }
    Ok(())
}

/// Returns a line that says where the samples come from, unless only the probe has had any.
fn sources(tree: &ProfileResponse) -> String {
    if tree.sources.iter().all(|part| part.source == ProfileSource::Probe) && tree.replaced_samples == 0 {
        return String::new();
    }

    let time = |samples: u64| duration(samples as f64 * tree.period_ns as f64);
    let name = |source| match source {
        ProfileSource::Probe => "the probe",
        ProfileSource::Pull => "pulled profiles",
        ProfileSource::Push => "pushed profiles",
    };
    let parts: Vec<_> =
        tree.sources.iter().map(|part| format!("{} from {}", time(part.samples), name(part.source))).collect();
    let replaced = match tree.replaced_samples {
        0 => String::new(),
        samples => {
            format!("; {} of other profiles are omitted, because the probe has sampled that time", time(samples))
        }
    };
    format!("{}{replaced}\n", parts.join(", "))
}

#[derive(Default)]
struct Sum {
    own: u64,
    total: u64,
    /// The part of `total` in which the function belongs to the trunk.
    in_trunk: u64,
}

/// Sums the samples by the indices of name and file. A recursive function counts once per stack.
fn sums(tree: &ProfileResponse) -> BTreeMap<(u64, u64), Sum> {
    let mut sums: BTreeMap<(u64, u64), Sum> = BTreeMap::new();
    for (at, &[parent, name, file, _, own, total]) in (0..).zip(&tree.nodes).skip(1) {
        let callers = std::iter::successors(Some(parent), |at| {
            tree.nodes.get(*at as usize).map(|node| node[0]).filter(|parent| parent < at)
        });
        let sum = sums.entry((name, file)).or_default();
        sum.own += own;
        if !callers.filter_map(|at| tree.nodes.get(at as usize)).any(|node| node[1..3] == [name, file]) {
            sum.total += total;
            sum.in_trunk += if tree.trunk.binary_search(&at).is_ok() { total } else { 0 };
        }
    }
    sums
}

fn functions(tree: &ProfileResponse, query: &ProfileQuery) -> io::Result<Vec<u8>> {
    let mut sums: Vec<_> = sums(tree).into_iter().collect();
    let all = sums.len() as u64;
    if query.sort == ProfileOrder::Total {
        sums.retain(|(_, sum)| 2 * sum.in_trunk <= sum.total);
    }
    sums.sort_by_key(|(_, sum)| {
        std::cmp::Reverse(if query.sort == ProfileOrder::Total { (sum.total, sum.own) } else { (sum.own, sum.total) })
    });
    let share = |count| percent(count, tree);
    let time = |count| duration(count as f64 * tree.period_ns as f64);
    let text = |texts: &[String], at: u64| {
        let whole = texts.get(at as usize).map_or("-", String::as_str);
        printable(&shortened(whole, TEXT_CHARACTERS), TEXT_CHARACTERS)
    };
    let row = |&((name, file), Sum { own, total, .. }): &((u64, u64), Sum)| {
        vec![share(own), share(total), time(total), text(&tree.names, name), text(&tree.files, file)]
    };
    let kind = if query.off_cpu { "off CPU" } else { "of CPU time" };
    let omitted = match all - sums.len() as u64 {
        0 => String::new(),
        omitted => format!("; {omitted} of the common trunk are shown only with --all-frames"),
    };
    let idle = match tree.idle_samples {
        0 => String::new(),
        samples => format!(", without {} of waiting for work", time(samples)),
    };
    let mut out =
        format!("{} {kind} in {}{omitted}{idle}\n{}\n", time(tree.samples), counted(all, "function"), sources(tree))
            .into_bytes();
    table(
        &[("SELF", Right), ("TOTAL", Right), ("TIME", Right), ("FUNCTION", Left), ("FILE", Left)],
        &sums.iter().take(ROWS).map(row).collect::<Vec<_>>(),
        &mut out,
    )?;
    Ok(out)
}
