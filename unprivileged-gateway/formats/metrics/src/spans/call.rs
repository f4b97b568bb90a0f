//! A finished call between two nodes. A side without a span is a virtual node.

use super::half::{Half, Party};
use super::read::Kind;
use crate::derived::SpanId;
use std::sync::Arc;

/// The caller of a root span.
const USER: &str = "user";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    Direct,
    Database,
    Messaging,
    /// The caller or the callee has no span, and is neither a database nor a queue.
    Virtual,
}

#[derive(Clone, Debug)]
pub(super) struct Side {
    pub(super) party: Arc<Party>,
    pub(super) duration_ns: u64,
    /// The span, if it can be an exemplar.
    pub(super) id: Option<SpanId>,
}

#[derive(Clone, Debug)]
enum Sides {
    Both([Side; 2]),
    Client(Side),
    Server(Side),
}

#[derive(Clone, Debug)]
pub struct Call {
    pub connection: Connection,
    /// Whether either span has the status `error`.
    pub has_failed: bool,
    /// The time at which its last span was received, in Unix nanoseconds.
    pub received_at: u64,
    /// The earlier end of its two spans, or the end of the consumer's.
    pub ended_at: u64,
    /// Whether only the client has failed, after the server had responded. SDKs record a status of 4xx in this way.
    pub is_client_error: bool,
    is_repeat: bool,
    sides: Sides,
}

impl Side {
    fn of(half: Half) -> Side {
        Side { party: half.party, duration_ns: half.duration_ns, id: half.is_example.then_some(half.id) }
    }
}

impl Call {
    pub(super) fn paired(client: &Half, server: Half) -> Call {
        let is_messaging = client.kind.is_messaging() || server.kind.is_messaging();
        Call {
            connection: if is_messaging { Connection::Messaging } else { Connection::Direct },
            has_failed: client.has_failed || server.has_failed,
            received_at: client.received_at.max(server.received_at),
            ended_at: if is_messaging { server.ended_at } else { client.ended_at.min(server.ended_at) },
            is_client_error: !is_messaging
                && client.has_failed
                && !server.has_failed
                && client.duration_ns >= server.duration_ns,
            is_repeat: client.is_paired,
            sides: Sides::Both([Side::of(client.clone()), Side::of(server)]),
        }
    }

    pub(super) fn alone(half: Half) -> Call {
        let connection = match half.kind {
            Kind::Producer | Kind::Consumer => Connection::Messaging,
            _ if half.is_database => Connection::Database,
            _ => Connection::Virtual,
        };
        let Half { has_failed, is_client_error, received_at, ended_at, kind, .. } = half;
        let sides = if kind.is_caller() { Sides::Client(Side::of(half)) } else { Sides::Server(Side::of(half)) };
        Call { connection, has_failed, received_at, ended_at, is_client_error, is_repeat: false, sides }
    }

    /// Returns the client's and the server's side. The one that exists also stands for a virtual one.
    pub(super) fn sides(&self) -> [&Side; 2] {
        match &self.sides {
            Sides::Both([client, server]) => [client, server],
            Sides::Client(only) | Sides::Server(only) => [only, only],
        }
    }

    /// Returns the calling service, or the name of a virtual node.
    pub fn client(&self) -> &str {
        match &self.sides {
            Sides::Server(_) if self.connection == Connection::Virtual => USER,
            Sides::Server(server) => &server.party.peer,
            Sides::Both([client, _]) | Sides::Client(client) => &client.party.service,
        }
    }

    /// Returns the called service, or the name of a virtual node.
    pub fn server(&self) -> &str {
        match &self.sides {
            Sides::Client(client) => &client.party.peer,
            Sides::Both([_, server]) | Sides::Server(server) => &server.party.service,
        }
    }

    pub fn is_client_virtual(&self) -> bool {
        matches!(self.sides, Sides::Server(_))
    }

    pub fn is_server_virtual(&self) -> bool {
        matches!(self.sides, Sides::Client(_))
    }

    /// Whether an earlier call had the same client span, as when a message has several consumers.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    pub fn client_ns(&self) -> u64 {
        self.sides()[0].duration_ns
    }

    pub fn server_ns(&self) -> u64 {
        self.sides()[1].duration_ns
    }

    /// Returns the callee, database or queue as the client has named it, or `unknown`.
    pub fn peer(&self) -> &str {
        &self.sides()[0].party.peer
    }

    /// Returns the kind of database or queue, such as `postgresql`, or an empty string.
    pub fn system(&self) -> &str {
        &self.sides()[0].party.system
    }
}
