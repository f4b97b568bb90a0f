//! Validates, repairs and counts a request of either listener, and hands it to the intake.
//!
//! A *repair* rewrites a request that a backend would reject, and skips the records that cannot be repaired. The
//! *original* is the compressed form in which a request has arrived, which a destination may forward unchanged.
//! To *attribute* a request is to find the pods that have produced its records.
//!
//! Limitation: validation reads every byte on the thread that read the socket, so a 16 MiB request blocks that thread
//! for a few milliseconds.

use super::original::Message;
use crate::listener::auth::Authorizer;
use crate::listener::body::RequestMemory;
use crate::listener::counters::{Counters, reason};
use crate::listener::errors::RequestError;
use crate::listener::refused_senders::Explanation;
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::StatusCode;
use model::envelope::{FrameKind, IntakeMetadata};
use model::otlp::{Repair, RequestKind, check, has_impossible_times, repaired, with_possible_times};
use model::pod_metadata::MetadataTarget;
use model::proto::otlp::{partial_success, response};
use model::record_limit::{EXPANDS_TOO_MUCH, TOO_MANY_RECORDS, expands_too_much};
use model::signal::Signal;
use model::wire::{put_bytes, put_varint, varint_key};
use std::sync::Arc;
use store::budget::Budget;
use store::enrich::otlp::RequestMetadata;
use store::enrich::{Attributor, PodFinder, Sender};
use store::intake::{FrameSink, IncomingFrame, Refusal};
use store::profiles::LabelledProfile;
use store::{enrich, profiles};
use telemetry::now_ns;
use telemetry::source::Source;

/// The result of an accepted request. `rejected` counts the records that were skipped because no backend can store
/// them. `why` may also be a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Accepted {
    pub(super) rejected: u32,
    pub(super) why: String,
}

/// The error message for the spans that [`model::ids`] skips.
const WITHOUT_ID: &str =
    "a span's traceId must be 32 hex digits (16 bytes) and its spanId 16 (8 bytes), neither of them zero";
const VALUES_OMITTED: &str = "some values are invalid or nested too deeply, and were left empty";

impl Accepted {
    /// Returns what the list of problems says about a request of which something was not stored.
    pub(super) fn explanation(&self) -> Option<Explanation> {
        if self.rejected > 0 {
            return Some(Explanation::invalid_records());
        }
        (!self.why.is_empty()).then(|| Explanation::fixed(StatusCode::BAD_REQUEST, VALUES_OMITTED))
    }

    /// Encodes the `Export…ServiceResponse`. Its partial success has the same layout for every signal.
    pub(super) fn response(self) -> Vec<u8> {
        let mut partial = Vec::new();
        if !self.why.is_empty() {
            partial.push(varint_key(partial_success::REJECTED_ITEMS));
            put_varint(&mut partial, self.rejected.into());
            put_bytes(&mut partial, partial_success::ERROR_MESSAGE, self.why.as_bytes());
        }
        let mut response = Vec::new();
        put_bytes(&mut response, response::PARTIAL_SUCCESS, &partial);
        response
    }
}

/// The state that all requests share.
pub(super) struct ReceiverContext<I> {
    pub(super) intake: I,
    pub(super) budget: Budget,
    pub(super) counters: Arc<dyn Counters>,
    pub(super) authorizer: Authorizer,
    pub(super) attributor: Attributor,
    /// The maximum size of a request in bytes, before and after decompression.
    pub(super) max_request: usize,
    /// The hosts that are allowed as origins, in lower case and with an optional port.
    pub(super) origins: Vec<String>,
    /// Whether the listener for HTTP has a loopback address.
    pub(super) is_on_loopback: bool,
}

/// Who has sent a request.
pub(super) struct Caller {
    pub(super) sender: Sender,
    /// The value of [`IntakeMetadata::connection`].
    pub(super) connection: Option<u64>,
    pub(super) tenant: String,
}

impl<I: FrameSink> ReceiverContext<I> {
    /// Resolves once the request is synced. Its bytes stay charged to the budget until then. `repair` holds the repairs
    /// of the conversion from JSON.
    pub(super) async fn offer(
        &self,
        source: Source,
        signal: Signal,
        Caller { sender, connection, tenant }: Caller,
        Message { bytes, mut original }: Message,
        repair: Option<Repair>,
        mut memory: RequestMemory,
    ) -> Result<Accepted, RequestError> {
        let Some((frame_kind, request_kind, target)) = kinds_of(signal) else {
            return self.offer_profiles(source, sender, &tenant, &bytes, memory).await;
        };
        let Validated { items, bytes, repair } =
            validate(frame_kind, request_kind, bytes, repair, self.max_request, &mut memory).await?;
        let mut accepted = Accepted::default();
        if let Some(repair) = repair {
            // The compressed form lacks the repairs, so it cannot be forwarded.
            original = None;
            accepted = self.report(source, signal, repair);
        }
        if items == 0 {
            return Ok(accepted); // An empty request succeeds at once, as with other receivers.
        }

        let length = bytes.len() as u64;
        memory.shrink_to(length + original.as_ref().map_or(0, |original| original.len() as u64));
        let received_at = now_ns();
        let RequestMetadata { resources, promoted, missing, disputed } = self
            .attribute(target, sender, bytes.len(), |finder| enrich::otlp::metadata(finder, signal, &bytes))
            .await
            .map_err(|refusal| RequestError::Refused(refusal, items))?;
        let intake_meta = IntakeMetadata {
            received_at,
            peer: sender.address.to_string(),
            resources,
            promoted,
            missing,
            disputed,
            tenant,
            connection,
            ..IntakeMetadata::default()
        };
        let frame =
            IncomingFrame { signal, kind: frame_kind, items, intake_meta, body: vec![bytes], source, origin: None };
        match self.intake.accept_compressed(frame, original).await {
            Ok(()) => {
                self.counters.accepted(source, signal, items, length);
                Ok(accepted)
            }
            Err(refusal) => Err(RequestError::Refused(refusal, items)),
        }
    }

    /// Runs `work` to find the pods of a request of `bytes` bytes, and counts how they were found. Returns the default
    /// if no pods are looked up.
    pub(super) async fn attribute<T: Default>(
        &self,
        target: MetadataTarget,
        sender: Sender,
        bytes: usize,
        work: impl Fn(&mut PodFinder<'_>) -> T,
    ) -> Result<T, Refusal> {
        let found = self.attributor.attribute_for(target, sender, bytes, work).await?;
        let Some((result, counts)) = found else { return Ok(T::default()) };
        self.counters.attributed(&counts);
        Ok(result)
    }

    /// Pushed profiles get only the values of `kubernetes.metadata`, so without any their pod is not looked up.
    pub(super) async fn labels_profiles(&self) -> bool {
        let pods = self.attributor.pods();
        pods.listed().await;
        pods.chosen().for_target(MetadataTarget::Profiles).is_some()
    }

    async fn offer_profiles(
        &self,
        source: Source,
        sender: Sender,
        tenant: &str,
        request: &[u8],
        mut memory: RequestMemory,
    ) -> Result<Accepted, RequestError> {
        memory.grow(profiles::memory_to_convert(request) as u64).await?;
        let converted = profiles::from_otlp(request)
            .map_err(|error| RequestError::Malformed(format!("invalid OTLP profiles: {}", error.what)))?;
        self.store_profiles(source, sender, tenant, converted, request.len(), memory).await?;
        Ok(Accepted::default())
    }

    /// Stores each profile as its own frame. If one is refused, the sender repeats the earlier ones too.
    pub(super) async fn store_profiles(
        &self,
        source: Source,
        sender: Sender,
        tenant: &str,
        mut profiles: Vec<LabelledProfile>,
        request_bytes: usize,
        mut memory: RequestMemory,
    ) -> Result<(), RequestError> {
        if self.labels_profiles().await {
            self.add_pod_labels(&mut profiles, sender, request_bytes, &mut memory).await?;
        }

        let signal = Signal::Profiles;
        let items = profiles.len() as u32;
        let frames = profiles.into_iter().map(|profile| profile_frame(profile, source, sender, tenant));
        try_join_all(frames.map(|frame| self.intake.accept(frame)))
            .await
            .map_err(|refusal| RequestError::Refused(refusal, items))?;
        self.counters.accepted(source, signal, items, request_bytes as u64);
        Ok(())
    }

    /// Adds the labels of their pods to the profiles of one request. This may wait for the metadata of a pod.
    async fn add_pod_labels(
        &self,
        profiles: &mut [LabelledProfile],
        sender: Sender,
        request_bytes: usize,
        memory: &mut RequestMemory,
    ) -> Result<(), RequestError> {
        // The reservation for the conversion would exceed the memory limit of requests that wait for metadata.
        let held = request_bytes + profiles.iter().map(memory_of_profile).sum::<usize>();
        memory.shrink_to((held + enrich::profiles::ADDED_BYTES_MAX) as u64);

        let missing = self
            .attribute(MetadataTarget::Profiles, sender, held, |finder| enrich::profiles::of_request(finder, profiles))
            .await;
        let missing = missing.map_err(|refusal| RequestError::Refused(refusal, profiles.len() as u32))?;
        for (profile, labels) in profiles.iter_mut().zip(missing) {
            profile.labels.extend(labels);
        }
        Ok(())
    }

    /// Counts the skipped records and builds the message for the sender.
    fn report(&self, source: Source, signal: Signal, repair: Repair) -> Accepted {
        self.counters.repaired(source);
        let causes =
            [(repair.malformed, reason::MALFORMED, &*repair.first_error), (repair.without_id, reason::IDS, WITHOUT_ID)];
        let mut why = Vec::new();
        for (records, reason, text) in causes.into_iter().filter(|(records, ..)| *records > 0) {
            self.counters.refused(source, Some(signal), reason, records);
            why.push(text);
        }
        why.extend((repair.omitted_values > 0).then_some(VALUES_OMITTED));
        Accepted { rejected: repair.malformed + repair.without_id, why: why.join("; ") }
    }
}

/// Returns how the requests of a signal are stored, validated and attributed. Returns `None` for profiles, which are
/// converted to pprof instead.
pub(crate) fn kinds_of(signal: Signal) -> Option<(FrameKind, RequestKind, MetadataTarget)> {
    match signal {
        Signal::Logs => Some((FrameKind::OtlpLogs, RequestKind::Logs, MetadataTarget::OtlpLogs)),
        Signal::Traces => Some((FrameKind::OtlpTraces, RequestKind::Traces, MetadataTarget::OtlpTraces)),
        Signal::Metrics => Some((FrameKind::OtlpMetrics, RequestKind::Metrics, MetadataTarget::OtlpMetrics)),
        Signal::Profiles => None,
    }
}

fn memory_of_profile(profile: &LabelledProfile) -> usize {
    profile.gzip.capacity() + enrich::profiles::size_of_labels(&profile.labels)
}

fn profile_frame(profile: LabelledProfile, source: Source, sender: Sender, tenant: &str) -> IncomingFrame {
    let intake_meta = IntakeMetadata {
        received_at: now_ns(),
        peer: sender.address.to_string(),
        enrichment: profile.labels,
        tenant: tenant.into(),
        ..IntakeMetadata::default()
    };
    let signal = Signal::Profiles;
    let body = vec![profile.gzip.into()];
    IncomingFrame { signal, kind: FrameKind::Pprof, items: 1, intake_meta, body, source, origin: None }
}

/// The encoded size of the attribute that keeps a record's impossible time, and of its new time.
const ORIGINAL_TIME_BYTES: u64 = 64;

pub(crate) struct Validated {
    pub(crate) items: u32,
    pub(crate) bytes: Bytes,
    /// This is `None` if the request has needed no repair.
    pub(crate) repair: Option<Repair>,
}

/// Validates an export request and counts its records. Defects for which a backend would reject it are repaired.
pub(crate) async fn validate(
    frame_kind: FrameKind,
    kind: RequestKind,
    mut bytes: Bytes,
    mut repair: Option<Repair>,
    max: usize,
    memory: &mut RequestMemory,
) -> Result<Validated, RequestError> {
    if frame_kind.has_too_many_records(&bytes) {
        return Err(RequestError::TooLarge(TOO_MANY_RECORDS.to_owned()));
    }

    let mut checked = check(kind, &bytes);
    // `odd_ids` means that a trace or span ID is missing or has a wrong length.
    let is_valid = checked.as_ref().is_ok_and(|counts| !counts.odd_ids);
    if !is_valid {
        // Reserve memory for the request and a repaired copy. If the repair fails, the first check counts.
        memory.shrink_to(bytes.len() as u64);
        memory.grow(bytes.len() as u64).await?;
        if let Some(body) = repaired(kind, &bytes, max, repair.get_or_insert_default()) {
            memory.grow(body.len().saturating_sub(2 * bytes.len()) as u64).await?;
            bytes = body.into();
            checked = check(kind, &bytes);
        }
    }

    let counts = checked.map_err(|error| RequestError::Malformed(format!("invalid OTLP request: {error}")))?;
    let items = counts.items;
    let now = now_ns();
    if has_impossible_times(counts, now) && !telemetry::kernel_clock::is_doubted() {
        // The message is copied once for each level of nesting, and every record may get an attribute.
        memory.shrink_to(bytes.len() as u64);
        memory.grow(2 * (bytes.len() as u64 + u64::from(items) * ORIGINAL_TIME_BYTES)).await?;
        if let Some(body) = with_possible_times(kind, &bytes, counts, now) {
            bytes = body.into();
            // Even an empty `Repair` tells the caller that the bytes have changed.
            repair.get_or_insert_default();
        }
    }
    match repair {
        // If no record is valid, the body is something else, such as a request of another signal.
        Some(repair) if items == 0 && repair.malformed > 0 => {
            Err(RequestError::Malformed(format!("invalid OTLP request: {}", repair.first_error)))
        }
        _ if expands_too_much(kind, &bytes) => Err(RequestError::TooLarge(EXPANDS_TOO_MUCH.to_owned())),
        repair => Ok(Validated { items, bytes, repair }),
    }
}
