//! Gives each tenant of a delivery loop its encoder. One that depends on earlier frames is the tenant's own, and has
//! checkpoints on the disk. Any other is shared.

use crate::checkpoints::StatePlace;
use crate::destination::{Encoders, OpenEncoder};
use crate::encoder::Encoder;
use crate::settings::DeliverySettings;
use model::envelope::FrameKind;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use store::{Ledger, SignalLog, Store, frame_codec};
use wal::Frame;

/// The directory, within that of the destination, that has one for each tenant but the default one.
const TENANTS: &str = "tenants";

pub(crate) type EncoderHandle = Rc<RefCell<Box<dyn Encoder>>>;

enum Sharing {
    Shared(EncoderHandle),
    PerTenant(OpenEncoder, FrameKind, Arc<Ledger>),
}

pub(crate) struct TenantEncoders {
    sharing: Sharing,
    /// The place of the default tenant's state, at the cursor.
    place: StatePlace,
    default_tenant: String,
}

impl TenantEncoders {
    /// Returns `None` if the destination is not registered in the WAL.
    pub(crate) fn new(
        settings: &DeliverySettings,
        encoders: Encoders,
        store: &Store,
        shard: &SignalLog,
        handed_over_upto: u64,
    ) -> Option<TenantEncoders> {
        let id = settings.id();
        let (sharing, parent) = match encoders {
            // A shared encoder has no checkpoints, so its directory is never used.
            Encoders::Shared(encoder) => (Sharing::Shared(Rc::new(encoder.into())), ""),
            Encoders::PerTenant { directory, changed_by, open } => {
                (Sharing::PerTenant(open, changed_by, shard.ledger(id)?), directory)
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

        let encoders = TenantEncoders { sharing, place, default_tenant: settings.to().routing().default };
        if let Some(was) = settings.recipient.previous_name()
            && encoders.have_state()
        {
            encoders.follow_rename(parent, was);
        }
        Some(encoders)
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
        matches!(self.sharing, Sharing::PerTenant(..))
    }

    pub(crate) fn are_changed_by(&self, frame: &Frame) -> bool {
        let Sharing::PerTenant(_, changed_by, _) = self.sharing else { return false };
        frame_codec::open(frame).is_ok_and(|decoded| decoded.kind == changed_by)
    }

    /// Returns the tenants that have checkpoints.
    pub(crate) fn tenants_with_state(&self) -> Vec<String> {
        let has_tenants = self.have_state() && !self.default_tenant.is_empty();
        let directory = format!("{}/{TENANTS}", self.place.directory);
        if has_tenants { self.place.volume.directories(&directory) } else { Vec::new() }
    }

    /// Returns the position from which the WAL must be read, so that the encoders have their state at the cursor.
    pub(crate) fn resume_at(&self) -> u64 {
        if self.have_state() { self.place.resume_at() } else { self.place.position }
    }

    pub(crate) fn at_start(&self, tenant: &str) -> EncoderHandle {
        self.at(tenant, self.place.position)
    }

    /// Returns a tenant's encoder with its newest checkpoint that is not beyond `position`.
    pub(crate) fn at(&self, tenant: &str, position: u64) -> EncoderHandle {
        let mut place = StatePlace { position, ..self.place.clone() };
        if tenant != self.default_tenant {
            place.directory += &format!("/{TENANTS}/{tenant}");
        }

        match &self.sharing {
            Sharing::Shared(encoder) => encoder.clone(),
            Sharing::PerTenant(open, _, ledger) => Rc::new(open(place, ledger).into()),
        }
    }
}
