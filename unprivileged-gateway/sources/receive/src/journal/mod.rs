//! Reads the system journal: for each source a thread runs journalctl, and appends its output to the WAL.
//!
//! Each boot is read by itself, from a position of its own ([`position`]). The boots that have unread entries are read
//! first, the oldest first, and then the running one is followed. [`other_boots`] finds what other machines add later.
//! Each of the journal's [`namespaces`] has a reader of its own.
//!
//! Limitation: what the journal has deleted before it was read is lost. A volatile journal loses at each boot what was
//! written after the gateway had stopped.

pub mod access;
mod cursor;
mod entry;
mod export;
mod journalctl;
mod labels;
mod namespaces;
mod other_boots;
mod position;
mod reader;
mod reading;
mod unit_name;

use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, Journal, JournalSource};
use journalctl::Journalctl;
use labels::EntryLabels;
use logs::parse::Parser;
use model::signal::Signal;
use namespaces::Namespaces;
use position::Positions;
use reader::Reader;
use store::{Intake, destinations_of};
use telemetry::source::Source;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// All journal sources, which are the keys `journal`, `journals` and `parse` of `logs`.
#[derive(PartialEq)]
pub(crate) struct JournalSettings(Vec<SourceSettings>);

#[derive(Clone, PartialEq)]
struct SourceSettings {
    /// The key in `logs.journals`, or `None` for `logs.journal`.
    name: Option<String>,
    journal: Journal,
    parser: Option<logs::parse::Settings>,
}

impl JournalSettings {
    pub(crate) fn of(config: &Config) -> Option<JournalSettings> {
        let logs = config.logs.as_ref()?;
        if destinations_of(config, Signal::Logs).is_empty() {
            return None;
        }
        let settings = |JournalSource { name, settings }| SourceSettings {
            name: name.map(str::to_owned),
            journal: Journal::clone(settings),
            parser: logs.journal_parser(settings),
        };
        let sources: Vec<SourceSettings> = logs.journal_sources().map(settings).collect();
        (!sources.is_empty()).then_some(JournalSettings(sources))
    }
}

impl Component for JournalSettings {
    type Services = Intake;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "logs.journal".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::Journal]
    }

    fn prepare(&self, intake: &Intake, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let runtime = Handle::current();
        let mut tasks = Vec::new();
        for source in &self.0 {
            let (reader, labels) = source.reader(intake, &runtime, stop)?;
            tasks.push(Task::Blocking { name: "journal".into(), work: Box::new(move || reader.run(labels)) });
            let namespaces = Namespaces {
                source: source.clone(),
                intake: intake.clone(),
                runtime: runtime.clone(),
                stop: stop.clone(),
            };
            tasks.push(Task::Blocking { name: "journal-spaces".into(), work: Box::new(move || namespaces.run()) });
        }
        Ok(tasks.into())
    }
}

impl SourceSettings {
    fn as_source(&self) -> JournalSource<'_> {
        JournalSource { name: self.name.as_deref(), settings: &self.journal }
    }

    fn reader(
        &self,
        intake: &Intake,
        runtime: &Handle,
        stop: &CancellationToken,
    ) -> Result<(Reader, EntryLabels), String> {
        let source = self.as_source();
        let path = source.path();
        let labels = EntryLabels::new(&self.journal).map_err(|bad| format!("`{path}.relabel`: {}", bad.why))?;
        let parser = self.parser.as_ref().and_then(|it| Parser::new("", it, &[], &mut Default::default()).ok());
        let reader = Reader {
            multiline: parser.and_then(|parser| parser.multiline().cloned()),
            wanted: entry::wanted(&labels),
            journalctl: Journalctl { journal: self.journal.clone(), path },
            positions: Positions {
                source_id: position::source_id(source),
                intake: intake.clone(),
                runtime: runtime.clone(),
            },
            stored_name: source.stored_name(),
            intake: intake.clone(),
            telemetry: intake.store().telemetry().clone(),
            stop: stop.clone(),
        };
        Ok((reader, labels))
    }
}

#[cfg(test)]
mod tests;
