//! Finds which stored records of this node match a search, or how many (ADR 40).
//!
//! | topic | module |
//! |---|---|
//! | reading records without decoding them | `walk` |
//! | the index of a segment | `table`, `summary`, `file`, and the crate `bloom` |
//! | keeping the indexes of all segments | `catalog`; `follower` indexes the newest |
//! | the one walk that every record gets in advance | `pass` |
//! | what matches a search | `queries` |
//! | since when a node holds records | `held` |
//! | one page in the order of the records' times, or of their arrival | `scan`, `arrival` |
//! | one page of an archive | `frame_page` |
//! | counting | `count` |
//! | the queries of the local view, which read only the newest frames | `recent` |
//! | the frames that a release reads | `release` |
//! | merging the pages of nodes | `part`; `traces` and [`ProfileSum`] sum up the results |
//! | the CPU that all of it may use | `worker` |
//!
//! Invariant: the index only decides which blocks are read. Every result passes the whole filter, and a summary
//! equals the count of its records, so a missing or damaged index costs time and nothing else. A search never holds
//! back deletion.

pub mod arrival;
mod catalog;
mod count;
mod file;
mod follower;
mod frame_page;
mod held;
mod part;
mod pass;
mod queries;
pub(crate) mod recent;
mod release;
mod scan;
mod summary;
mod table;
mod traces;
mod walk;
mod worker;

pub use crate::profiles::transfer::ProfileSum;
pub use catalog::Storage;
pub use count::{Aggregation, Round, Sums};
pub use frame_page::FramePage;
pub use part::{Cursor, Order, PAGE_RECORDS_MAX, Paging, Part};
pub(crate) use pass::Pass;
pub use queries::{Records, Request, SpanDetail};
pub use traces::TraceSummaries;
pub use worker::{Stopped, Turn};

use catalog::Catalog;
use std::sync::Arc;
use worker::Workers;

/// A cheaply cloneable handle to the indexes of all WALs, and to the threads that read them.
#[derive(Clone)]
pub struct Searcher {
    catalog: Arc<Catalog>,
    workers: Workers,
    pub(crate) round_time: std::time::Duration,
}

impl Default for Searcher {
    fn default() -> Searcher {
        Searcher { catalog: Arc::default(), workers: Workers::default(), round_time: count::ROUND_TIME }
    }
}

impl Searcher {
    /// Returns this node's part of a page. Dropping the future stops the search.
    pub async fn search(&self, storage: Storage, request: Request) -> Result<Part, Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |turn| scan::page(&catalog, &storage, &request, turn)).await
    }

    /// Counts for about a second. `cursor` is the `next` of the previous round.
    pub async fn count(
        &self,
        storage: Storage,
        request: Request,
        aggregation: Aggregation,
        cursor: Option<u64>,
    ) -> Result<Round, Stopped> {
        let searcher = self.clone();
        self.run(move |turn| count::round(&searcher, &storage, &request, &aggregation, cursor, turn)).await
    }

    /// Indexes the sealed segments that stay on the disk, and removes the indexes of deleted ones. It adds the texts of
    /// those that have been searched for one.
    pub async fn update_index(&self, storage: Storage) -> Result<(), Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |turn| catalog.update(&storage, telemetry::now_ns(), turn)).await
    }

    /// Only removes the indexes of deleted segments.
    pub async fn remove_unused_indexes(&self, storage: Storage) -> Result<(), Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |_| {
            catalog.remove_unused(&storage);
            Ok(())
        })
        .await
    }

    /// Like [`Searcher::update_index`], as if every segment had been searched for a text long ago.
    #[cfg(test)]
    pub(crate) async fn index_texts(&self, storage: Storage) -> Result<(), Stopped> {
        self.catalog.want_all_texts(&storage);
        self.update_index(storage).await
    }

    /// Like [`Searcher::update_index`], at another time.
    #[cfg(test)]
    pub(crate) async fn update_index_at(&self, storage: Storage, now: u64) -> Result<(), Stopped> {
        let catalog = self.catalog.clone();
        self.run(move |turn| catalog.update(&storage, now, turn)).await
    }

    /// Runs other work that belongs to a search within the same limits of CPU.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Turn<'_>) -> Result<T, Stopped> + Send + 'static,
    ) -> Result<T, Stopped> {
        self.workers.run(work).await
    }
}
