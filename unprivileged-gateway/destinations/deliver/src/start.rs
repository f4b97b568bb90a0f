//! A destination as a component. It has one thread for each signal and shard, so that a slow transform or a stuck
//! backend never shares a thread with intake.
//!
//! The *progress* is what a loop saves besides its cursor. Each of its *generations* says how far the WAL was read
//! under one set of routing rules.

use crate::connection::Connection;
use crate::destination::{ConnectContext, DeliveryPolicy, EncoderContext, Encoders};
use crate::kinds;
use crate::run::concurrency_limit::ConcurrencyLimit;
use crate::run::{DestinationLoop, Roster, SavedProgress, Setup};
use crate::settings::DeliverySettings;
use crate::tenant_encoders::TenantEncoders;
use crate::transport::Transport;
use component::{Component, PrepareError, Prepared, Role, Task};
use config::Config;
use model::signal::Signal;
use net::client_tls::quic_config;
use net::http::SetupError;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::Ledger;
use store::backlog::{Backlog, BacklogSettings};
use store::budget::Budget;
use store::offers::Offers;
use store::quarantine::ItemFormat;
use store::reader::progress::{Generation, Progress, ProgressFiles, read_old};
use store::reader::rate_limit::RateLimit;
use store::reader::repeats::Repeats;
use store::reader::router::Router;
use store::reader::stall::StallWatch;
use store::saved_state::{Awaited, READ_RETRY_DELAY, wait_until_readable};
use store::{SignalLog, Store};
use tokio_util::sync::CancellationToken;

/// A destination with a backlog has stalled if it makes no attempt for this long beyond its `timeout`.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// What delivery shares with the rest of the gateway.
#[derive(Clone)]
pub struct DeliveryServices {
    pub store: Store,
    pub offers: Arc<Offers>,
    pub budget: Budget,
    /// If it is set, all requests go there and not to the network.
    pub transport: Option<Arc<dyn Transport>>,
}

impl DeliveryServices {
    pub fn new(store: Store, offers: Arc<Offers>, budget: Budget) -> DeliveryServices {
        DeliveryServices { store, offers, budget, transport: None }
    }
}

impl Component for DeliverySettings {
    type Services = DeliveryServices;
    const ROLE: Role = Role::Destination;

    fn name(&self) -> String {
        self.recipient.section()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        self.to().common().certificate_files()
    }

    fn prepare(&self, services: &DeliveryServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let shards = services.store.logs().filter(|shard| self.to().signals().contains(&shard.signal));
        let rate_limit = self.to().common().max_rate.map(RateLimit::new);
        let tasks: Result<Vec<Task>, SetupError> =
            shards.map(|shard| self.task(services, shard, rate_limit.clone(), stop)).collect();
        let limit = self.to().common().timeout + STALLED_AFTER;
        let mut watch = StallWatch::new(services.store.clone(), self.id().clone(), limit);
        Ok(Prepared { stall_check: Some(Box::new(move || watch.check())), ..tasks?.into() })
    }
}

/// The parts of a loop whose construction can fail. They are made before the old loop is stopped.
struct Checked {
    connection: Arc<dyn Connection>,
    router: Option<Router>,
    encoders: Encoders,
    policy: DeliveryPolicy,
    request_format: ItemFormat,
    rate_limit: Option<RateLimit>,
}

impl DeliverySettings {
    fn task(
        &self,
        services: &DeliveryServices,
        shard: &SignalLog,
        rate_limit: Option<RateLimit>,
        stop: &CancellationToken,
    ) -> Result<Task, SetupError> {
        let signal = shard.signal;
        let number = shard.shard;
        let destination = kinds::of(self.id().as_str(), self.to())?;
        let transport = services.transport.as_ref();
        let context = EncoderContext { settings: self, store: &services.store, signal, transport };
        let offers = Some(&*services.offers);
        let checked = Checked {
            connection: destination.connect(ConnectContext { offers, ..context.for_connection() })?,
            router: self.router(signal).map_err(|error| context.error(error))?,
            encoders: destination.encoders(context)?,
            policy: DeliveryPolicy::new(destination, self, signal),
            request_format: destination.request_format(),
            rate_limit,
        };

        let settings = self.clone();
        let store = services.store.clone();
        let budget = services.budget.clone();
        let stop = stop.clone();
        Ok(Task::thread(format!("{}/{}", self.id().name(), shard.log.name()), async move || {
            let shard = &store.shards(signal)[number];
            if let Some(delivery) = settings.new_loop(checked, &store, shard, &budget, stop).await {
                delivery.run().await;
            }
        }))
    }

    /// Returns what merges repeated log records, if anything does. Its rules are saved in the progress, so that the
    /// next run can finish counting the repeats that this one has begun.
    fn repeats(&self, shard: &SignalLog, files: &ProgressFiles, progress: &mut Progress) -> Option<Repeats> {
        let cursor = shard.log.cursor(self.id())?;
        if shard.signal != Signal::Logs {
            return None;
        }

        let read_upto = progress.generations.iter().map(|it| it.upto).fold(cursor.sent_upto, u64::max);
        let rules = progress.repeats.clone().followed_by(&self.to().routing(), cursor.seq, read_upto);
        let have_rules_changed = rules != progress.repeats;
        progress.repeats = rules;
        if have_rules_changed && let Err(error) = files.write(progress) {
            tracing::debug!(destination = %self.id(), %error, "failed to save the progress");
        }
        // The configuration's check has compiled the same conditions.
        Repeats::new(self.id(), &progress.repeats, &self.files).ok()?
    }

    /// Reads the progress, and prepares the encoders for their checkpoints. While the disk fails it waits, because both
    /// would otherwise be overwritten. Returns `None` if the destination is stopped meanwhile.
    async fn read_saved(
        &self,
        files: &ProgressFiles,
        encoders: &mut TenantEncoders,
        ledger: &Ledger,
        stop: &CancellationToken,
    ) -> Option<Progress> {
        let what = format!("the saved state of {}", self.id());
        let read = || Ok((files.read()?, files.handed_over_upto()?, encoders.find_saved()?));
        let report = |error: &_| ledger.failed_to_read(&what, error, READ_RETRY_DELAY);
        match wait_until_readable(&what, stop, read, report).await {
            Awaited::Read((progress, handed_over_upto, saved_tenants)) => {
                encoders.restore(saved_tenants, handed_over_upto);
                Some(progress)
            }
            Awaited::GivenUp => {
                encoders.restore_what_is_readable(files.handed_over_upto().unwrap_or(0));
                Some(files.read().unwrap_or_default())
            }
            Awaited::Stopped => None,
        }
    }

    /// Returns `None` if the destination is not registered in the WAL, or is stopped before it has begun.
    async fn new_loop(
        &self,
        checked: Checked,
        store: &Store,
        shard: &SignalLog,
        budget: &Budget,
        stop: CancellationToken,
    ) -> Option<DestinationLoop> {
        let id = self.id();
        let to = self.to();
        let files = ProgressFiles::new(store, &shard.log, id);
        let rules = Generation { routing: to.routing(), labels: self.files.files.clone(), ..Generation::default() };
        let ledger = shard.ledger(id)?;
        let mut encoders = TenantEncoders::new(self, checked.encoders, store, shard)?;
        let mut progress = self.read_saved(&files, &mut encoders, &ledger, &stop).await?;
        // Versions up to 0.3 saved the tenants' positions in another format.
        if progress == Progress::default() && to.tenant_choice().is_some() {
            progress.generations.extend(read_old(store, &shard.log, id, &rules));
        }

        let repeats = self.repeats(shard, &files, &mut progress);
        // Merging repeats and `fresh_first` need a router even if nothing is routed. Only a router accepts merged
        // frames, and assembles the lines of frames that are left for later.
        let fresh_first = to.common().fresh_first;
        let needs_router = repeats.is_some() || fresh_first.is_some();
        let mut router = checked.router;
        if needs_router && router.is_none() {
            router = Some(Router::assembling(id, &self.files, shard.signal));
        }

        let policy = checked.policy;
        if let Some(limits) = &policy.adaptive {
            ledger.account().remote.limits(limits.samples, limits.requests);
        }

        let roster = Roster {
            encoders,
            options: policy.retry,
            concurrency: policy.adaptive.as_ref().map(|limits| ConcurrencyLimit::new(limits.requests)),
            patience: to.tenant_choice().map(|choice| choice.patience),
            tenants_max: to.tenant_choice().map(|_| self.tenants_max),
            fresh_first,
        };
        let setup = Setup {
            id: id.clone(),
            signal: shard.signal,
            store: store.clone(),
            log: shard.log.clone(),
            rounds: shard.committer.rounds(),
            connection: checked.connection,
            request_format: checked.request_format,
            rate_limit: checked.rate_limit,
            unconfirmed_bytes: self.unconfirmed_bytes,
            recipient: self.recipient.clone(),
            router: router.map(Arc::new),
            repeats: repeats.map(Arc::new),
            backlog: Backlog::new(store, ledger.clone(), BacklogSettings::of(to, &self.files), stop.clone()),
            ledger,
            stop,
            files: self.files.clone(),
            assembler: policy.line_assembler(self),
        };
        Some(DestinationLoop::new(setup, roster, SavedProgress::new(files, rules, progress), budget.for_delivery()))
    }
}

/// Checks the certificates and headers of every destination in `config` but the archives, without starting any.
pub fn validate(config: &Config) -> Result<(), SetupError> {
    for (name, to) in config.send.all().filter(|(_, to)| to.facts().archive.is_none()) {
        let destination = format!("{}/{name}", to.kind());
        if let Some(gateway) = to.facts().gateway {
            let loaded = gateway.tls.as_ref().map(|tls| quic_config(&tls.into(), &[])).transpose();
            loaded.map_err(|source| SetupError::Tls { destination, source })?;
            continue;
        }
        for signal in to.signals() {
            kinds::of(&destination, to)?.connect(ConnectContext::new(&destination, to, *signal))?;
        }
    }
    Ok(())
}
