//! Gives each tenant of a delivery loop its encoder. One that depends on earlier frames is the tenant's own, and has
//! checkpoints on the disk. Any other is shared.

use crate::checkpoints::StatePlace;
use crate::destination::{Encoders, OpenEncoder};
use crate::encoder::Encoder;
use crate::settings::DeliverySettings;
use model::envelope::FrameKind;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use store::saved_state::check_files;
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
    /// The directory that has those of all destinations of this kind, and the destination's previous name there.
    parent: &'static str,
    was: Option<String>,
    /// The tenants that had checkpoints at the start.
    pub(crate) saved_tenants: Vec<String>,
    /// Whether the checkpoints were readable at the start. If they have been given up, a failure is no reason to stop.
    were_readable: bool,
}

impl TenantEncoders {
    /// Returns `None` if the destination is not registered in the WAL.
    pub(crate) fn new(
        settings: &DeliverySettings,
        encoders: Encoders,
        store: &Store,
        shard: &SignalLog,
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
            handed_over_upto: 0,
            has_failed: Arc::default(),
        };

        Some(TenantEncoders {
            sharing,
            place,
            default_tenant: settings.to().routing().default,
            parent,
            was: settings.recipient.previous_name().map(str::to_owned),
            saved_tenants: Vec::new(),
            were_readable: false,
        })
    }

    /// Follows a rename, and returns the tenants that have checkpoints. It fails if any checkpoint cannot be read.
    pub(crate) fn find_saved(&self) -> io::Result<Vec<String>> {
        if !self.have_state() {
            return Ok(Vec::new());
        }
        self.follow_rename()?;

        let StatePlace { volume, directory, .. } = &self.place;
        check_files(&*volume.disk(directory))?;
        if self.default_tenant.is_empty() {
            return Ok(Vec::new());
        }
        let tenants = volume.directories(&format!("{directory}/{TENANTS}"))?;
        for tenant in &tenants {
            check_files(&*volume.disk(&format!("{directory}/{TENANTS}/{tenant}")))?;
        }
        Ok(tenants)
    }

    /// Takes the result of [`TenantEncoders::find_saved`], and the end of the records that were handed over.
    pub(crate) fn restore(&mut self, saved_tenants: Vec<String>, handed_over_upto: u64) {
        self.saved_tenants = saved_tenants;
        self.place.handed_over_upto = handed_over_upto;
        self.were_readable = true;
    }

    /// Like [`TenantEncoders::restore`], after a file has been given up. The others keep their effect.
    pub(crate) fn restore_what_is_readable(&mut self, handed_over_upto: u64) {
        let StatePlace { volume, directory, .. } = &self.place;
        if self.have_state() && !self.default_tenant.is_empty() {
            self.saved_tenants = volume.directories(&format!("{directory}/{TENANTS}")).unwrap_or_default();
        }
        self.place.handed_over_upto = handed_over_upto;
    }

    /// Whether an encoder may have a wrong state, because its checkpoint could not be read. Nothing more may then be
    /// encoded. The loop ends, and the next one waits until the checkpoints can be read.
    pub(crate) fn have_failed(&self) -> bool {
        self.were_readable && self.place.has_failed.load(Relaxed)
    }

    fn follow_rename(&self) -> io::Result<()> {
        let Some(was) = &self.was else { return Ok(()) };
        let StatePlace { volume, directory, id, .. } = &self.place;
        let names = volume.directories(self.parent)?;
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if has(was)
            && !has(id.name())
            && let Err(error) = volume.rename_directory(&format!("{}/{was}", self.parent), directory)
        {
            tracing::error!(destination = %id, %error, "failed to rename the checkpoints; delta sums begin again");
        }
        Ok(())
    }

    pub(crate) fn have_state(&self) -> bool {
        matches!(self.sharing, Sharing::PerTenant(..))
    }

    pub(crate) fn are_changed_by(&self, frame: &Frame) -> bool {
        let Sharing::PerTenant(_, changed_by, _) = self.sharing else { return false };
        frame_codec::open(frame).is_ok_and(|decoded| decoded.kind == changed_by)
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
