//! Reads topics of Kafka or Azure Event Hubs, as a member of a consumer group.
//!
//! Each signal of a source has a consumer and a thread, on which [`reader`] polls messages and has [`writer`] store
//! them. [`lines`] and [`azure`] make log records of the messages that are not OTLP. [`health`] turns what the consumer
//! reports into a metric and problems.
//!
//! Invariant: an offset is committed only when its message is synced, to a WAL or to the quarantine. So a crash repeats
//! the messages of about a second, and loses none.

mod azure;
mod health;
mod lines;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use crate::listener::ListenerServices;
use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, Credential, KafkaSource, SecretSource};
use health::HealthWatch;
use kafka::{Subscription, TopicState};
use model::signal::Signal;
use reader::Reader;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;
use writer::Writer;

const SOURCE: Source = Source::Kafka;
/// The pause before a consumer is made again, after that has failed.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// One entry of `receive.kafka`.
#[derive(Clone, PartialEq)]
pub(crate) struct KafkaSettings {
    name: String,
    source: KafkaSource,
}

impl KafkaSettings {
    pub(crate) fn of(config: &Config) -> impl Iterator<Item = KafkaSettings> {
        config.receive.kafka.clone().into_iter().map(|(name, source)| KafkaSettings { name, source })
    }

    fn task(
        &self,
        signal: Signal,
        topics: &[String],
        services: &ListenerServices,
        stop: &CancellationToken,
    ) -> Result<Task, PrepareError> {
        let KafkaSource { group, from, session_timeout, .. } = self.source.clone();
        let subscription = Subscription { group, topics: topics.to_vec(), from, session_timeout };
        let access = self.source.access();
        let intake = services.storage.intake.clone();
        let health = Arc::new(HealthWatch::new(&self.name, signal, intake.store().telemetry().clone()));
        let writer = Writer::new(&self.name, &self.source, signal, intake, services.budget.clone())?;
        let reader = Reader::new(writer, health.clone(), stop.clone())?;

        let stop = stop.clone();
        let work = move || {
            while !stop.is_cancelled() {
                let observer = health.clone();
                let report = Box::new(move |event| observer.observe(event));
                let consumer = kafka::consumer(&access, subscription.clone(), report);
                if let Err(error) = consumer.and_then(|mut consumer| reader.run(&mut *consumer)) {
                    health.failed(error);
                    reader.sleep(RESTART_DELAY);
                }
            }
        };
        Ok(Task::Blocking { name: format!("kafka/{signal}"), work: Box::new(work) })
    }
}

impl Component for KafkaSettings {
    type Services = ListenerServices;
    /// A consumer may need some seconds to leave its group, and its replacement need not wait for that.
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        KafkaSource::section(&self.name)
    }

    fn sources(&self) -> Vec<Source> {
        vec![SOURCE]
    }

    /// librdkafka reads the certificates and a password only once.
    fn secrets(&self) -> Vec<PathBuf> {
        let common = self.source.access().common;
        let mut files = common.certificate_files();
        if let Credential::Basic(config::Basic { password: SecretSource::File(file), .. }) = common.credential {
            files.push(file);
        }
        files
    }

    fn prepare(&self, services: &ListenerServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        if !kafka::IS_BUILT_IN {
            return Err(format!("{}: {}", self.name(), kafka::Error::NotBuiltIn).into());
        }
        let subscriptions = self.source.subscriptions();
        let tasks: Result<Vec<Task>, _> =
            subscriptions.map(|(signal, topics)| self.task(signal, topics, services, stop)).collect();
        Ok(tasks?.into())
    }
}

/// Asks the brokers about the topics and the group of a source, for `gateway check`. Returns what they have said.
pub async fn check(source: &KafkaSource) -> Result<String, kafka::Error> {
    let access = source.access();
    let address = access.address();
    let topics = source.subscriptions().flat_map(|(_, topics)| topics);
    let states = kafka::check(access, topics.cloned().collect(), Some(source.group.clone())).await?;

    let mut text = format!("reached {address}");
    for TopicState { name, partitions } in states {
        let missing = || format!("{address} has no topic {name}; create it, or correct its name");
        let partitions = partitions.ok_or_else(|| kafka::Error::Refused(missing()))?;
        text += &format!("; {name} has {partitions} partition{}", if partitions == 1 { "" } else { "s" });
    }
    Ok(text)
}
