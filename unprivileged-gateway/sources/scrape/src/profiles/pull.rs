//! Fetches a target's profile, validates it and appends it.

use super::response::profiles;
use crate::client::{Client, TargetConnection};
use crate::scrape_loop::{ScheduledScrape, ScrapeFailure, TargetTask};
use crate::unsynced::{self, Unsynced};
use bytes::Bytes;
use discovery::Target;
use discovery::profile_jobs::Profile;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use pprof::PreviousProfile;
use std::sync::Arc;
use store::intake::{FrameSink, IncomingFrame};
use telemetry::Telemetry;
use telemetry::scrape::PullTarget;
use telemetry::source::Source;

/// Fetches profiles into the WAL.
pub(crate) struct Puller<I> {
    pub(crate) client: Client,
    pub(crate) intake: I,
    pub(crate) telemetry: Telemetry,
}

/// A target's state from one profile to the next.
#[derive(Default)]
pub(crate) struct PullState {
    connection: TargetConnection,
    before: PreviousProfile,
    is_failing: bool,
    counted: Option<Arc<PullTarget>>,
}

/// Returns the name that all targets of one pod share, because usually only one of its ports serves profiles.
fn program(target: &Target) -> String {
    let found = target.discovered.labels();
    match (found.get("__meta_kubernetes_namespace"), found.get("__meta_kubernetes_pod_name")) {
        (_, "") => target.address.to_string(),
        (namespace, pod) => format!("{namespace}/{pod}"),
    }
}

impl<I: FrameSink> TargetTask for Puller<I> {
    type Memory = PullState;

    async fn fetch(&self, scrape: &ScheduledScrape, state: &mut PullState) -> Result<(), ScrapeFailure> {
        let result = self.pull(scrape, state).await;
        let watched = &scrape.watched;

        // Unlike a scrape, a pull has no series `up` that would show its failure.
        let error = if let Err(ScrapeFailure::Target(error)) = &result { Some(error) } else { None };
        let scrapes = self.telemetry.scrapes();
        let counted =
            state.counted.get_or_insert_with(|| scrapes.add_pull_target(watched.job.clone(), program(&watched.target)));
        scrapes.profile_pulled(counted, error.is_some());
        if let Some(error) = error.filter(|_| !state.is_failing) {
            tracing::warn!(job = &*watched.job, url = watched.target.masked_url(), error, "cannot fetch a profile");
        }
        state.is_failing = error.is_some();
        result
    }

    /// Profiles have no staleness markers.
    async fn target_removed(&self, _: &ScheduledScrape, _: PullState) {}
}

impl<I: FrameSink> Puller<I> {
    async fn pull(&self, scrape: &ScheduledScrape, state: &mut PullState) -> Result<(), ScrapeFailure> {
        let watched = &scrape.watched;
        let bad = |text: &str| ScrapeFailure::Target(text.to_owned());
        if let Some(why) = &watched.forbidden {
            return Err(ScrapeFailure::Target(why.to_string()));
        }
        let profile = type_of(&watched.job).ok_or_else(|| bad("the job has no profile type"))?;
        let profile = profile.at(&watched.target.path);
        let mut target = Target::clone(&watched.target);
        if profile.is_timed() {
            // The target measures before it responds.
            target.timeout += target.interval;
        }
        let response =
            self.client.get(&target, &watched.settings, "application/octet-stream", &mut state.connection).await;
        let response = response?;
        if response.is_cut {
            return Err(bad("the profile is larger than `memory.budget`"));
        }
        let mut before = std::mem::take(&mut state.before);
        let work = tokio::task::spawn_blocking(move || {
            let converted = profiles(profile, &response.content_type, &response.body, &mut before);
            drop(response);
            (converted, before)
        });
        let (converted, before) =
            work.await.map_err(|_| bad("parsing the profile panicked; resetting the target's state"))?;
        state.before = before;
        for body in converted.map_err(ScrapeFailure::Target)? {
            self.keep(scrape, profile, body).await.map_err(|text| ScrapeFailure::Ours("refused", text))?;
        }
        Ok(())
    }

    /// Appends to the WAL and waits for the sync. Fails if the WAL refuses the profile, which is then lost.
    async fn keep(&self, scrape: &ScheduledScrape, profile: Profile, body: Bytes) -> Result<(), String> {
        let target = &scrape.watched.target;
        let mut labels: Vec<(String, String)> =
            target.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        labels.push(("__name__".to_owned(), profile.name().to_owned()));
        if profile.is_difference() {
            // Otherwise Pyroscope would compute the difference again.
            labels.push(("__delta__".to_owned(), "false".to_owned()));
        }
        let length = body.len() as u64;
        let frame = IncomingFrame {
            signal: Signal::Profiles,
            kind: FrameKind::Pprof,
            items: 1,
            intake_meta: IntakeMetadata {
                received_at: u64::try_from(scrape.at_ms).unwrap_or(0) * 1_000_000,
                peer: target.masked_url(),
                enrichment: labels,
                source: "pull".into(),
                ..IntakeMetadata::default()
            },
            body: vec![body],
            source: Source::Scrape,
            origin: None,
        };

        let (intake, telemetry) = (self.intake.clone(), self.telemetry.clone());
        let append = async move {
            intake.accept(frame).await.inspect_err(|refusal| {
                telemetry.dropped(Signal::Profiles, &format!("scrape_{}", refusal.reason.name()), 1);
            })?;
            telemetry.accepted(Source::Scrape, Signal::Profiles, 1, length);
            Ok(())
        };
        let deadline = unsynced::deadline(tokio::time::Instant::now(), target.interval);
        Unsynced::default().wait(deadline, append).await.map_err(|why| format!("the profile was dropped: {why}"))
    }
}

/// Returns the profile type of a job named `profiles/TYPE` or `profiles/TYPE/...`.
fn type_of(job: &str) -> Option<Profile> {
    let word = job.strip_prefix("profiles/")?.split('/').next()?;
    Profile::ALL.into_iter().find(|profile| profile.word() == word)
}
