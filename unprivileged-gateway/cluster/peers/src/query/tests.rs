//! Tests queries among nodes in one process, which are linked by QUIC over loopback as a core is to its edge.

use super::links::Registration;
use super::*;
use crate::edge::tests::connected_pair;
use model::signal::Signal;
use std::sync::atomic::{AtomicUsize, Ordering};
use store::sampling::{ExchangeError, Samplers};
use testkit::eventually_async;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Counts a request as running until it is dropped.
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A node that responds with its number, with `query` bytes for the path `/size`, and never for `/hang`.
fn node(number: u8, running: &Arc<AtomicUsize>) -> Queries {
    let queries = Queries::new(NodeId([number; 16]), None);
    let running = running.clone();
    queries.set_handler(Box::new(move |request| {
        running.fetch_add(1, Ordering::SeqCst);
        let running = Running(running.clone());
        Box::pin(async move {
            let _running = running;
            match request.path.as_str() {
                "/hang" => std::future::pending().await,
                "/size" => Ok(vec![b'x'; request.query.parse().expect("a size")].into()),
                _ => Ok(number.to_string().into()),
            }
        })
    }));
    queries
}

fn nodes<const N: usize>() -> [Queries; N] {
    std::array::from_fn(|number| node(number as u8, &Arc::default()))
}

/// Lists `edge` at `core` as an edge that forwards logs, and returns the edge's end of the connection.
async fn list(core: &Queries, edge: &Queries) -> (Registration, quinn::Connection) {
    let (at_core, at_edge) = connected_pair().await;
    let id = &edge.0.node;
    let logs = Some(Signals::of(&[Signal::Logs]));
    (core.links().register(id.clone(), &format!("n{}", &id[..2]), logs, Ok(Channel::Quic(at_core))), at_edge)
}

async fn link(core: &Queries, edge: &Queries) -> Registration {
    let (listed, connection) = list(core, edge).await;
    let edge = edge.clone();
    tokio::spawn(async move { quic::serve(&edge, &connection).await });
    listed
}

fn get(path: &str, query: &str) -> ApiRequest {
    ApiRequest { method: "GET".into(), path: path.into(), query: query.into() }
}

async fn ask(from: &Queries, reach: Reach) -> Vec<String> {
    let text = |body: Bytes| String::from_utf8_lossy(&body).into_owned();
    let line = |reply: Reply| format!("{}: {}", reply.name, reply.body.map_or_else(|why| why, text));
    let mut lines: Vec<String> = from.ask(reach, get("/", "")).map(line).collect().await;
    lines.sort();
    lines
}

#[tokio::test]
async fn a_node_answers_once_despite_two_routes_a_loop_and_a_lost_link() {
    let [root, left, right, leaf, moved] = nodes();
    let mut links = Vec::new();
    for (core, edge) in [(&root, &left), (&root, &right), (&left, &leaf), (&right, &leaf), (&leaf, &root)] {
        links.push(link(core, edge).await);
    }
    drop(link(&root, &moved).await);
    let elsewhere = link(&right, &moved).await;
    assert_eq!(ask(&root, Reach::default()).await, ["n01: 1", "n02: 2", "n03: 3", "n04: 4"]);
    drop(elsewhere);
    assert_eq!(ask(&root, Reach::default()).await[3..], ["n04: it has disconnected"]);
    let counted = |signal| Reach { counted: Some(Signals::of(&[signal])), ..Reach::default() };
    assert_eq!(ask(&root, counted(Signal::Logs)).await, [""; 0]);
    assert_eq!(ask(&root, counted(Signal::Traces)).await.len(), 4);
}

#[tokio::test]
async fn a_sampler_that_is_starting_is_told_apart_from_a_missing_one() {
    let [core, edge] = nodes();
    let _link = link(&core, &edge).await;
    let channel = core.links().channel(&edge.0.node).expect("a channel");
    // An empty message is for the destination with the empty name.
    let send = || core.send_message(&channel, &[]);
    assert!(matches!(send().await, Err(ExchangeError::Failed(_))), "the gateway is starting");

    let samplers = edge.0.samplers.get_or_init(Samplers::default);
    assert!(matches!(send().await, Err(ExchangeError::NoSampler)));

    let mut inbox = samplers.open_inbox("");
    let (result, ()) = tokio::join!(send(), async { drop(inbox.recv().await) });
    assert!(matches!(result, Err(ExchangeError::Failed(_))), "the sampler waits for its disk");

    drop(inbox);
    assert!(matches!(send().await, Err(ExchangeError::NoSampler)));
}

#[tokio::test]
async fn a_chain_of_edges_ends_at_the_hop_limit() {
    let chain = nodes::<8>();
    let mut links = Vec::new();
    for pair in chain.windows(2) {
        links.push(link(&pair[0], &pair[1]).await);
    }
    let lines = ask(&chain[0], Reach::default()).await;
    assert!(lines.len() == 6 && lines[4] == "n05: 5" && lines[5].contains("more than 4 gateways"), "{lines:?}");
}

#[tokio::test]
async fn a_silent_node_costs_one_timeout_and_is_asked_again_when_it_reconnects() {
    let [core, edge] = nodes();
    let silent = list(&core, &edge).await;
    assert_eq!(ask(&core, Reach::default()).await, ["n01: it did not respond within 3 s"]);
    let begun = Instant::now();
    assert_eq!(ask(&core, Reach::default()).await, ["n01: it did not respond within 3 s"]);
    assert!(begun.elapsed() < Duration::from_secs(2));
    let _link = link(&core, &edge).await;
    drop(silent);
    assert_eq!(ask(&core, Reach::default()).await, ["n01: 1"]);
}

#[tokio::test]
async fn responses_are_limited_in_size_and_their_memory_is_released() {
    let [core, edge] = nodes();
    let _link = link(&core, &edge).await;
    for (size, expected) in
        [(RESPONSE_BYTES_MAX, Ok(RESPONSE_BYTES_MAX)), (RESPONSE_BYTES_MAX + 1, Err(wire::too_large()))]
    {
        let reply = core.ask(Reach::default(), get("/size", &size.to_string())).next().await.expect("a reply");
        assert_eq!(reply.body.map(|body| body.len()), expected);
    }
    let inflated = zstd::bulk::compress(&vec![0; RESPONSE_BYTES_MAX + 1], 1).expect("compression succeeds");
    assert_eq!(wire::open([&[0], &inflated[..]].concat().into()).await, Err(wire::too_large()));
    let endless = futures_util::stream::repeat(Ok(Bytes::from(vec![0; 1 << 20])));
    assert_eq!(core.read(endless, None).await, Err(wire::too_large()));
    assert_eq!(core.0.memory.available_permits(), MEMORY_BYTES);
}

#[tokio::test]
async fn all_nodes_are_asked_at_once_and_dropping_the_query_cancels_them() {
    let running = Arc::new(AtomicUsize::new(0));
    let mut links = Vec::new();
    let core = node(0, &running);
    for number in 1..=20 {
        links.push(link(&core, &node(number, &running)).await);
    }
    let replies = core.ask(Reach::default(), get("/hang", ""));
    eventually_async("all requests run", TIMEOUT, || running.load(Ordering::SeqCst) == 20).await;
    assert_eq!(ask(&core, Reach::default()).await.len(), 20);
    drop(replies);
    eventually_async("no request runs", Duration::from_secs(5), || running.load(Ordering::SeqCst) == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_fails_only_when_nothing_arrives() {
    let [core] = nodes();
    let read = async |pause: Duration| {
        let chunk = async |_| {
            // The clock is paused, so this only simulates a slow link.
            tokio::time::sleep(pause).await;
            Ok(Bytes::from_static(b"x"))
        };
        core.read(futures_util::stream::iter(0..10).then(chunk), Some(RESPONSE_TIMEOUT)).await.map(|body| body.len())
    };

    assert_eq!(read(RESPONSE_TIMEOUT / 2).await, Ok(10));
    assert_eq!(read(RESPONSE_TIMEOUT * 2).await, Err(no_response(RESPONSE_TIMEOUT)));
}
