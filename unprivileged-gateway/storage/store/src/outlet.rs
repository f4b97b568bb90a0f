//! The one way out of the WAL (ADR 55).
//!
//! Delivery, edges, hand-overs, replays, releases, exports and searches get each frame from [`Outlet::prepare`]. It
//! gives the records their true times (ADR 54), and applies the stages `redact` and `delete` that they have not passed.
//!
//! Invariant: a route sees a record as it was stored, because it was accepted for the destination and the tenant that
//! those values choose. So a reader with a route splits a frame first, and prepares each part afterwards.

pub use crate::hiding::CannotHide;

use crate::frame_codec::{self, DecodedFrame};
use crate::hiding::{self, Hiding};
use crate::process::{Stages, StagesError};
use crate::quarantine::Header;
use crate::saved_state;
use crate::unset_clock::UnsetClock;
use bytes::Bytes;
use config::Config;
use model::envelope::FrameKind;
use model::signal::Signal;
use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use wal::Frame;

/// It is cheap to clone, and follows reloads. The default changes no frame.
#[derive(Clone, Default)]
pub struct Outlet {
    pub(crate) hiding: Arc<Hiding>,
    pub(crate) clock: Option<Arc<UnsetClock>>,
}

impl Outlet {
    /// Returns the outlet for the storage directory of a gateway that does not run. It corrects no times.
    pub fn of_stopped(config: &Config) -> Result<Outlet, StagesError> {
        let file = saved_state::read_file_at_start(&config.storage.path.join(hiding::FILE));
        let hiding = Hiding::of_stopped(file, Stages::new(config, &Default::default())?);
        Ok(Outlet { hiding: Arc::new(hiding), clock: None })
    }

    /// Returns a frame of the WAL `log`, which may be the quarantine, as it may leave the gateway.
    #[inline]
    pub fn prepare<'f>(&self, log: &str, frame: &'f Frame) -> Result<Cow<'f, Frame>, CannotHide> {
        self.prepare_part(log, frame.seq, frame)
    }

    /// Like [`Outlet::prepare`], for a frame that a router has made of records of the frames from `first_seq` on.
    pub fn prepare_part<'f>(&self, log: &str, first_seq: u64, frame: &'f Frame) -> Result<Cow<'f, Frame>, CannotHide> {
        let frame = self.with_true_times(frame);
        Ok(self.hiding.hide(log, first_seq, &frame)?.map_or(frame, Cow::Owned))
    }

    /// Like [`Outlet::prepare`], for a frame of an archive. It has its true times, and its mark says what it has
    /// passed.
    pub fn prepare_archived<'f>(&self, signal: Signal, frame: &'f Frame) -> Result<Cow<'f, Frame>, CannotHide> {
        Ok(self.hiding.hide_by_mark(&self.hiding.stages(), signal, frame)?.map_or(Cow::Borrowed(frame), Cow::Owned))
    }

    /// Like [`Outlet::prepare`], for a quarantined item or a part of it.
    pub fn prepare_item(&self, header: &Header, bytes: &Bytes) -> Result<(Header, Bytes), CannotHide> {
        let hidden = hiding::hide_item(&self.hiding.stages(), header, bytes)?;
        Ok(hidden.unwrap_or_else(|| (header.clone(), bytes.clone())))
    }

    /// Like [`Outlet::prepare`], for an export. That alone shows the journal of derived metrics, which repeats values
    /// of records in a form that no stage reads. So its frames are emptied if any stage hides something.
    pub fn prepare_for_export(&self, log: &str, frame: &Frame) -> io::Result<Frame> {
        if frame.items == 0
            && !self.hiding.stages().hiding.marks.is_empty()
            && let Ok(decoded) = frame_codec::open(frame)
            && decoded.kind == FrameKind::Derived
        {
            return Ok(frame_codec::with_content(frame, &DecodedFrame { raw: Bytes::new(), ..decoded }));
        }
        self.prepare(log, frame).map(Cow::into_owned).map_err(io::Error::other)
    }

    /// Returns a frame as a route must see it. It must not leave before [`Outlet::prepare_part`].
    pub fn with_true_times<'f>(&self, frame: &'f Frame) -> Cow<'f, Frame> {
        self.clock.as_ref().and_then(|clock| clock.corrected(frame)).map_or(Cow::Borrowed(frame), Cow::Owned)
    }

    /// Returns a number that changes when the stages hide something else of a signal, for caches of prepared records.
    pub fn stamp(&self, signal: Signal) -> u64 {
        let stages = self.hiding.stages();
        let mark = stages.hiding.marks.of(signal).iter();
        mark.fold(0, |stamp, fingerprint| xxhash_rust::xxh3::xxh3_64_with_seed(&fingerprint.to_le_bytes(), stamp))
    }

    /// Returns the number of this boot while its clock is not set. The times of its records may then still change.
    pub fn unset_boot(&self) -> Option<u64> {
        self.clock.as_ref()?.unset_boot()
    }

    /// Returns a frame with its mark written out, for a gateway whose baseline may differ.
    pub(crate) fn with_mark(&self, signal: Signal, frame: Frame) -> Frame {
        if signal == Signal::Profiles {
            return frame;
        }
        let implied = self.hiding.implied_mark(signal, &frame).to_vec();
        frame_codec::with_metadata(frame, |intake_meta| {
            let is_unmarked = intake_meta.hidden.is_none();
            intake_meta.hidden.get_or_insert(implied);
            is_unmarked
        })
    }
}
