//! Asks the brokers for the offsets of partitions. Each function blocks.

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Offsets by topic and partition.
pub(super) type Offsets = BTreeMap<(String, i32), i64>;

/// Returns the entries of a list that have an offset.
pub(super) fn known(list: &TopicPartitionList) -> Offsets {
    let mut offsets = Offsets::new();
    for entry in list.elements().iter().filter(|entry| entry.error().is_ok()) {
        if let Offset::Offset(offset) = entry.offset() {
            offsets.insert((entry.topic().to_owned(), entry.partition()), offset);
        }
    }
    offsets
}

/// Returns the [`Offset::Beginning`] or the [`Offset::End`] of each partition.
pub(super) fn limits<C: ConsumerContext>(
    client: &BaseConsumer<C>,
    partitions: &TopicPartitionList,
    limit: Offset,
) -> KafkaResult<TopicPartitionList> {
    let mut query = partitions.clone();
    query.set_all_offsets(limit)?;
    client.offsets_for_times(query, TIMEOUT)
}

/// Commits the end of each assigned topic for which the group has no offset at all.
///
/// So a restart before the first message skips nothing, and a partition that is added later is read from its start.
pub(super) fn start_new_topics_at_end<C: ConsumerContext>(
    client: &BaseConsumer<C>,
    assigned: &TopicPartitionList,
) -> KafkaResult<()> {
    let topics: BTreeSet<String> = assigned.elements().iter().map(|entry| entry.topic().to_owned()).collect();
    for topic in topics {
        let mut partitions = TopicPartitionList::new();
        for partition in client.fetch_metadata(Some(&topic), TIMEOUT)?.topics().iter().flat_map(|it| it.partitions()) {
            partitions.add_partition(&topic, partition.id());
        }

        if known(&client.committed_offsets(partitions.clone(), TIMEOUT)?).is_empty() {
            client.commit(&limits(client, &partitions, Offset::End)?, CommitMode::Sync)?;
        }
    }
    Ok(())
}
