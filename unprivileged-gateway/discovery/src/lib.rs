//! What there is to scrape: targets from the configuration, from files, from DNS and from Kubernetes.
//!
//! Each provider publishes its [`Job`]s of [`Target`]s on the [`Board`], replacing its previous ones. Scrape loops compare jobs by
//! identity, so an unchanged job costs nothing. [`relabel`] is the last step of every provider.

pub mod access;
pub mod annotated;
pub mod annotated_profiles;
pub mod dry_run;
mod duration;
pub mod file_sd;
pub mod job;
mod job_template;
pub mod kubernetes;
mod kubernetes_labels;
pub mod monitor;
pub mod relabel;
pub mod static_targets;
mod synthetic_pods;

pub use access::{Access, Credential, Pem, Tls};
pub use job::{Alone, Dropped, Job, Limits, Owner, Protocol, Settings, Target};
pub use relabel::{Discovered, Preset, Source};

use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// All jobs by their id.
pub type Jobs = BTreeMap<Arc<str>, Arc<Job>>;

/// The notice board. Cheap to clone; all clones are the same board.
#[derive(Clone, Debug)]
pub struct Board {
    /// By provider.
    sheets: Arc<watch::Sender<BTreeMap<&'static str, Arc<Jobs>>>>,
}

impl Default for Board {
    fn default() -> Board {
        Board { sheets: Arc::new(watch::Sender::new(BTreeMap::new())) }
    }
}

impl Board {
    /// Replaces everything that `provider` had pinned up. Jobs that did not change should be the same `Arc` as before.
    pub fn publish(&self, provider: &'static str, jobs: Jobs) {
        self.sheets.send_modify(|sheets| {
            sheets.insert(provider, Arc::new(jobs));
        });
    }

    /// To be told of changes; read the board with [`Board::jobs`] then.
    pub fn changes(&self) -> watch::Receiver<BTreeMap<&'static str, Arc<Jobs>>> {
        self.sheets.subscribe()
    }

    /// Every job of every provider. Ids are unique because each provider begins its own with its kind.
    pub fn jobs(&self) -> Jobs {
        self.sheets.borrow().values().flat_map(|jobs| jobs.iter().map(|(id, job)| (id.clone(), job.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_provider_replaces_its_own_sheet_and_no_other() {
        let board = Board::default();
        let mut changes = board.changes();
        let jobs = |ids: &[&str]| -> Jobs {
            ids.iter().map(|id| (Arc::from(*id), Arc::new(Job::new(id, Settings::default(), Vec::new())))).collect()
        };
        board.publish("static", jobs(&["static/a", "static/b"]));
        board.publish("files", jobs(&["files/c"]));
        changes.changed().await.expect("the board lives");
        board.publish("static", jobs(&["static/b"]));
        let ids: Vec<String> = board.jobs().keys().map(|id| id.to_string()).collect();
        assert_eq!(ids, ["files/c", "static/b"]);
    }
}
