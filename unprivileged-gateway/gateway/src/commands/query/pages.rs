//! Fetches the pages of `gateway logs` and `gateway traces`, and reports what they lack.
//!
//! A search covers all nodes, oldest record first. `--follow` reads this gateway's WAL in order of arrival instead, so
//! that it misses no late record. So does a query of a gateway that is too old to have the search.

use super::{Failure, TIMEOUT, parameter, time, unknown_service};
use crate::cli::query::Listing;
use crate::commands::client::{Client, ClientError, WithJson, encode};
use crate::commands::text::{counted, printable};
use api::{SearchPage, Searched, StoredPage};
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
            writeln!(err, "warning: skipped {records} that became unreadable through deletion or damage")?;
        }
        Ok(())
    }
}

/// Whether the gateway is from a release without `/api/v1/search`.
pub(super) fn has_no_search(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status: 404, message, .. } if message == "unknown API path")
}

fn from_stored<T: Default>(page: StoredPage<T>) -> SearchPage<T> {
    let StoredPage { records, next, has_more, unreadable, held_since_ms } = page;
    let searched = Searched { has_more, unreadable, deleted_before_ms: held_since_ms, ..Searched::default() };
    SearchPage { records, next, searched }
}

/// Calls `on_page` with the records of each page. It returns whether any of them match.
pub(super) fn each_page<T: DeserializeOwned + Default>(
    client: &Client,
    path: &str,
    listing: &Listing,
    err: &mut dyn Write,
    mut on_page: impl FnMut(&[WithJson<T>]) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let [grep, namespace, pod] = [&listing.grep, &listing.namespace, &listing.pod].map(parameter);
    let path = format!("{path}&q={grep}&namespace={namespace}&pod={pod}&order=oldest&limit={PAGE_RECORDS_MAX}");
    let mut cursor = String::new();
    let mut has_any = false;
    let mut warnings = Warnings::default();
    let mut is_search = !listing.follow;
    loop {
        let path = format!("{path}&cursor={cursor}");
        let page = if is_search {
            client.get::<SearchPage<WithJson<T>>>(&format!("search/{path}"), TIMEOUT)
        } else {
            client.get(&format!("stored/{path}"), TIMEOUT).map(from_stored)
        };
        // An older gateway would ignore the namespace and the pod.
        if is_search && namespace.is_empty() && pod.is_empty() && page.as_ref().is_err_and(has_no_search) {
            is_search = false;
            continue;
        }
        let SearchPage { records, next, searched } = page?;
        if let Some(ms) = searched.deleted_before_ms.filter(|_| cursor.is_empty()) {
            let help = "raise storage.retain to keep delivered records longer";
            writeln!(err, "note: no records before {} are stored; {help}", time(ms))?;
        }
        warnings.print(&searched, err)?;
        has_any |= on_page(&records)?;
        cursor = encode(&next);
        match (searched.has_more, listing.follow) {
            (true, _) => {}
            // The route responds at once when it has no new records, so the next request waits.
            (false, true) => std::thread::sleep(FOLLOW_INTERVAL),
            (false, false) if has_any => return Ok(()),
            (false, false) => {
                let unknown = listing.selection.service.as_ref().and_then(|name| unknown_service(client, name));
                let help = unknown.unwrap_or_else(|| "use `--since all` to search all stored records".into());
                return Err(Failure::Other(format!("no records match; {help}")));
            }
        }
    }
}
