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
            // If the saved rules no longer compile, their progress is ignored, and their records are sent again.
            if let Ok(router) = Router::new(&setup.id, &generation.routing, &labels, setup.signal) {
                // Rules without a route have no router. Its substitute gives all records to one unnamed tenant.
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
        // With an empty tracker, the cursor has passed all that was read. A loop that is not current has been replaced,
        // and must not overwrite its successor's progress.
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
        // Two kinds of unfinished records belong to no tenant, so `upto` must stop before them: those whose outcome was
        // lost (unaccounted), and those that wait for the quarantine without a tenant (unowned).
        let mut upto = self.main.position.seq;
        if let Some(unaccounted) = &self.rereads.unaccounted {
            upto = upto.min(unaccounted.frames.start);
        }
        if let Some(first_unowned) = self.rejected.first_unowned() {
            upto = upto.min(first_unowned);
        }

        let positions = self.tenants.iter().filter_map(|(name, tenant)| Some((name, tenant.first_unfinished()?)));
        let behind = positions.filter(|(_, at)| *at < upto).map(|(name, at)| (name.to_string(), at)).collect();

        // With `fresh_first`, a tenant that is behind may also have finished some ranges of newer frames.
        let overtaken = self.tenants.iter().map(|(name, tenant)| (name.to_string(), tenant.overtaken(upto)));
        let overtaken = overtaken.filter(|(_, ranges)| !ranges.is_empty()).collect();
        Generation { upto, behind, overtaken, ..self.saved.rules.clone() }
    }
}
