//! Seals batches of halves of calls, which members send to each other in exchanges. Their content is opaque here.
//!
//! A batch is accepted only from a known member, and only once. A version that does not know the message rejects it.

use std::net::SocketAddr;

use super::Node;
use crate::counters::Refused;
use crate::seal::{MessageKind, OVERHEAD, Recipient};
use crate::settings::EXCHANGE_BYTES_MAX;

/// The maximum size of a batch.
pub const CALLS_BYTES_MAX: usize = EXCHANGE_BYTES_MAX - OVERHEAD;

/// Identifies a batch: the session of the other member, and the number of the request.
#[derive(Clone, Copy, Debug)]
pub struct CallsTicket(Recipient);

impl Node {
    /// Returns the request that carries a batch to the member at `to`, or `None` if there is no such member.
    pub fn seal_calls(&mut self, to: SocketAddr, batch: &[u8]) -> Option<(Vec<u8>, CallsTicket)> {
        let session = self.living().find(|id| id.addr == to)?.session;
        let request = self.seal_message(MessageKind::Calls, Recipient { session, request: 0 }, batch);
        Some((request, CallsTicket(Recipient { session, request: self.number })))
    }

    /// Returns the batch in a request, or `None` if the request is one for [`Node::exchange`].
    pub fn open_calls(&mut self, request: &[u8]) -> Option<Result<(Vec<u8>, CallsTicket), Refused>> {
        let head = self.seal.head(request, self.me.session).ok().filter(|head| head.kind == MessageKind::Calls)?;
        let mut open = || {
            if self.left {
                return Err(Refused::Left);
            }
            let batch = self.open(head, Recipient { session: self.me.session, request: 0 }, request)?;
            self.check_number(head)?;
            Ok((batch, CallsTicket(Recipient { session: head.from, request: head.number })))
        };
        Some(open().map_err(|why| self.counters.refuse(why)))
    }

    /// Returns the response to a batch.
    pub fn seal_receipt(&mut self, ticket: CallsTicket, is_accepted: bool) -> Vec<u8> {
        self.seal_message(MessageKind::Receipt, ticket.0, &[is_accepted.into()])
    }

    /// Whether a response is authentic and says that the batch was accepted.
    pub fn is_accepted(&self, CallsTicket(sent): CallsTicket, response: &[u8]) -> bool {
        let to = Recipient { session: self.me.session, request: sent.request };
        self.seal.head(response, self.me.session).is_ok_and(|head| {
            (head.kind, head.from) == (MessageKind::Receipt, sent.session)
                && self.open(head, to, response).is_ok_and(|body| body == [1])
        })
    }
}
