//! Reads the namespaces of a journal, to which units with `LogNamespace` write.
//!
//! Each has a journald of its own, which writes to the directory `MACHINE.NAMESPACE`. Their entries have no common
//! order, so each directory is read like a source of its own, with its own positions.
//!
//! Limitation: at most [`NAMESPACES_MAX`] are read, because each needs a journalctl. The others are a problem.

use super::{SourceSettings, access};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread::{Scope, ScopedJoinHandle};
use std::time::Duration;
use store::Intake;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

const SEARCH_EVERY: Duration = Duration::from_secs(10);
const NAMESPACES_MAX: usize = 64;

pub(super) struct Namespaces {
    pub(super) source: SourceSettings,
    pub(super) intake: Intake,
    pub(super) runtime: Handle,
    pub(super) stop: CancellationToken,
}

/// The reader of one namespace. It stops when this is dropped.
struct Running<'scope> {
    thread: ScopedJoinHandle<'scope, ()>,
    _stop: DropGuard,
}

impl Namespaces {
    /// Keeps a reader running for each namespace until the stop signal. A panic of one ends them all.
    pub(super) fn run(self) {
        std::thread::scope(|scope| {
            let mut readers = BTreeMap::new();
            while !self.stop.is_cancelled() && !readers.values().any(|it: &Running<'_>| it.thread.is_finished()) {
                self.update(scope, &mut readers);
                let _ =
                    self.runtime.block_on(async { tokio::time::timeout(SEARCH_EVERY, self.stop.cancelled()).await });
            }
        });
    }

    fn update<'scope>(&self, scope: &'scope Scope<'scope, '_>, readers: &mut BTreeMap<PathBuf, Running<'scope>>) {
        // The reader of the main journal reports a directory that cannot be listed.
        let Ok(directories) = access::namespaces(&self.source.journal) else { return };
        readers.retain(|directory, _| directories.contains(directory));

        for directory in directories {
            if readers.contains_key(&directory) {
                continue;
            }
            let started = if readers.len() < NAMESPACES_MAX {
                self.start(scope, directory.clone())
            } else {
                Err(format!("there are more than {NAMESPACES_MAX} namespaces"))
            };
            match started {
                Ok(reader) => _ = readers.insert(directory, reader),
                Err(why) => self.report(&format!("{} is not read: {why}", directory.display())),
            }
        }
    }

    fn start<'scope>(&self, scope: &'scope Scope<'scope, '_>, directory: PathBuf) -> Result<Running<'scope>, String> {
        let mut source = self.source.clone();
        source.journal.directory = Some(directory);
        let stop = self.stop.child_token();
        let (reader, labels) = source.reader(&self.intake, &self.runtime, &stop)?;
        let thread = std::thread::Builder::new().name("journal".into()).spawn_scoped(scope, move || reader.run(labels));
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Running { thread, _stop: stop.drop_guard() })
    }

    fn report(&self, text: &str) {
        let path = self.source.as_source().path();
        let remedy = "Add an entry to `logs.journals` with that `directory`.";
        let finding = Finding::new(Kind::JournalUnreadable, &path, text, remedy);
        let problems = self.intake.store().telemetry().problems();
        problems.note(finding.caused_by(format!("namespaces of {path}")), EVENT_LIFETIME);
    }
}
