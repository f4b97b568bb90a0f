//! The connections between members, and a backend that notes the spans that it gets.

use crate::records::find_markers;
use bytes::Bytes;
use deliver::Transport;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use net::http::{NoReply, Reply};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use store::sampling::{ExchangeError, Peer, Peers, Samplers};
use tokio::time::{Instant, sleep};

/// Gossip lists a member for this long after it has last been reachable.
const LISTED_FOR: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Shared {
    /// The samplers of the running members.
    pub(super) running: BTreeMap<usize, Samplers>,
    /// The members on one side of a partition.
    pub(super) cut_off: Vec<usize>,
    /// The percentage of messages and of responses that are lost.
    pub(super) loss: u8,
    pub(super) is_backend_down: bool,
    /// How often each span has arrived.
    pub(super) arrived: BTreeMap<usize, u32>,
}

impl Shared {
    pub(super) fn connects(&self, from: usize, to: usize) -> bool {
        self.running.contains_key(&to) && self.cut_off.contains(&from) == self.cut_off.contains(&to)
    }
}

pub(super) struct Network {
    pub(super) member: usize,
    pub(super) shared: Arc<Mutex<Shared>>,
    pub(super) seen: Mutex<BTreeMap<usize, Instant>>,
}

impl Peers for Network {
    fn list(&self) -> Vec<Peer> {
        let shared = self.shared.lock();
        let mut seen = self.seen.lock();
        let reachable =
            shared.running.keys().filter(|other| **other != self.member && shared.connects(self.member, **other));
        seen.extend(reachable.map(|other| (*other, Instant::now())));
        seen.retain(|_, at| at.elapsed() < LISTED_FOR);
        seen.keys().map(|other| Peer::Member(format!("m{other}"))).collect()
    }

    fn exchange(&self, to: &Peer, message: Bytes) -> BoxFuture<'static, Result<Bytes, ExchangeError>> {
        let Peer::Member(name) = to else { unreachable!("only members are listed") };
        let from = self.member;
        let to = name[1..].parse().unwrap();
        let shared = self.shared.clone();
        Box::pin(async move {
            let travel = async || {
                sleep(Duration::from_millis(fastrand::u64(1..40))).await;
                let shared = shared.lock();
                let arrives = shared.connects(from, to) && fastrand::u8(..100) >= shared.loss;
                arrives.then(|| shared.running[&to].clone()).ok_or(ExchangeError::Failed("lost".into()))
            };
            let ack = travel().await?.receive(&message).await;
            travel().await?;
            ack
        })
    }
}

impl Transport for Network {
    fn post<'a>(&'a self, _: &'a str, _: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>> {
        let mut shared = self.shared.lock();
        let status = if shared.is_backend_down { 503 } else { 200 };
        for span in find_markers(&body).into_iter().filter(|_| status == 200) {
            *shared.arrived.entry(span).or_default() += 1;
        }
        Box::pin(async move { Ok(Reply { status, headers: HeaderMap::new(), body: Vec::new() }) })
    }
}
