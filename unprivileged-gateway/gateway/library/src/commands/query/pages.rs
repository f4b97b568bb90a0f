//! Fetches the pages of `gateway logs` and `gateway traces`, and reports what they lack.
//!
//! A search covers all nodes, oldest record first. `--follow` reads their WALs in order of arrival instead, so
//! that it misses no late record. So does a query of a gateway that is too old to have the search.

use super::{Failure, TIMEOUT, parameter, parameters, time, unknown_service};
use crate::cli::query::Listing;
use crate::commands::archive_read::ArchiveReport;
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::text::{counted, printable};
use api::{FieldsResponse, SearchPage, SearchTerms, Searched, StoredPage};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;
use view::disk::PAGE_RECORDS_MAX;

/// `--follow` polls with a cursor, because the event stream skips lines for a slow reader.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// Prints what a result lacks. Each node is named once.
#[derive(Default)]
pub(super) struct Warnings {
    named: BTreeSet<String>,
}

impl Warnings {
    /// Prints everything that a count lacks.
    pub(super) fn print_for_count(searched: &Searched, err: &mut dyn Write) -> io::Result<()> {
        note_deleted(searched, err)?;
        if searched.has_more {
            writeln!(err, "warning: the counts before {} are too low; shorten the range", time(searched.reached_ms))?;
        }
        Warnings::default().print(searched, err)
    }

    pub(super) fn print(&mut self, searched: &Searched, err: &mut dyn Write) -> io::Result<()> {
        for (name, error) in searched.nodes.iter().filter_map(|node| Some((&node.name, node.error.as_ref()?))) {
            if self.named.insert(name.clone()) {
                writeln!(
                    err,
                    "warning: the records of {} are missing: {}",
                    printable(name, 200),
                    printable(error, 500)
                )?;
            }
        }
        if searched.unreadable > 0 {
            let records = counted(searched.unreadable, "record");
            writeln!(err, "warning: skipped {records} that cannot be read: deleted, damaged, or on a disk that fails")?;
        }
        Ok(())
    }
}

fn note_deleted(searched: &Searched, err: &mut dyn Write) -> io::Result<()> {
    let Some(ms) = searched.deleted_before_ms else { return Ok(()) };
    writeln!(
        err,
        "note: no records before {} are stored; raise storage.retain to keep delivered records longer",
        time(ms)
    )
}

fn from_stored<T: Default>(page: StoredPage<T>) -> SearchPage<T> {
    let StoredPage { records, next, has_more, unreadable, held_since_ms, nodes } = page;
    let searched = Searched { has_more, unreadable, deleted_before_ms: held_since_ms, nodes, ..Searched::default() };
    SearchPage { records, next, searched }
}

/// Returns the parameters of the filters that lines and spans share.
pub(super) fn filters(listing: &Listing) -> String {
    let [grep, namespace, pod] = [&listing.grep, &listing.namespace, &listing.pod].map(parameter);
    format!("q={grep}&namespace={namespace}&pod={pod}")
}

/// LogQL with a mistake may find lines, but not those that Loki would.
pub(super) fn note_logql_mistake(client: &Client, listing: &Listing, err: &mut dyn Write) -> std::io::Result<()> {
    let Some(search) = listing.grep.as_ref().filter(|text| text.trim_start().starts_with(['{', '|', '!'])) else {
        return Ok(());
    };
    match client.get(&format!("search/terms?q={}", encode(search)), TIMEOUT) {
        Ok(SearchTerms { mistake: Some(mistake), .. }) if mistake.contains("LogQL") => {
            writeln!(err, "note: {}", printable(&mistake, 1000))
        }
        _ => Ok(()),
    }
}

/// Says how a search was understood, since a sign in pasted text may have a meaning.
pub(super) fn understood(client: &Client, records: &str, listing: &Listing) -> Option<String> {
    let search = encode(listing.grep.as_ref()?);
    let terms: SearchTerms = client.get(&format!("search/terms?records={records}&q={search}"), TIMEOUT).ok()?;
    let unknown_field = || {
        let records = if records == "lines" { records } else { "spans" };
        let path = format!("search/fields?records={records}&q={search}&{}", parameters(&listing.selection, &None));
        let fields: FieldsResponse = client.get(&path, TIMEOUT).ok()?;
        Some((fields.unknown?, fields.respelled))
    };
    if let Some((mistake, respelled)) = terms.mistake.map(|it| (it, terms.respelled)).or_else(unknown_field) {
        let meant = respelled.map(|search| format!(" Did you mean: {search}")).unwrap_or_default();
        return Some(printable(&format!("{mistake}{meant}"), 1000));
    }

    let [description, literal] = [terms.description, terms.literal?].map(|text| printable(&text, 1000));
    Some(format!("the search means: {description}; for the text as it is, search for {literal}"))
}

/// Calls `on_page` with the records of each page, oldest first. It returns whether any of them match. With `last`, the
/// time range contributes only that many records.
pub(super) fn each_page<T: DeserializeOwned + Default>(
    client: &Client,
    path: &str,
    listing: &Listing,
    last: Option<u32>,
    err: &mut dyn Write,
    mut on_page: impl FnMut(&[WithJson<T>]) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let Some(last) = last else { return fetch(client, path, listing, None, err, |records| on_page(&records)) };
    // The first of two equal parameters counts, so these limit both parts to their side of one moment.
    let now_ms = telemetry::unix_ms();
    let with =
        |parameter: String| if listing.follow { path.replacen('?', &format!("?{parameter}&"), 1) } else { path.into() };
    let mut records = Vec::new();
    let stored = Listing { follow: false, ..listing.clone() };
    fetch(client, &with(format!("to_ms={now_ms}")), &stored, Some(last as usize), err, |page| {
        records.extend(page);
        Ok(listing.follow || !records.is_empty())
    })?;
    records.reverse();
    on_page(&records)?;
    if !listing.follow {
        return Ok(());
    }
    fetch(client, &with(format!("from_ms={}", now_ms + 1)), listing, None, err, |records| on_page(&records))
}

fn finish_archive(report: &ArchiveReport, has_any: bool, err: &mut dyn Write) -> Result<(), Failure> {
    report.finish(err)?;
    if report.has_gaps() {
        return Err(Failure::Other("the records of the skipped objects are missing".into()));
    }
    if has_any {
        return Ok(());
    }
    let help = "widen the range with --since; the newest records reach the archive only after its `close_after`";
    Err(Failure::Other(format!("no records match; {help}")))
}

/// With `last`, only that many records are fetched, newest first.
fn fetch<T: DeserializeOwned + Default>(
    client: &Client,
    path: &str,
    listing: &Listing,
    last: Option<usize>,
    err: &mut dyn Write,
    mut on_page: impl FnMut(Vec<WithJson<T>>) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let order = if last.is_some() { "newest" } else { "oldest" };
    let mut path = format!("{path}&{}", filters(listing));
    path.extend(listing.archive.iter().map(|name| format!("&archive={}", encode(name))));
    let mut report = ArchiveReport::new();
    let mut wanted = last.unwrap_or(usize::MAX);
    let mut cursor = String::new();
    let mut has_any = false;
    let mut warnings = Warnings::default();
    loop {
        let page = if listing.follow {
            client.get(&format!("stored/{path}&cursor={cursor}"), TIMEOUT).map(from_stored)
        } else {
            let limit = wanted.min(PAGE_RECORDS_MAX);
            let path = format!("search/{path}&order={order}&limit={limit}&cursor={cursor}");
            client.get::<SearchPage<WithJson<T>>>(&path, TIMEOUT)
        };
        let SearchPage { records, next, searched } = page?;
        if cursor.is_empty() {
            note_deleted(&searched, err)?;
        }
        warnings.print(&searched, err)?;
        cursor = encode(&next);
        wanted = wanted.saturating_sub(records.len());
        has_any |= on_page(records)?;
        if let Some(read) = &searched.archive {
            report.add(read, err)?;
            if !searched.has_more || wanted == 0 {
                return finish_archive(&report, has_any, err);
            }
            report.progress(&format!("the search has reached {}", time(searched.reached_ms)), err)?;
        }
        match (searched.has_more && wanted > 0, listing.follow) {
            (true, _) => {}
            // The route responds at once when it has no new records, so the next request waits.
            (false, true) => std::thread::sleep(FOLLOW_INTERVAL),
            (false, false) if has_any && !path.starts_with("logs") => return Ok(()),
            (false, false) if has_any => return Ok(note_logql_mistake(client, listing, err)?),
            (false, false) => {
                let records = if path.starts_with("logs") { "lines" } else { "spans" };
                if let Some(note) = understood(client, records, listing) {
                    writeln!(err, "note: {note}")?;
                }
                let unknown = listing.selection.service.as_ref().and_then(|name| unknown_service(client, name));
                let help = unknown.unwrap_or_else(|| "use `--since all` to search all stored records".into());
                let why = listing.pod.as_ref().map(|pod| format!(", or ask `gateway why --pod {pod}`"));
                return Err(Failure::Other(format!("no records match; {help}{}", why.unwrap_or_default())));
            }
        }
    }
}
