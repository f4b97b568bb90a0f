//! Simulated records and requests.

use retry::{Order, Record};
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Loki,
    Otlp,
    /// Each request holds one record.
    Pyroscope,
    RemoteWrite,
}

impl Protocol {
    pub(crate) const ALL: [Protocol; 4] = [Self::Loki, Self::Otlp, Self::Pyroscope, Self::RemoteWrite];

    pub(crate) fn order(self) -> Order {
        match self {
            Protocol::Loki => Order::Within(Duration::from_secs(1_800)),
            Protocol::Otlp | Protocol::Pyroscope => Order::Any,
            Protocol::RemoteWrite => Order::Strict,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    /// Items are numbered in the order of their arrival.
    pub(crate) id: usize,
    pub(crate) source: u64,
    pub(crate) stream: u64,
    pub(crate) queue: u64,
    pub(crate) bytes: usize,
    pub(crate) arrival: Duration,
    /// Whether the backend fails every request that holds this record.
    pub(crate) is_poison: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// The index in the WAL of the request that this one is a part of.
    pub(crate) frame: usize,
    pub(crate) items: Rc<[Item]>,
    queues: Rc<[u64]>,
    bytes: usize,
}

impl Request {
    pub(crate) fn new(frame: usize, items: Vec<Item>) -> Request {
        let mut queues: Vec<u64> = items.iter().map(|item| item.queue).filter(|queue| *queue > 0).collect();
        queues.sort_unstable();
        queues.dedup();
        Request { frame, bytes: items.iter().map(|item| item.bytes).sum(), queues: queues.into(), items: items.into() }
    }
}

impl retry::Request for Request {
    fn bytes(&self) -> usize {
        self.bytes
    }

    fn queues(&self) -> &[u64] {
        &self.queues
    }

    fn records(&self) -> Vec<Record> {
        let record = |item: &Item| Record { source: item.source, stream: item.stream, time_s: item.arrival.as_secs() };
        self.items.iter().map(record).collect()
    }

    fn partition(&self, part_of: &[usize], parts: usize) -> Option<Vec<Request>> {
        assert_eq!(part_of.len(), self.items.len());
        let mut items = vec![Vec::new(); parts];
        for (item, part) in self.items.iter().zip(part_of) {
            items[*part].push(*item);
        }
        assert!(items.iter().all(|part| !part.is_empty()), "a part is empty");
        Some(items.into_iter().map(|items| Request::new(self.frame, items)).collect())
    }
}
