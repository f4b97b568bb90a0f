//! Finds all nodes that a query covers, and asks each of them once.
//!
//! A node is first asked for its links, which also shows quickly whether it is alive, and then gets the request. The
//! links are followed when all nodes at the same distance have listed theirs. So a node that several others list is
//! asked by the shortest route, is not missed at one gateway while it is connected to another, and ends a loop.

use super::links::LINKS_MAX;
use super::roster::{Gap, Past};
use super::wire::{self, ApiRequest, Link, Listing, Request};
use super::{
    Channel, EDGE_RESPONSE_TIMEOUT, NO_MEMORY, Queries, RESPONSE_TIMEOUT, STREAMS_MAX, Signals, members, no_response,
};
use crate::cluster::{Cluster, OtherMember};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The maximum number of queries that this node leads at a time.
const WALKS_MAX: usize = 8;
/// The maximum number of open requests in a query. The second applies once their responses have not fitted in memory.
const REQUESTS_MAX: usize = STREAMS_MAX as usize;
const LARGE_REQUESTS_MAX: usize = 16;
/// How long a node may take to list its links, including the handshake with a member.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that could not list its links is skipped, unless it restarts or reconnects.
const SKIPPED_FOR: Duration = Duration::from_secs(20);
const LOST: &str = "the cluster has lost contact with it";
const LEFT: &str = "it has left the cluster";
const NOT_CONNECTED: &str = "it is not connected";
const OTHER_KEY: &str = "it runs, but has another cluster key; give all members the same `cluster.key_file`";
const OTHER_DISK: &str = "it has started with another disk";
/// The length of a node ID in hexadecimal digits.
const ID_BYTES: usize = 32;

/// The nodes that a query covers.
#[derive(Default)]
pub struct Reach {
    /// The other members and the collectors. Without this, the query covers only the edges of this node.
    pub cluster: Option<Cluster>,
    /// An edge that forwards all of these signals is omitted, because its core has counted them.
    pub counted: Option<Signals>,
    /// This is set for a query of earlier records, which lacks the nodes that have gone since.
    pub past: Option<Past>,
}

#[derive(Debug)]
pub struct Reply {
    pub name: String,
    /// The signals that the node sends to another node of the query as an edge.
    pub forwards: Signals,
    /// The body of a successful response, or why there is none.
    pub body: Result<Bytes, String>,
}

/// The state that all queries of this node share.
pub(super) struct WalkLimits {
    turns: Semaphore,
    /// The time and the reason of each recent failure, by [`Node::life`].
    skipped: Mutex<BTreeMap<(String, u64), (Instant, String)>>,
}

impl Default for WalkLimits {
    fn default() -> WalkLimits {
        WalkLimits { turns: Semaphore::new(WALKS_MAX), skipped: Mutex::default() }
    }
}

#[derive(Clone)]
struct Route {
    /// The connection to the member at which the route begins, or `None` if it begins at this node.
    member: Option<Channel>,
    via: Vec<String>,
}

struct Node {
    name: String,
    /// Identifies the process of a member, or the connection of another node.
    life: (String, u64),
    forwards: Signals,
    /// This is set for a member, whose route has no connection until it has listed its links.
    member: Option<OtherMember>,
    route: Route,
    has_listed: bool,
}

struct Walk {
    queries: Queries,
    request: ApiRequest,
    counted: Option<Signals>,
    replies: mpsc::Sender<Reply>,
    waiting: VecDeque<Node>,
    /// The number of nodes, waiting or running, that have not listed their links yet.
    unlisted: usize,
    /// The best route to each node that was found at the current distance, by ID.
    found: BTreeMap<String, (Route, Link)>,
    /// The IDs of the nodes that have had their turn, and the names of those that were connected.
    seen: BTreeSet<String>,
    present: BTreeSet<String>,
    /// The nodes that cannot be asked, unless a longer route leads to them.
    missing: BTreeMap<String, Link>,
}

impl Queries {
    /// Sends `request` to the nodes of `reach`, and yields each reply as it arrives. Dropping the stream cancels the
    /// requests. It must run inside a tokio runtime.
    pub fn ask(&self, reach: Reach, request: ApiRequest) -> BoxStream<'static, Reply> {
        let (replies, receiver) = mpsc::channel(1);
        let walk = Walk {
            queries: self.clone(),
            request,
            counted: reach.counted,
            replies,
            waiting: VecDeque::new(),
            unlisted: 0,
            found: BTreeMap::new(),
            seen: BTreeSet::from([self.0.node.clone()]),
            present: BTreeSet::new(),
            missing: BTreeMap::new(),
        };
        let mut task = JoinSet::new();
        task.spawn(walk.run(reach.cluster, reach.past));
        let next = |(mut receiver, task): (mpsc::Receiver<Reply>, JoinSet<()>)| async {
            Some((receiver.recv().await?, (receiver, task)))
        };
        stream::unfold((receiver, task), next).fuse().boxed()
    }

    /// Asks a node for its links, unless that has failed recently.
    async fn list(&self, node: &mut Node) -> Result<Bytes, String> {
        let skipped = &self.0.walks.skipped;
        if let Some((_, why)) = skipped.lock().get(&node.life).filter(|(at, _)| at.elapsed() < SKIPPED_FOR) {
            return Err(why.clone());
        }
        let listing = async {
            if let Some(member) = &node.member {
                let connection = members::connect(self.0.cluster_auth.as_ref(), member.address.clone()?).await;
                node.route.member = Some(Channel::Quic(connection.map_err(|e| e.to_string())?));
            }
            self.send(&node.route, None).await
        };
        let result = within(LISTING_TIMEOUT, listing).await;
        if let Err(why) = &result {
            let mut skipped = skipped.lock();
            skipped.retain(|_, (at, _)| at.elapsed() < SKIPPED_FOR);
            skipped.insert(node.life.clone(), (Instant::now(), why.clone()));
        }
        result
    }

    async fn send(&self, route: &Route, api: Option<ApiRequest>) -> Result<Bytes, String> {
        let request = Request { via: route.via.clone(), api, ..Request::default() };
        match &route.member {
            Some(channel) => self.call(channel, &request).await,
            None => self.clone().run(request).await,
        }
    }
}

async fn within(limit: Duration, response: impl Future<Output = Result<Bytes, String>>) -> Result<Bytes, String> {
    timeout(limit, response).await.map_err(|_| no_response(limit))?
}

impl Walk {
    async fn run(mut self, cluster: Option<Cluster>, past: Option<Past>) {
        let queries = self.queries.clone();
        let here = Route { member: None, via: Vec::new() };
        let mut links = queries.links().list();
        links.retain(|link| cluster.is_some() || link.forwards.is_some());
        self.note(&here, links);
        for member in cluster.iter().flat_map(Cluster::present_members) {
            let name = member.name.clone();
            let life = (member.name.clone(), member.incarnation);
            let forwards = Signals::default();
            let member = Some(member);
            let route = here.clone();
            self.enqueue(Node { name, life, forwards, member, route, has_listed: false });
        }
        if self.waiting.is_empty() && self.found.is_empty() {
            return self.name_missing(cluster, past).await;
        }
        let _turn = queries.0.walks.turns.acquire().await;
        let mut running = JoinSet::new();
        let mut requests_max = REQUESTS_MAX;
        loop {
            if self.unlisted == 0 {
                self.follow_links();
            }
            while running.len() < requests_max
                && let Some(mut node) = self.waiting.pop_front()
            {
                let queries = queries.clone();
                let request = self.request.clone();
                running.spawn(async move {
                    let response = if node.has_listed {
                        let is_edge = node.forwards != Signals::default();
                        within(
                            if is_edge { EDGE_RESPONSE_TIMEOUT } else { RESPONSE_TIMEOUT },
                            queries.send(&node.route, Some(request)),
                        )
                        .await
                    } else {
                        queries.list(&mut node).await
                    };
                    (node, response, requests_max)
                });
            }
            match running.join_next().await {
                Some(Ok((node, Err(why), REQUESTS_MAX))) if node.has_listed && why.contains(NO_MEMORY) => {
                    requests_max = LARGE_REQUESTS_MAX;
                    self.waiting.push_back(node);
                }
                Some(Ok((node, response, _))) => self.receive(node, response).await,
                Some(Err(error)) => {
                    let why = format!("the query failed on this gateway: {error}");
                    return self.reply("other nodes".to_owned(), Signals::default(), Err(why)).await;
                }
                None => return self.name_missing(cluster, past).await,
            }
        }
    }

    fn enqueue(&mut self, node: Node) {
        self.unlisted += 1;
        self.present.insert(node.name.clone());
        self.waiting.push_back(node);
    }

    /// Handles one response. They are decompressed here, so that only one at a time takes its full size.
    async fn receive(&mut self, mut node: Node, response: Result<Bytes, String>) {
        let body = async { wire::open(response?).await }.await;
        if node.has_listed {
            return self.reply(node.name, node.forwards, body).await;
        }
        self.unlisted -= 1;
        let parse = |body: Bytes| serde_json::from_slice(&body).map_err(|e| format!("its response is invalid: {e}"));
        match body.and_then(parse) {
            Ok(Listing { node: id, links, .. }) => {
                // Gossip does not carry the IDs of members, and a member can also be an edge of another one.
                if node.member.is_some() {
                    self.seen.insert(id);
                }
                self.note(&node.route, links);
                node.has_listed = true;
                self.waiting.push_back(node);
            }
            Err(_) if node.member.is_some_and(|member| member.is_leaving) => drop(self.present.remove(&node.name)),
            Err(why) => self.reply(node.name, node.forwards, Err(wire::shown(&why))).await,
        }
    }

    /// Notes the links of the node at the end of `route`.
    fn note(&mut self, route: &Route, links: Vec<Link>) {
        for mut link in links.into_iter().filter(|link| link.node.len() == ID_BYTES) {
            link.name = wire::shown(&link.name);
            link.error = link.error.as_deref().map(wire::shown);
            let is_full = self.found.len() + self.seen.len() + self.missing.len() > LINKS_MAX;
            match self.found.get_mut(&link.node) {
                Some((best_route, best)) => {
                    let forwards = [best.forwards, link.forwards].into_iter().flatten();
                    let forwards = forwards.reduce(|one, other| Signals(one.0 | other.0));
                    if (link.error.is_some(), link.is_lost) < (best.error.is_some(), best.is_lost) {
                        *best_route = route.clone();
                        *best = link;
                    }
                    best.forwards = forwards;
                }
                None if is_full => {
                    let error = Some(format!("a query covers at most {LINKS_MAX} nodes"));
                    let rest = Link { name: "further nodes".to_owned(), error, is_lost: false, ..link };
                    self.missing.insert(String::new(), rest);
                }
                None => drop(self.found.insert(link.node.clone(), (route.clone(), link))),
            }
        }
    }

    fn follow_links(&mut self) {
        for (id, (mut route, link)) in std::mem::take(&mut self.found) {
            let forwards = link.forwards.unwrap_or_default();
            if self.counted.is_some_and(|counted| forwards.contains(counted)) {
                self.seen.insert(id);
                self.present.insert(link.name);
            } else if link.error.is_some() {
                self.missing.entry(id).or_insert(link);
            } else if self.seen.insert(id.clone()) {
                route.via.push(id.clone());
                let name = link.name;
                let life = (id, link.connection);
                self.enqueue(Node { name, life, forwards, member: None, route, has_listed: false });
            }
        }
    }

    async fn name_missing(&self, cluster: Option<Cluster>, past: Option<Past>) {
        let own_name = cluster.as_ref().map(Cluster::name);
        let is_present = |name: &str| self.present.contains(name) || Some(name) == own_name;
        let past = past.filter(|_| cluster.is_some());
        let gaps = past.map(|past| self.queries.0.roster.lock().gaps(&past, telemetry::unix_ms(), is_present));
        let mut gaps = gaps.unwrap_or_default();
        // A node that has lost its disk returns with another ID.
        let is_replaced = |link: &Link| link.is_lost && self.present.contains(&link.name);
        let links = self.missing.iter().filter(|(id, link)| !self.seen.contains(*id) && !is_replaced(link));
        let mut missing: BTreeMap<(String, String), Signals> = links
            .map(|(_, link)| {
                ((link.name.clone(), link.error.clone().unwrap_or_default()), link.forwards.unwrap_or_default())
            })
            .collect();
        let lost = cluster.iter().flat_map(Cluster::lost_members).filter(|name| !is_present(name));
        missing.extend(lost.map(|name| ((name, LOST.to_owned()), Signals::default())));
        let refused = cluster.iter().flat_map(Cluster::refused_members);
        missing.extend(refused.map(|at| ((at.to_string(), OTHER_KEY.to_owned()), Signals::default())));
        for ((name, why), forwards) in missing {
            let why = gaps.remove(&name).map_or(why.clone(), |gap| with_period(&why, &gap));
            self.reply(name, forwards, Err(why)).await;
        }
        for (name, gap) in gaps {
            let why = match gap.is_member {
                _ if is_present(&name) => OTHER_DISK,
                true => LEFT,
                false => NOT_CONNECTED,
            };
            self.reply(wire::shown(&name), Signals::default(), Err(with_period(why, &gap))).await;
        }
    }

    async fn reply(&self, name: String, forwards: Signals, body: Result<Bytes, String>) {
        // This task is aborted when the receiver is dropped.
        let _ = self.replies.send(Reply { name, forwards, body }).await;
    }
}

fn with_period(why: &str, Gap { period_ms, .. }: &Gap) -> String {
    let time = |ms: u64| jiff::Timestamp::from_second((ms / 1000) as i64).unwrap_or_default();
    format!(
        "{why}; this affects what it received from {} to {}",
        time(period_ms.start),
        time(period_ms.end.saturating_add(999))
    )
}
