//! Searches the WALs of this node in the order of the records' own times, with the help of an index (ADR 31).
//!
//! | topic | module |
//! |---|---|
//! | reading records without decoding them | `walk` |
//! | the index of a segment | `table`, `filter`, `file` |
//! | keeping the indexes of all segments | `catalog` |
//! | finding one page | `scan`, `queries` |
//! | merging the pages of nodes | `part`; `traces` and [`ProfileSum`] sum up the results |
//! | the CPU that all of it may use | `worker` |
//!
//! Invariant: the index only decides which blocks are read. Every result comes from the WAL and passes the whole
//! filter, so a missing or damaged index costs time and nothing else. A search never holds back deletion.

mod catalog;
mod file;
mod filter;
mod part;
mod queries;
mod scan;
mod table;
mod traces;
mod walk;
mod worker;

pub use crate::profiles::transfer::ProfileSum;
pub use catalog::Storage;
pub use part::{Cursor, Order, PAGE_RECORDS_MAX, Paging, Part};
pub use queries::{Records, Request, SpanDetail};
pub use traces::TraceSummaries;
pub use worker::{Stopped, Turn};

use catalog::Catalog;
use std::sync::Arc;
use worker::Workers;

/// A cheaply cloneable handle to the indexes of all WALs, and to the threads that read them.
#[derive(Clone, Default)]
pub struct Searcher {
    catalog: Arc<Catalog>,
    workers: Workers,
}

impl Searcher {
    /// Returns this node's part of a page. Dropping the future stops the search.
    pub async fn search(&self, storage: Storage, request: Request) -> Result<Part, Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |turn| scan::page(&catalog, &storage, &request, turn)).await
    }

    /// Indexes the sealed segments that stay on the disk, and removes the indexes of deleted ones.
    pub async fn update_index(&self, storage: Storage) -> Result<(), Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |turn| catalog.update(&storage, telemetry::now_ns(), turn)).await
    }

    /// Runs other work that belongs to a search within the same limits of CPU.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Turn<'_>) -> Result<T, Stopped> + Send + 'static,
    ) -> Result<T, Stopped> {
        self.workers.run(work).await
    }
}
