//! Gives each tenant of a delivery loop its encoding. One that depends on earlier frames is the tenant's own, and has
//! checkpoints on the disk. Any other is shared.

use crate::checkpoints::StatePlace;
use crate::encoding::Encoding;
use crate::remote_write::series::SeriesEncoder;
use crate::series_as_otlp::SeriesAsOtlp;
use crate::settings::DeliverySettings;
use config::{Compression, DestinationKind, DestinationRef, Offer};
use metrics::remote_write::Options;
use metrics::translate::TranslateOptions;
use model::signal::Signal;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use store::{Ledger, SignalLog, Store};

/// The directory, within that of the destination, that has one for each tenant but the default one.
const TENANTS: &str = "tenants";

enum Kind {
    /// The encoding, and its [`Encoding::format`].
    Shared(Rc<RefCell<Encoding>>, &'static str),
    Series(Box<Options>, TranslateOptions, Arc<Ledger>),
    SeriesAsOtlp(Compression),
}

pub(crate) struct Encodings {
    kind: Kind,
    /// The place of the default tenant's state, at the cursor.
    place: StatePlace,
    default_tenant: String,
}

impl Encodings {
    /// `series` are the options of a remote-write destination. Returns `None` for another gateway.
    pub(crate) fn new(
        settings: &DeliverySettings,
        series: Option<Options>,
        store: &Store,
        shard: &SignalLog,
        handed_over_upto: u64,
    ) -> Option<Encodings> {
        let id = settings.id();
        let (kind, parent) = match settings.to() {
            DestinationRef::RemoteWrite(to) | DestinationRef::Prometheus(Offer { writer: to, .. }) => {
                let ledger = shard.ledger(id)?;
                ledger.account().remote.limits(to.limits.samples, to.limits.requests);
                let parent = if settings.to().kind() == DestinationKind::Prometheus { "offered-sums" } else { "sums" };
                (Kind::Series(Box::new(series?), settings.translation.clone(), ledger), parent)
            }
            DestinationRef::Otlp(to) if to.series && shard.signal == Signal::Metrics => {
                (Kind::SeriesAsOtlp(to.compression), "starts")
            }
            _ => {
                let encoding = Encoding::stateless(settings, store, shard.signal)?;
                let format = encoding.format();
                (Kind::Shared(Rc::new(encoding.into()), format), "")
            }
        };
        let place = StatePlace {
            volume: store.directory().volume().clone(),
            directory: format!("{parent}/{}", id.name()),
            log: shard.log.clone(),
            id: id.clone(),
            position: shard.log.cursor(id)?.seq,
            handed_over_upto,
        };
        let encodings = Encodings { kind, place, default_tenant: settings.to().routing().default };
        if let Some(was) = settings.recipient.previous_name().filter(|_| encodings.have_state()) {
            encodings.follow_rename(parent, was);
        }
        Some(encodings)
    }

    fn follow_rename(&self, parent: &str, was: &str) {
        let StatePlace { volume, directory, id, .. } = &self.place;
        let names = volume.directories(parent);
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if has(was)
            && !has(id.name())
            && let Err(error) = volume.rename_directory(&format!("{parent}/{was}"), directory)
        {
            tracing::error!(destination = %id, %error, "failed to rename the checkpoints; delta sums begin again");
        }
    }

    pub(crate) fn have_state(&self) -> bool {
        !matches!(self.kind, Kind::Shared(..))
    }

    /// Returns the format of a rejected request in the quarantine.
    pub(crate) fn format(&self) -> &'static str {
        match &self.kind {
            Kind::Shared(_, format) => format,
            Kind::SeriesAsOtlp(_) => "otlp",
            Kind::Series(..) => "series",
        }
    }

    /// Returns the tenants that have checkpoints.
    pub(crate) fn tenants_with_state(&self) -> Vec<String> {
        let has_tenants = self.have_state() && !self.default_tenant.is_empty();
        let directory = format!("{}/{TENANTS}", self.place.directory);
        if has_tenants { self.place.volume.directories(&directory) } else { Vec::new() }
    }

    /// Returns the position from which the WAL must be read, so that the encodings have their state at the cursor.
    pub(crate) fn resume_at(&self) -> u64 {
        if self.have_state() { self.place.resume_at() } else { self.place.position }
    }

    pub(crate) fn at_start(&self, tenant: &str) -> Rc<RefCell<Encoding>> {
        self.at(tenant, self.place.position)
    }

    /// Returns a tenant's encoding with its newest checkpoint that is not beyond `position`.
    pub(crate) fn at(&self, tenant: &str, position: u64) -> Rc<RefCell<Encoding>> {
        let mut place = StatePlace { position, ..self.place.clone() };
        if tenant != self.default_tenant {
            place.directory += &format!("/{TENANTS}/{tenant}");
        }
        let encoding = match &self.kind {
            Kind::Shared(encoding, _) => return encoding.clone(),
            Kind::Series(options, translation, ledger) => {
                let encoder = SeriesEncoder::new(Options::clone(options), translation.clone(), place, ledger.clone());
                Encoding::Series(Box::new(encoder))
            }
            Kind::SeriesAsOtlp(compression) => Encoding::Otlp(Some(Box::new(SeriesAsOtlp::open(place))), *compression),
        };
        Rc::new(encoding.into())
    }
}
