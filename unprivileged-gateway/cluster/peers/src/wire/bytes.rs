//! The codec of the edge protocol, as specified in `docs/wire.md`.
//!
//! [`MessageHeader::read`] checks every length before memory is allocated. Unknown trailing fields are skipped, so a
//! field can be added at the end of a message and never removed.

use super::Signals;
use super::message::{
    Ack, Begin, Cause, CertificateRequest, Frame, Gap, GoAway, Hello, KeyProof, Message, Open, PACK_BYTES_MAX, Pack,
    Partial, PendingDestination, Permission, Piece, QueryOffer, RANGES_MAX, Ready, Reason, Refused, Report, StoredUpTo,
    UndeliveredRest, Welcome,
};
use api::{NodeReport, ProblemList};
use model::Malformed;
use model::signal::Signal;
use store::hand_over::Offer;
use wal::{Codec, DestinationId, Epoch, NodeId, PAYLOAD_BYTES_MAX};

/// The size of the header before every message.
pub const HEAD_BYTES: usize = 8;
/// The maximum size of a message without its payload.
pub const BODY_BYTES_MAX: usize = 2_048;
/// The same for a report, which ends with a list of problems.
const REPORT_BYTES_MAX: usize = BODY_BYTES_MAX + telemetry::problems::REPORTED_BYTES_MAX;
/// The maximum length of a string in a message. Longer ones are truncated.
const TEXT_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageHeader {
    kind: u8,
    /// The size of the message, which is at most [`BODY_BYTES_MAX`] except for a report.
    pub body: usize,
    /// The size of the payload, which is at most [`PAYLOAD_BYTES_MAX`]. Only frames, pieces and packs have one.
    pub bulk: usize,
}

const FRAME: u8 = 6;
const REPORT: u8 = 14;
const OFFER: u8 = 15;
const OPEN: u8 = 16;
const READY: u8 = 17;
const PACK: u8 = 18;
const PIECE: u8 = 19;
const CERTIFICATE_REQUEST: u8 = 20;
const ISSUED: u8 = 21;
/// Version 0.7.0 reads two flags in Welcome: that the core accepts reports, and that it accepts retained records.
const ALWAYS_SET: u8 = 1;

fn bad<T>(what: &'static str, at: usize) -> Result<T, Malformed> {
    Err(Malformed { part: "message of the edge protocol", what, at })
}

impl MessageHeader {
    /// Fails if the kind is unknown or a length is invalid.
    pub fn read(bytes: &[u8; HEAD_BYTES]) -> Result<MessageHeader, Malformed> {
        let [kind, zero, low, high, bulk @ ..] = *bytes;
        let head = MessageHeader {
            kind,
            body: u16::from_le_bytes([low, high]).into(),
            bulk: u32::from_le_bytes(bulk) as usize,
        };
        if !(1..=ISSUED).contains(&kind) || zero != 0 {
            return bad("unknown message kind", 0);
        }
        let body_max = if kind == REPORT { REPORT_BYTES_MAX } else { BODY_BYTES_MAX };
        if head.body > body_max {
            return bad("the message exceeds the maximum size", 2);
        }
        let bulk_max = match kind {
            FRAME => PAYLOAD_BYTES_MAX,
            // Data that does not compress grows a little.
            PACK => PACK_BYTES_MAX + BODY_BYTES_MAX,
            PIECE => PACK_BYTES_MAX,
            _ => 0,
        };
        if head.bulk > bulk_max {
            return bad("the payload exceeds the maximum size", 4);
        }
        Ok(head)
    }

    /// Decodes `body`, which must have the announced length. Fails if a field is missing or invalid.
    pub fn message(&self, body: &[u8]) -> Result<Message, Malformed> {
        let mut rest = Fields(body);
        match rest.message(self) {
            Some(message) => Ok(message),
            None => bad("a field is missing or invalid", HEAD_BYTES + body.len() - rest.0.len()),
        }
    }
}

impl Message {
    /// Encodes the header and the message. `bulk` is the size of the payload that follows.
    pub fn bytes(&self, bulk: usize) -> Vec<u8> {
        let mut out = vec![0; HEAD_BYTES];
        out[0] = match self {
            Message::Hello(hello) => {
                out.extend(hello.version.to_le_bytes());
                node(&mut out, hello.node);
                epoch(&mut out, hello.epoch);
                text(&mut out, &hello.name);
                out.extend(hello.queries.iter().flat_map(|offer| [offer.permission as u8, offer.forwards.0]));
                1
            }
            Message::Welcome(welcome) => {
                out.extend(welcome.version.to_le_bytes());
                node(&mut out, welcome.node);
                text(&mut out, &welcome.name);
                out.extend(welcome.raw_bytes_max.to_le_bytes());
                out.push(ALWAYS_SET);
                out.extend(welcome.offers.to_le_bytes());
                out.extend([ALWAYS_SET, welcome.revision, welcome.is_renewal_due.into()]);
                2
            }
            Message::Leaving(leaving) => {
                out.push(*leaving as u8);
                3
            }
            Message::Refused(refused) => {
                out.push(refused.reason as u8);
                out.extend(refused.after_ms.to_le_bytes());
                out.extend(refused.at.to_le_bytes());
                text(&mut out, &refused.why);
                4
            }
            Message::Begin(message) => {
                begin(&mut out, message);
                5
            }
            Message::Frame(message) => {
                frame(&mut out, message);
                FRAME
            }
            Message::Gap(gap) => {
                for v in &[gap.from, gap.to, gap.records] {
                    out.extend(v.to_le_bytes());
                }
                out.push(gap.cause as u8);
                7
            }
            Message::Durable(durable) => {
                out.extend(durable.upto.to_le_bytes());
                8
            }
            Message::KeyProof(key_proof) => {
                out.extend(key_proof.proof);
                // Version 0.7.0 requires these bytes, and ignores their value.
                out.extend([0; 8]);
                9
            }
            Message::Waiting(waiting) => {
                out.push(waiting.last.into());
                text(&mut out, &waiting.id);
                10
            }
            Message::Offer(offer) => {
                out.push(offer.signal as u8);
                text(&mut out, offer.id.kind());
                text(&mut out, offer.id.name());
                text(&mut out, &offer.was);
                out.push(offer.hidden.len() as u8);
                out.extend(offer.hidden.iter().flat_map(|fingerprint| fingerprint.to_le_bytes()));
                OFFER
            }
            Message::Held(held) => {
                out.push(held.signal);
                out.extend(held.upto.to_le_bytes());
                11
            }
            Message::Remains(remains) => {
                for v in &[remains.records, remains.bytes, remains.life] {
                    out.extend(v.to_le_bytes());
                }
                12
            }
            Message::Report(Report { node: report, sent_ms }) => {
                let NodeReport {
                    name,
                    version,
                    lag_ms,
                    waiting_bytes,
                    lost_bytes,
                    lost_records,
                    last_error,
                    error_age_ms,
                    interval_ms,
                    waiting_records,
                    problems,
                } = report;
                for v in &[lag_ms, waiting_bytes, lost_bytes, lost_records, error_age_ms] {
                    out.extend(v.to_le_bytes());
                }
                for value in &[name, version, last_error] {
                    text(&mut out, value);
                }
                out.extend([interval_ms, sent_ms, waiting_records].into_iter().flat_map(|number| number.to_le_bytes()));
                if let Some(problems) = problems {
                    blob(&mut out, &problems_as_json(problems));
                }
                REPORT
            }
            Message::Open(open) => {
                begin(&mut out, &open.begin);
                out.push(open.is_ahead.into());
                OPEN
            }
            Message::Ready(ready) => {
                out.extend(ready.history.to_le_bytes());
                partial(&mut out, ready.partial);
                let held = &ready.held[..ready.held.len().min(RANGES_MAX)];
                out.push(held.len() as u8);
                out.extend(held.iter().flat_map(|range| [range.start, range.end]).flat_map(u64::to_le_bytes));
                READY
            }
            Message::Pack(pack) => {
                out.extend(pack.content.to_le_bytes());
                PACK
            }
            Message::Piece(piece) => {
                frame(&mut out, &piece.frame);
                out.extend(piece.total.to_le_bytes());
                partial(&mut out, piece.after);
                PIECE
            }
            Message::CertificateRequest(request) => {
                blob(&mut out, &request.public_key);
                blob(&mut out, &request.token);
                CERTIFICATE_REQUEST
            }
            Message::Issued(certificate) => {
                blob(&mut out, certificate);
                ISSUED
            }
        };
        let body = (out.len() - HEAD_BYTES) as u16;
        out[2..4].copy_from_slice(&body.to_le_bytes());
        out[4..HEAD_BYTES].copy_from_slice(&(bulk as u32).to_le_bytes());
        out
    }
}

fn node(out: &mut Vec<u8>, node: NodeId) {
    out.extend(node.0);
}

fn epoch(out: &mut Vec<u8>, epoch: Epoch) {
    out.extend(epoch.counter.to_le_bytes());
    out.extend(epoch.random.to_le_bytes());
}

fn text(out: &mut Vec<u8>, text: &str) {
    blob(out, text.get(..text.floor_char_boundary(TEXT_BYTES_MAX)).unwrap_or_default().as_bytes());
}

/// A healthy edge sends no bytes for its list, because its link may be metered.
fn problems_as_json(list: &ProblemList) -> Vec<u8> {
    if *list == ProblemList::default() { Vec::new() } else { serde_json::to_vec(list).unwrap_or_default() }
}

fn blob(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u16).to_le_bytes());
    out.extend(bytes);
}

fn begin(out: &mut Vec<u8>, begin: &Begin) {
    out.push(begin.signal);
    epoch(out, begin.epoch);
    out.extend([begin.first, begin.next, begin.last].into_iter().flat_map(u64::to_le_bytes));
}

fn frame(out: &mut Vec<u8>, frame: &Frame) {
    out.extend(frame.seq.to_le_bytes());
    out.extend(frame.items.to_le_bytes());
    out.extend(frame.raw_len.to_le_bytes());
    out.push(u8::from(frame.codec == Codec::Lz4));
    out.push(frame.hops);
    out.extend(frame.done.to_le_bytes());
}

fn partial(out: &mut Vec<u8>, partial: Partial) {
    out.extend(partial.hash.to_le_bytes());
    out.extend(partial.bytes.to_le_bytes());
}

/// The unread bytes of a message.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    fn u8(&mut self) -> Option<u8> {
        self.take().map(|[byte]: [u8; 1]| byte)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn version(&mut self) -> Option<u16> {
        self.take().map(u16::from_le_bytes)
    }

    fn epoch(&mut self) -> Option<Epoch> {
        Some(Epoch { counter: self.u64()?, random: self.u64()? })
    }

    fn blob(&mut self) -> Option<&[u8]> {
        let len = usize::from(self.take().map(u16::from_le_bytes)?);
        let (blob, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(blob)
    }

    fn report(&mut self) -> Option<Report> {
        let mut node = NodeReport {
            lag_ms: self.u64()?,
            waiting_bytes: self.u64()?,
            lost_bytes: self.u64()?,
            lost_records: self.u64()?,
            error_age_ms: self.u64()?,
            name: self.text()?,
            version: self.text()?,
            last_error: self.text()?,
            interval_ms: self.u64()?,
            ..NodeReport::default()
        };
        let sent_ms = self.u64()?;
        node.waiting_records = self.u64()?;
        node.problems = match self.blob() {
            None => None,
            Some([]) => Some(ProblemList::default()),
            Some(json) => Some(serde_json::from_slice(json).ok()?),
        };
        Some(Report { node, sent_ms })
    }

    fn begin(&mut self) -> Option<Begin> {
        let (signal, epoch) = (self.u8()?, self.epoch()?);
        let (first, next, last) = (self.u64()?, self.u64()?, self.u64()?);
        (first <= next && next <= last).then_some(Begin { signal, epoch, first, next, last })
    }

    fn frame(&mut self) -> Option<Frame> {
        Some(Frame {
            seq: self.u64()?,
            items: self.u32()?,
            raw_len: self.payload_size()?,
            codec: match self.u8()? {
                0 => Codec::Raw,
                1 => Codec::Lz4,
                _ => return None,
            },
            hops: self.u8()?,
            done: self.u64()?,
        })
    }

    fn payload_size(&mut self) -> Option<u32> {
        self.u32().filter(|len| *len as usize <= PAYLOAD_BYTES_MAX)
    }

    fn partial(&mut self) -> Option<Partial> {
        Some(Partial { hash: self.u64()?, bytes: self.payload_size()? })
    }

    fn text(&mut self) -> Option<String> {
        let text = self.blob().filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        // The text is shown to users, so control characters that could affect a terminal or a log are replaced.
        let text = std::str::from_utf8(text).ok()?;
        Some(text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect())
    }

    fn message(&mut self, head: &MessageHeader) -> Option<Message> {
        Some(match head.kind {
            1 => Message::Hello(Hello {
                version: self.version()?,
                node: NodeId(self.take()?),
                epoch: self.epoch()?,
                name: self.text()?,
                queries: self.take().map(|[permission, forwards]| QueryOffer {
                    permission: match permission {
                        1 => Permission::Allowed,
                        2 => Permission::OtherShard,
                        _ => Permission::Refused,
                    },
                    forwards: Signals(forwards),
                }),
            }),
            2 => {
                let (version, node, name) = (self.version()?, NodeId(self.take()?), self.text()?);
                let raw_bytes_max = self.u32()?;
                let [_, low, high, _, revision, is_renewal_due] = self.take()?;
                let (offers, is_renewal_due) = (u16::from_le_bytes([low, high]), is_renewal_due == 1);
                Message::Welcome(Welcome { version, node, name, raw_bytes_max, offers, revision, is_renewal_due })
            }
            3 => Message::Leaving(match self.u8()? {
                0 => GoAway::Aged,
                1 => GoAway::Draining,
                _ => return None,
            }),
            4 => {
                let reason = self.u8()?;
                Message::Refused(Refused {
                    reason: Reason::ALL.into_iter().find(|r| *r as u8 == reason)?,
                    after_ms: self.u32()?,
                    at: self.u64()?,
                    why: self.text()?,
                })
            }
            5 => Message::Begin(self.begin()?),
            FRAME => Message::Frame(self.frame()?),
            7 => {
                let from = self.u64()?;
                let to = self.u64()?;
                let records = self.u64()?;
                let cause = self.u8()?;
                let cause = Cause::ALL.into_iter().find(|c| *c as u8 == cause)?;
                Message::Gap(Some(Gap { from, to, records, cause }).filter(|gap| gap.from < gap.to)?)
            }
            8 => Message::Durable(Ack { upto: self.u64()? }),
            9 => Message::KeyProof(KeyProof { proof: self.take()? }),
            10 => Message::Waiting(PendingDestination { last: self.u8()? == 1, id: self.text()? }),
            11 => Message::Held(StoredUpTo { signal: self.u8()?, upto: self.u64()? }),
            12 => Message::Remains(UndeliveredRest { records: self.u64()?, bytes: self.u64()?, life: self.u64()? }),
            OFFER => Message::Offer(Offer {
                signal: *Signal::ALL.get(usize::from(self.u8()?))?,
                id: DestinationId::new(&self.text()?, &self.text()?),
                was: self.text()?,
                hidden: (0..self.u8().unwrap_or(0)).map(|_| self.u32()).collect::<Option<_>>()?,
            }),
            OPEN => Message::Open(Open { begin: self.begin()?, is_ahead: self.u8()? == 1 }),
            READY => Message::Ready(Ready {
                history: self.u32()?,
                partial: self.partial()?,
                held: (0..self.u8()?).map(|_| Some(self.u64()?..self.u64()?)).collect::<Option<_>>()?,
            }),
            PACK => Message::Pack(Pack { content: self.u32().filter(|size| *size as usize <= PACK_BYTES_MAX)? }),
            PIECE => {
                Message::Piece(Piece { frame: self.frame()?, total: self.payload_size()?, after: self.partial()? })
            }
            CERTIFICATE_REQUEST => Message::CertificateRequest(CertificateRequest {
                public_key: self.blob()?.to_vec(),
                token: self.blob()?.to_vec(),
            }),
            ISSUED => Message::Issued(self.blob()?.to_vec()),
            REPORT => Message::Report(self.report()?),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::VERSION;
    use super::*;

    fn messages() -> Vec<Message> {
        let node = NodeId([7; 16]);
        let epoch = Epoch { counter: 3, random: 0x0102_0304_0506_0708 };
        let queries = Some(QueryOffer { permission: Permission::Allowed, forwards: Signals(5) });
        vec![
            Message::Hello(Hello { version: VERSION, node, epoch, name: "édge-1".into(), queries }),
            Message::Welcome(Welcome {
                version: VERSION,
                node,
                name: String::new(),
                raw_bytes_max: 9,
                offers: 2,
                revision: 2,
                is_renewal_due: true,
            }),
            Message::Offer(Offer {
                signal: Signal::Traces,
                id: DestinationId::new("otlp", "a"),
                was: "b".into(),
                hidden: vec![2, 7],
            }),
            Message::Leaving(GoAway::Aged),
            Message::Leaving(GoAway::Draining),
            Message::Refused(Refused { reason: Reason::Full, after_ms: 1_000, at: 9, why: "no room".into() }),
            Message::Begin(Begin { signal: 2, epoch, first: 5, next: 6, last: 7 }),
            Message::Frame(Frame { seq: u64::MAX, items: 1, raw_len: 9, codec: Codec::Lz4, hops: 2, done: 5 }),
            Message::Gap(Gap { from: 1, to: 9, records: 100, cause: Cause::Damaged }),
            Message::Durable(Ack { upto: 77 }),
            Message::KeyProof(KeyProof { proof: [3; 32] }),
            Message::Waiting(PendingDestination { id: "loki/logs".into(), last: true }),
            Message::Held(StoredUpTo { signal: 3, upto: 78 }),
            Message::Remains(UndeliveredRest { records: 5, bytes: 6, life: 7 }),
            Message::Open(Open { begin: Begin { signal: 2, epoch, first: 5, next: 6, last: 7 }, is_ahead: true }),
            Message::Ready(Ready { history: 1, partial: Partial { hash: 2, bytes: 3 }, held: vec![4..5, 7..9] }),
            Message::Pack(Pack { content: 64 << 10 }),
            Message::Piece(Piece {
                frame: Frame { seq: 1, items: 2, raw_len: 9, codec: Codec::Raw, hops: 2, done: 0 },
                total: 9,
                after: Partial { hash: 2, bytes: 3 },
            }),
            Message::CertificateRequest(CertificateRequest { public_key: vec![4; 65], token: vec![1, 2] }),
            Message::Issued(vec![3; 600]),
            Message::Report(Report {
                sent_ms: 7,
                node: NodeReport {
                    interval_ms: 6,
                    name: "n1".into(),
                    version: "1.2.3".into(),
                    lag_ms: 1,
                    waiting_bytes: 2,
                    lost_bytes: 3,
                    lost_records: 4,
                    last_error: "503".into(),
                    error_age_ms: 5,
                    waiting_records: 8,
                    problems: Some(ProblemList::default()),
                },
            }),
        ]
    }

    fn read(bytes: &[u8]) -> Result<(Message, usize), Malformed> {
        let Some((head, rest)) = bytes.split_first_chunk() else { return bad("too short", 0) };
        let head = MessageHeader::read(head)?;
        let Some(body) = rest.get(..head.body) else { return bad("cut off", 0) };
        Ok((head.message(body)?, head.bulk))
    }

    #[test]
    fn every_message_reads_back_and_no_truncated_one_does() {
        for message in messages() {
            let bulk = if matches!(message, Message::Frame(_)) { 1 << 20 } else { 0 };
            let bytes = message.bytes(bulk);
            assert_eq!(read(&bytes), Ok((message.clone(), bulk)));
            for cut in HEAD_BYTES..bytes.len() {
                let mut short = bytes[..cut].to_vec();
                short[2..4].copy_from_slice(&((cut - HEAD_BYTES) as u16).to_le_bytes());
                let lacks_optional_end = matches!(
                    (&message, bytes.len() - cut),
                    (Message::KeyProof(_), 1..=8)
                        | (Message::Hello(_) | Message::Report(_), 1 | 2)
                        | (Message::Offer(_), 9)
                );
                assert_eq!(read(&short).is_ok(), lacks_optional_end, "{message:?} cut at {cut}");
            }
            // A later version may append more.
            let mut longer = bytes.clone();
            longer.extend([1, 2, 3]);
            longer[2..4].copy_from_slice(&((bytes.len() + 3 - HEAD_BYTES) as u16).to_le_bytes());
            assert_eq!(read(&longer), Ok((message, bulk)));
        }
    }

    #[test]
    fn a_report_with_the_longest_texts_and_list_of_problems_reads_back() {
        let long = "x".repeat(TEXT_BYTES_MAX);
        let problem = api::Problem { text: "y".repeat(100), ..api::Problem::default() };
        let list = ProblemList { problems: vec![problem; 100], ..ProblemList::default() };
        let problems = Some(telemetry::problems::for_report(list));
        let node = NodeReport {
            name: long.clone(),
            version: long.clone(),
            last_error: long,
            problems,
            ..NodeReport::default()
        };

        let message = Message::Report(Report { node, sent_ms: 1 });
        assert!(message.bytes(0).len() > 5 * BODY_BYTES_MAX);
        assert_eq!(read(&message.bytes(0)), Ok((message, 0)));
    }

    /// The expected bytes are copied from docs/wire.md, so a change of the layout must update both.
    #[test]
    fn a_frame_and_an_acknowledgement_match_the_documented_bytes() {
        let frame = Message::Frame(Frame { seq: 0x0a, items: 2, raw_len: 0x0300, codec: Codec::Raw, hops: 1, done: 2 });
        let wanted =
            [6, 0, 26, 0, 0, 3, 0, 0, 0x0a, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 3, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(frame.bytes(0x0300), wanted);
        let durable = Message::Durable(Ack { upto: 0x0b });
        assert_eq!(durable.bytes(0), [8, 0, 8, 0, 0, 0, 0, 0, 0x0b, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn lengths_are_refused_before_memory_is_allocated_for_them() {
        let head = |kind: u8, body: u16, bulk: u32| {
            let mut bytes = [kind, 0, 0, 0, 0, 0, 0, 0];
            bytes[2..4].copy_from_slice(&body.to_le_bytes());
            bytes[4..].copy_from_slice(&bulk.to_le_bytes());
            MessageHeader::read(&bytes)
        };
        assert!(head(FRAME, 18, PAYLOAD_BYTES_MAX as u32).is_ok());
        assert!(head(FRAME, 18, PAYLOAD_BYTES_MAX as u32 + 1).is_err());
        assert!(head(8, 8, 1).is_err(), "an acknowledgement has no payload");
        assert!(head(1, BODY_BYTES_MAX as u16 + 1, 0).is_err());
        assert!(head(0, 0, 0).is_err() && head(ISSUED + 1, 0, 0).is_err());
    }

    #[test]
    fn text_is_truncated_and_control_characters_are_replaced() {
        let name = format!("\u{1b}[2J\n{}", "é".repeat(TEXT_BYTES_MAX));
        let message = Message::Welcome(Welcome { version: 1, name, ..Welcome::default() });
        let Ok((Message::Welcome(read), 0)) = read(&message.bytes(0)) else { panic!("cannot decode the message") };
        assert!(read.name.len() <= TEXT_BYTES_MAX && read.name.starts_with(" [2J é"), "{}", read.name);
    }
}
