//! One half of a call: what is kept of a client, server, producer or consumer span, and its form between members.
//!
//! The names of a half are a [`Party`], which many halves share. `docs/wire.md` has the format of a [`Batch`].

use super::read::{Attributes, Kind, Names, Resource, Slot, Span, Status};
use super::{ByHash, CallSettings, NAMES_MAX};
use crate::derived::table::put_attribute;
use crate::derived::{SpanId, VALUE_BYTES_MAX, cut, text_of};
use model::any_value::Any;
use model::wire::{self, put_varint};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The maximum size of all parties of waiting halves.
const PARTIES_BYTES_MAX: usize = 16 << 20;
/// The first byte of a batch.
const VERSION: u8 = 1;
/// The maximum size of a half with its party in a batch.
const ENTRY_BYTES_MAX: usize = (4 + 2 * NAMES_MAX) * (VALUE_BYTES_MAX + 16);
/// The age of a half is sent only from this many seconds on.
const LATE_S: u64 = 20;
/// The name of a callee about which its client span says nothing.
const UNKNOWN: &str = "unknown";

/// The names on one side of a call.
#[derive(Debug)]
pub(super) struct Party {
    pub(super) tenant: String,
    pub(super) service: String,
    /// The callee, database or queue that the span names.
    pub(super) peer: String,
    pub(super) system: String,
    /// The dimensions as `KeyValue`s, with the prefix of their side.
    pub(super) dimensions: Vec<u8>,
    pub(super) tenant_hash: u64,
    /// The hashes of the labels of this side, and of those of a virtual other side.
    pub(super) own_hash: u64,
    pub(super) peer_hash: u64,
    /// Whether the party counts towards [`PARTIES_BYTES_MAX`]. If not, its halves must not wait.
    pub(super) is_admitted: bool,
}

impl Party {
    fn parts(&self) -> [&[u8]; 5] {
        let Party { tenant, service, peer, system, dimensions, .. } = self;
        [tenant.as_bytes(), service.as_bytes(), peer.as_bytes(), system.as_bytes(), dimensions]
    }

    fn bytes(&self) -> usize {
        size_of::<Party>() + self.parts().iter().map(|part| part.len()).sum::<usize>()
    }
}

/// The slots of the attributes that describe the other side.
#[derive(Default)]
struct Slots {
    peer: Vec<Slot>,
    host: Vec<Slot>,
    port: Vec<Slot>,
    url: Vec<Slot>,
    status: Vec<Slot>,
    database: Vec<Slot>,
    database_system: Vec<Slot>,
    queue: Vec<Slot>,
    queue_system: Vec<Slot>,
    /// Each dimension with its names for the client and the server.
    dimensions: Vec<(Slot, [String; 2])>,
}

/// Finds the party of a span, and shares equal ones.
pub(super) struct Parties {
    seed: u64,
    slots: Slots,
    known: ByHash<Arc<Party>>,
    bytes: usize,
    address: Vec<u8>,
    buffer: Vec<u8>,
}

impl Parties {
    pub(super) fn new(seed: u64) -> Parties {
        let (slots, known, address, buffer) = Default::default();
        Parties { seed, slots, known, bytes: 0, address, buffer }
    }

    pub(super) fn configure(&mut self, settings: &CallSettings, names: &mut Names) {
        let labels = settings.dimensions.iter().map(|name| [format!("client_{name}"), format!("server_{name}")]);
        self.slots = Slots {
            peer: names.add_all(&settings.peer_attributes),
            host: names.add_all(["server.address", "net.peer.name"]),
            port: names.add_all(["server.port", "net.peer.port"]),
            url: names.add_all(["url.full", "http.url"]),
            status: names.add_all(["http.response.status_code", "http.status_code"]),
            database: names.add_all(&settings.database_attributes),
            database_system: names.add_all(["db.system.name", "db.system"]),
            queue: names.add_all(["messaging.destination.name", "messaging.destination", "messaging.system"]),
            queue_system: names.add_all(["messaging.system"]),
            dimensions: names.add_all(&settings.dimensions).into_iter().zip(labels).collect(),
        };
        // The keys do not include the names of the dimensions.
        (self.known, self.bytes) = Default::default();
    }

    /// Whether [`Parties::of_span`] reads the attributes of such a span.
    pub(super) fn needs_attributes(&self, kind: Kind) -> bool {
        kind != Kind::Server || !self.slots.dimensions.is_empty()
    }

    pub(super) fn has_status_4xx(&mut self, own: &Attributes<'_>) -> bool {
        let status = self.slots.status.iter().find_map(|slot| own.get(*slot));
        status.is_some_and(|status| text_of(status, &mut self.buffer).starts_with(b"4"))
    }

    /// Returns the party of a span, and whether the span is a request to a database.
    pub(super) fn of_span(&mut self, kind: Kind, resource: &Resource<'_>, own: &Attributes<'_>) -> (Arc<Party>, bool) {
        let Parties { slots, address, buffer, .. } = self;
        // Redis numbers its databases, and a node named `0` would say nothing.
        let is_name = |name: &&[u8]| !name.iter().all(u8::is_ascii_digit);
        let (peer, system, is_database): (&[u8], &[u8], bool) = match kind {
            Kind::Producer | Kind::Consumer => {
                (own.first_text(&slots.queue), own.first_text(&slots.queue_system), false)
            }
            Kind::Client if !own.is_empty() => match slots.database.iter().map(|slot| own.text(*slot)).find(is_name) {
                Some(database) => (database, own.first_text(&slots.database_system), true),
                None => (callee(slots, own, address, buffer), &[], false),
            },
            _ => (&[], &[], false),
        };
        let side = usize::from(!kind.is_caller());
        let values = slots.dimensions.iter().map(|(slot, labels)| {
            (&labels[side], own.get(*slot).or_else(|| resource.attributes.get(*slot)).unwrap_or(Any::Text(&[])))
        });
        let mut key = xxh3_64_with_seed(system, xxh3_64_with_seed(peer, resource.service_hash ^ side as u64));
        for (_, value) in values.clone() {
            key = xxh3_64_with_seed(text_of(value, buffer), key);
        }
        if let Some(party) = self.known.get(&key) {
            return (party.clone(), is_database);
        }
        let mut dimensions = Vec::new();
        for (label, value) in values.filter(|(_, value)| *value != Any::Text(&[])) {
            put_attribute(&mut dimensions, label, Any::Text(text_of(value, buffer)));
        }
        let party =
            new_party(self.seed, [resource.tenant.as_bytes(), resource.service.as_bytes(), peer, system, &dimensions]);
        (self.admit(key, party), is_database)
    }

    fn of_parts(&mut self, parts: [&[u8]; 5]) -> Arc<Party> {
        let key = parts.iter().fold(!self.seed, |hash, part| xxh3_64_with_seed(part, hash));
        self.known.get(&key).cloned().unwrap_or_else(|| self.admit(key, new_party(self.seed, parts)))
    }

    fn admit(&mut self, key: u64, party: Party) -> Arc<Party> {
        let party = Arc::new(Party { is_admitted: self.bytes < PARTIES_BYTES_MAX, ..party });
        if party.is_admitted {
            self.bytes += party.bytes();
            self.known.insert(key, party.clone());
        }
        party
    }

    pub(super) fn forget_unused(&mut self) {
        self.known.retain(|_, party| Arc::strong_count(party) > 1);
        self.bytes = self.known.values().map(|party| party.bytes()).sum();
    }
}

fn new_party(seed: u64, [tenant, service, peer, system, encoded]: [&[u8]; 5]) -> Party {
    let text = |bytes| String::from_utf8_lossy(cut(bytes)).into_owned();
    let tenant = text(tenant);
    let service = text(service);
    let system = text(system);
    let peer = if peer.is_empty() { UNKNOWN.to_owned() } else { text(peer) };
    // The dimensions may come from another member, so they are encoded anew.
    let mut dimensions = Vec::new();
    for (name, value) in model::attributes::pairs(encoded).take(NAMES_MAX) {
        put_attribute(&mut dimensions, &text(name.as_bytes()), Any::Text(value.as_bytes()));
    }
    let tenant_hash = xxh3_64_with_seed(tenant.as_bytes(), seed);
    let hash = |name: &str, dimensions| xxh3_64_with_seed(dimensions, xxh3_64_with_seed(name.as_bytes(), tenant_hash));
    let own_hash = hash(&service, &dimensions);
    let peer_hash = hash(&peer, &[]);
    Party { tenant, service, peer, system, dimensions, tenant_hash, own_hash, peer_hash, is_admitted: false }
}

/// Returns the name that a client span gives its callee, or else the callee's address.
fn callee<'a>(slots: &Slots, own: &Attributes<'a>, address: &'a mut Vec<u8>, buffer: &mut Vec<u8>) -> &'a [u8] {
    let name = own.first_text(&slots.peer);
    let host = own.first_text(&slots.host);
    if !name.is_empty() {
        return name;
    }
    if host.is_empty() {
        return host_of_url(own.first_text(&slots.url));
    }
    match slots.port.iter().find_map(|slot| own.get(*slot)).map(|port| text_of(port, buffer)) {
        None | Some(b"80" | b"443") => host,
        Some(port) => {
            address.clear();
            for part in &[host, b":", port] {
                address.extend_from_slice(part);
            }
            address
        }
    }
}

/// Returns the host and port of a URL, without its credentials.
fn host_of_url(url: &[u8]) -> &[u8] {
    let Some(scheme) = url.windows(3).position(|part| part == b"://") else { return &[] };
    let authority = url[scheme + 3..].split(|byte| b"/?#".contains(byte)).next().unwrap_or_default();
    authority.rsplit(|byte| *byte == b'@').next().unwrap_or_default()
}

#[derive(Clone, Debug)]
pub(super) struct Half {
    pub(super) party: Arc<Party>,
    pub(super) id: SpanId,
    /// The ID of the client span, which both halves know. It is all zeros in a root span.
    pub(super) link: [u8; 8],
    pub(super) duration_ns: u64,
    pub(super) received_at: u64,
    pub(super) ended_at: u64,
    pub(super) expires_at: u64,
    pub(super) kind: Kind,
    /// The number of times that the half was sent to another member.
    pub(super) hops: u8,
    pub(super) has_failed: bool,
    /// Whether it is a client span that has failed with a status of 4xx.
    pub(super) is_client_error: bool,
    pub(super) is_database: bool,
    /// Whether the span is stored, and can therefore be an exemplar.
    pub(super) is_example: bool,
    /// Whether the call counts in the service graph. If not, only the local view gets it.
    pub(super) is_exported: bool,
    /// Whether this producer has had a consumer, and only waits for further ones.
    pub(super) is_paired: bool,
    /// Whether an earlier process has received the span. The local view reads such spans from the WAL.
    pub(super) is_restored: bool,
}

/// What counts a call.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    pub(super) graph: bool,
    pub(super) view: bool,
}

impl Half {
    pub(super) fn uses(&self) -> Uses {
        Uses { graph: self.is_exported, view: !self.is_restored }
    }

    pub(super) fn new(
        span: &Span<'_>,
        party: Arc<Party>,
        is_database: bool,
        received_at: u64,
        expires_at: u64,
        is_example: bool,
        is_exported: bool,
    ) -> Half {
        let Span { id, duration_ns, kind, .. } = *span;
        Half {
            party,
            id,
            link: if kind.is_caller() { id.span } else { span.parent },
            duration_ns,
            received_at,
            ended_at: span.ended_at(received_at),
            expires_at,
            kind,
            hops: 0,
            has_failed: span.status == Status::Error,
            is_client_error: false,
            is_database,
            is_example,
            is_exported,
            is_paired: false,
            is_restored: false,
        }
    }
}

/// Halves that are encoded for one member.
#[derive(Debug)]
pub struct Batch {
    /// The caller's number of the member.
    pub member: usize,
    pub halves: u64,
    pub bytes: Vec<u8>,
}

impl Batch {
    /// A batch without halves, which shows whether a member pairs calls.
    pub const EMPTY: &[u8] = &[VERSION];
}

/// Encodes pairs of a member and a half. Each party is written once per batch.
pub(super) fn batches(mut halves: Vec<(usize, Half)>, bytes_max: usize, now: u64) -> Vec<Batch> {
    halves.sort_unstable_by_key(|(member, half)| (*member, Arc::as_ptr(&half.party)));
    let mut batches = Vec::<Batch>::new();
    let mut last = None;
    for (member, half) in &halves {
        let open = batches.pop_if(|batch| batch.member == *member && batch.bytes.len() + ENTRY_BYTES_MAX <= bytes_max);
        let has_party = last.replace(Arc::as_ptr(&half.party)) != Some(Arc::as_ptr(&half.party)) || open.is_none();
        let mut batch = open.unwrap_or_else(|| Batch { member: *member, halves: 0, bytes: Batch::EMPTY.to_vec() });
        let flags =
            [has_party, half.has_failed, half.is_example, half.is_exported, half.is_paired, half.is_client_error];
        let out = &mut batch.bytes;
        out.extend([flags.iter().rfold(0, |bits, flag| bits << 1 | u8::from(*flag)), half.kind as u8, half.hops + 1]);
        for part in half.party.parts().into_iter().filter(|_| has_party) {
            put_varint(out, part.len() as u64);
            out.extend_from_slice(part);
        }
        for id in &[&half.id.trace[..], &half.id.span, &half.link] {
            out.extend_from_slice(id);
        }
        put_varint(out, half.duration_ns);
        let wait_ms = (half.expires_at.saturating_sub(now) / 1_000_000).min(u32::MAX.into());
        let age_s = Some(now.saturating_sub(half.ended_at) / 1_000_000_000).filter(|age_s| *age_s >= LATE_S);
        put_varint(out, age_s.unwrap_or(0).min(u32::MAX.into()) << u32::BITS | wait_ms);
        batch.halves += 1;
        batches.push(batch);
    }
    batches
}

/// Returns `None` if the batch is invalid. No half waits longer than `wait_ns`.
pub(super) fn read_batch(batch: &[u8], parties: &mut Parties, wait_ns: u64, now: u64) -> Option<Vec<Half>> {
    fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
        wire::take(rest, N as u64).ok()?.try_into().ok()
    }
    let rest = &mut batch.strip_prefix(Batch::EMPTY)?;
    let mut halves = Vec::<Half>::new();
    while !rest.is_empty() {
        let [flags, kind, hops] = take(rest)?;
        let [has_party, has_failed, is_example, is_exported, is_paired, is_client_error] =
            [0, 1, 2, 3, 4, 5].map(|at| flags >> at & 1 == 1);
        let party = if has_party {
            let mut part = || wire::bytes(rest).ok();
            parties.of_parts([part()?, part()?, part()?, part()?, part()?])
        } else {
            halves.last()?.party.clone()
        };
        let id = SpanId { trace: take(rest)?, span: take(rest)? };
        let link = take(rest)?;
        let duration_ns = wire::varint(rest).ok()?;
        let times = wire::varint(rest).ok()?;
        halves.push(Half {
            party,
            id,
            link,
            duration_ns,
            received_at: now,
            ended_at: now.saturating_sub((times >> u32::BITS) * 1_000_000_000),
            expires_at: now + (u64::from(times as u32) * 1_000_000).min(wait_ns),
            kind: Kind::of(kind.into()),
            hops,
            has_failed,
            is_client_error,
            is_database: false,
            is_example,
            is_exported,
            is_paired,
            is_restored: false,
        });
    }
    Some(halves)
}
