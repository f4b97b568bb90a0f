//! The lag of the consumers of `receive.kafka`.

use crate::exposition::Family;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

type ByTopic = Mutex<BTreeMap<String, u64>>;

/// The lags of each consumer, with the name of its source.
#[derive(Default)]
pub struct KafkaLags(Mutex<Vec<(String, Weak<ByTopic>)>>);

/// The lags of one consumer, which are exported until this is dropped.
pub struct PublishedLags(Arc<ByTopic>);

impl PublishedLags {
    pub fn set(&self, messages_by_topic: BTreeMap<String, u64>) {
        *self.0.lock() = messages_by_topic;
    }
}

impl KafkaLags {
    pub fn publish(&self, source: &str) -> PublishedLags {
        let lags = Arc::default();
        let mut all = self.0.lock();
        all.retain(|(_, lags)| lags.strong_count() > 0);
        all.push((source.to_owned(), Arc::downgrade(&lags)));
        PublishedLags(lags)
    }

    pub(super) fn family(&self) -> Family {
        // During a reload, the newer of two consumers counts.
        let mut messages = BTreeMap::new();
        for (source, lags) in self.0.lock().iter() {
            let lags = lags.upgrade().map(|lags| lags.lock().clone()).unwrap_or_default();
            messages.extend(lags.into_iter().map(|(topic, lag)| ((source.clone(), topic), lag)));
        }

        let help = "Unread messages in the partitions of a topic that are assigned to this gateway.";
        let mut family = Family::gauge("bulkhead_kafka_lag_messages", help);
        for ((source, topic), lag) in messages {
            family.count(vec![("source", source), ("topic", topic)], lag);
        }
        family
    }
}
