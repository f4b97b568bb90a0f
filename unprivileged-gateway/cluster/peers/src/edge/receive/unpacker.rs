//! Turns the messages of a stream into whole frames and gaps, as they are stored.
//!
//! Invariant: a history, a decompressed pack and an assembled frame are all reserved in the memory budget before they
//! are allocated. The histories of all streams take at most a quarter of it.
//!
//! A *pack* is several messages that are compressed together. It may refer to the *history*, the end of the
//! earlier packs of its stream. A frame that is too large for one pack arrives in *pieces*.

use super::super::message_reader::{ReadFailure, ReceivedMessage};
use super::super::pack::{History, PackReader, malformed};
use super::partial_frames::PartialFile;
use crate::wire::{Frame, Message, Partial, Piece};
use bytes::Bytes;
use model::Malformed;
use model::signal::Signal;
use std::sync::Arc;
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use store::frame_codec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The history of metrics must cover one round of scrapes, which then costs a few bytes a sample.
const METRICS_HISTORY_BYTES: usize = 256 << 10;
const HISTORY_BYTES: usize = 32 << 10;
/// The memory budget is divided by this to get the size of all histories.
const HISTORIES_SHARE: u64 = 4;
/// A stream gets at most 1/N of the memory that is left for histories, so that later ones get some too.
const GRANT_SHARE: usize = 32;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory for the histories of all streams. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Histories(Arc<Semaphore>);

impl Histories {
    pub(super) fn new(budget: &Budget) -> Histories {
        Histories(Arc::new(Semaphore::new((budget.limit() / HISTORIES_SHARE) as usize)))
    }

    /// Reserves one stream's history, both in the share for histories (one permit per byte) and in the whole budget.
    fn grant(&self, signal: Signal, budget: &Budget) -> Option<(OwnedSemaphorePermit, Permit)> {
        let wanted = if signal == Signal::Metrics { METRICS_HISTORY_BYTES } else { HISTORY_BYTES };
        let bytes = wanted.min(self.0.available_permits() / GRANT_SHARE);

        let share = self.0.clone().try_acquire_many_owned(bytes as u32).ok()?;
        let mut permit = budget.permit(BudgetShare::Ingest);
        permit.try_grow(bytes as u64).then_some((share, permit))
    }
}

/// Why the next frame cannot be returned.
pub(super) enum UnpackFailure {
    Read(ReadFailure),
    /// The edge should send the frame again later.
    Unavailable(String),
}

impl From<Malformed> for UnpackFailure {
    fn from(malformed: Malformed) -> UnpackFailure {
        UnpackFailure::Read(malformed.into())
    }
}

/// The state of a stream that has begun with `Open`.
struct Packs {
    history: History,
    /// The reservations for `history`. If none was granted, the history has a size of 0.
    memory: Option<(OwnedSemaphorePermit, Permit)>,
    file: PartialFile,
    budget: Budget,
}

#[derive(Default)]
pub(super) struct Unpacker {
    packs: Option<Packs>,
    /// The remaining messages of a pack, with its permit.
    opened: Option<(PackReader, Option<Permit>)>,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, UnpackFailure> {
    let done = tokio::task::spawn_blocking(work).await.map_err(std::io::Error::from).flatten();
    done.map_err(|error| UnpackFailure::Unavailable(format!("the core cannot collect a large frame: {error}")))
}

/// Compresses a payload again for the WAL if it has arrived uncompressed.
fn frame_to_store(mut frame: Frame, mut payload: Bytes, permit: Option<Permit>) -> ReceivedMessage {
    if payload.len() == frame.raw_len as usize {
        (frame.codec, payload) = frame_codec::recompress(frame.codec, payload);
    }
    ReceivedMessage { message: Message::Frame(frame), payload, permit }
}

impl Unpacker {
    /// Returns the size of the history, and what the core has of a large frame.
    pub(super) async fn accept_packs(
        &mut self,
        signal: Signal,
        histories: &Histories,
        budget: &Budget,
        file: PartialFile,
    ) -> (u32, Partial) {
        let memory = histories.grant(signal, budget);
        let bytes = memory.as_ref().map_or(0, |(share, _)| share.num_permits());
        self.packs = Some(Packs { history: History::new(bytes), memory, file: file.clone(), budget: budget.clone() });

        (bytes as u32, blocking(move || Ok(file.held())).await.unwrap_or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.opened.is_none()
    }

    /// Opens a pack, and returns any other message.
    pub(super) fn take(&mut self, arrived: ReceivedMessage) -> Result<Option<ReceivedMessage>, Malformed> {
        let (Message::Pack(pack), Some(packs)) = (&arrived.message, &mut self.packs) else { return Ok(Some(arrived)) };
        let reader = PackReader(packs.history.decompress(*pack, &arrived.payload)?);
        self.opened = Some((reader, arrived.permit));
        Ok(None)
    }

    /// Returns the next frame or gap of the open pack, or `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<ReceivedMessage>, UnpackFailure> {
        while let Some((reader, _)) = &mut self.opened {
            let Some((message, payload)) = reader.next()? else { break };
            match message {
                Message::Frame(frame) => return Ok(Some(frame_to_store(frame, payload, None))),
                Message::Piece(piece) => {
                    if let Some((whole, permit)) = self.collect(piece, payload).await? {
                        return Ok(Some(frame_to_store(piece.frame, whole, Some(permit))));
                    }
                }
                gap => return Ok(Some(ReceivedMessage { message: gap, payload, permit: None })),
            }
        }

        self.opened = None;
        Ok(None)
    }

    /// Adds a piece to the stream's file. Returns the whole payload if this is its last piece.
    async fn collect(&mut self, piece: Piece, bytes: Bytes) -> Result<Option<(Bytes, Permit)>, UnpackFailure> {
        let packs = self.packs.as_ref().ok_or(malformed("a piece outside of a pack"))?;
        let (total, end) = (u64::from(piece.total), u64::from(piece.after.bytes) + bytes.len() as u64);
        if end > total {
            return Err(malformed("a piece exceeds its frame").into());
        }

        self.check_budget(packs, &piece)?;

        let file = packs.file.clone();
        if end < total {
            blocking(move || file.add(&piece, &bytes)).await?;
            return Ok(None);
        }

        let permit = packs.budget.take(BudgetShare::Ingest, total, MEMORY_TIMEOUT).await;
        let permit =
            permit.map_err(|error| UnpackFailure::Unavailable(format!("the core is short of memory: {error}")))?;
        let payload = blocking(move || file.complete(&piece, &bytes)).await?;
        Ok(Some((payload.into(), permit)))
    }

    /// Checks that the whole frame of a piece fits into the budget together with what this stream already holds.
    fn check_budget(&self, packs: &Packs, piece: &Piece) -> Result<(), UnpackFailure> {
        let Packs { budget, memory, .. } = packs;
        let mut wanted = u64::from(piece.total);
        if let Some((_, history_permit)) = memory {
            wanted += history_permit.bytes();
        }
        if let Some((_, Some(pack_permit))) = &self.opened {
            wanted += pack_permit.bytes();
        }
        if wanted > budget.limit() {
            let why = BudgetExceeded::Never { wanted, limit: budget.limit() }.to_string();
            let message = Box::new(Message::Frame(piece.frame));
            return Err(UnpackFailure::Read(ReadFailure::TooLarge { message, why }));
        }
        Ok(())
    }
}
