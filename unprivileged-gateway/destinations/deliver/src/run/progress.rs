//! Saves how far each tenant has got, for the next run of the loop.
//!
//! The cursor stays with the slowest tenant, so a restart would otherwise repeat the others' records. The routing rules
//! decide which records a tenant has, so positions are kept in one [`Generation`] for each version of the rules.

use super::{DestinationLoop, Setup};
use logs::chunk::FileLabels;
use std::collections::BTreeSet;
use store::reader::progress::{Generation, Progress, ProgressFiles};
use store::reader::router::Router;

/// The number of versions of the rules whose progress is kept. Each costs a pass over the backlog after a restart.
const GENERATIONS_MAX: usize = 16;

pub(crate) struct SavedProgress {
    pub(crate) files: ProgressFiles,
    /// The rules of this run, without any positions.
    pub(crate) rules: Generation,
    /// What was last read or written.
    pub(crate) progress: Progress,
    /// The tenants that were behind when the last run ended.
    pub(super) were_behind: BTreeSet<String>,
}

impl SavedProgress {
    pub(crate) fn new(files: ProgressFiles, rules: Generation, progress: Progress) -> SavedProgress {
        let were_behind =
            progress.generations.iter().flat_map(|generation| generation.behind.keys().cloned()).collect();
        SavedProgress { files, rules, progress, were_behind }
    }

    /// Returns the earlier runs that got further than the cursor, each with the router of its time.
    pub(super) fn history(&self, setup: &Setup, cursor: u64) -> Vec<(Generation, Router)> {
        let mut history = Vec::new();
        for generation in self.progress.generations.iter().filter(|generation| generation.upto > cursor) {
            let labels = FileLabels { files: generation.labels.clone(), ..FileLabels::default() };
            if let Ok(router) = Router::new(&setup.id, &generation.routing, &labels, setup.signal) {
                let router = router.unwrap_or_else(|| Router::assembling(&setup.id, &labels, setup.signal));
                history.push((generation.clone(), router));
            }
        }
        history
    }
}

impl DestinationLoop {
    /// Writes the progress if it says more than the cursor.
    pub(super) fn save_progress(&mut self) {
        if self.tracker.is_empty() || !self.reading.is_current() {
            return;
        }

        let mut generations = self.saved.progress.generations.clone();
        if self.roster.has_tenants() || self.roster.fresh_first.is_some() {
            let mut current = self.generation();
            for earlier in generations.extract_if(.., |earlier| earlier.has_same_rules(&self.saved.rules)) {
                current.merge(&earlier);
            }
            generations.push(current);
        }

        let cursor = self.setup.log.cursor_synced(&self.setup.id).unwrap_or_default();
        generations.retain(|generation| generation.upto > cursor.seq);
        generations.drain(..generations.len().saturating_sub(GENERATIONS_MAX));

        let progress = Progress { counted: self.reading.counted(), generations, ..self.saved.progress.clone() };
        if progress == self.saved.progress {
            return;
        }
        match self.saved.files.write(&progress) {
            Ok(()) => self.saved.progress = progress,
            Err(error) => tracing::debug!(destination = %self.setup.id, %error, "failed to save the progress"),
        }
    }

    /// Returns the progress of this run: all records before `upto` are finished, except for the tenants in `behind`.
    fn generation(&self) -> Generation {
        // These records belong to no tenant, so every tenant is read again from them on.
        let unaccounted = self.rereads.unaccounted.as_ref().map(|unaccounted| unaccounted.frames.start);
        let upto = unaccounted.into_iter().chain(self.rejected.first_unowned()).fold(self.main.position.seq, u64::min);

        let positions = self.tenants.iter().filter_map(|(name, tenant)| Some((name, tenant.first_unfinished()?)));
        let behind = positions.filter(|(_, at)| *at < upto).map(|(name, at)| (name.to_string(), at)).collect();

        let overtaken = self.tenants.iter().map(|(name, tenant)| (name.to_string(), tenant.overtaken(upto)));
        let overtaken = overtaken.filter(|(_, ranges)| !ranges.is_empty()).collect();
        Generation { upto, behind, overtaken, ..self.saved.rules.clone() }
    }
}
