//! Turns what a consumer reports into the metric of its lag, and into problems.

use config::KafkaSource;
use kafka::{Event, Health, Lag};
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};
use telemetry::Telemetry;
use telemetry::kafka::PublishedLags;
use telemetry::problems::{Finding, Kind, LOSS_LIFETIME, Raised, Unit};

/// A broker's restart and a rebalance are over within this time.
const UNREADABLE_AFTER: Duration = Duration::from_secs(10);
const PAUSED_AFTER: Duration = Duration::from_secs(10);
/// A partition is behind if messages have waited for this long, and their number has grown meanwhile.
const BEHIND_AFTER: Duration = Duration::from_secs(30);

pub(super) struct HealthWatch {
    section: String,
    signal: Signal,
    telemetry: Telemetry,
    lags: PublishedLags,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    trend: LagTrend,
    /// The problems of the last report.
    reported: Vec<Raised>,
    paused: Option<Raised>,
}

impl HealthWatch {
    pub(super) fn new(name: &str, signal: Signal, telemetry: Telemetry) -> HealthWatch {
        let lags = telemetry.kafka_lags().publish(name);
        HealthWatch { section: KafkaSource::section(name), signal, telemetry, lags, state: Mutex::default() }
    }

    pub(super) fn observe(&self, event: Event) {
        match event {
            Event::Health(health) => self.update(&health, telemetry::now()),
            Event::OffsetsExpired(detail) => {
                tracing::error!(source = self.section, detail, "Kafka has deleted messages before they were read");
                let text = format!("Kafka has deleted messages before they were read: {detail}");
                let remedy = "Raise the retention of the topic, or find out why reading was behind.";
                let finding = Finding::new(Kind::OffsetsExpired, &self.section, text, remedy);
                self.telemetry.problems().note(finding, LOSS_LIFETIME);
            }
        }
    }

    /// Reports that there is no consumer.
    pub(super) fn failed(&self, error: kafka::Error) {
        self.update(&Health { errors: vec![error], lags: Vec::new() }, telemetry::now());
    }

    /// `why` says why no message can be stored, or is `None` if reading goes on.
    pub(super) fn set_paused(&self, why: Option<&str>) {
        let raised = why.map(|why| {
            let subject = format!("the {} of {}", self.signal, self.section);
            let remedy = "Remove that cause. The messages wait in Kafka, as long as its retention allows.";
            let finding = Finding::new(Kind::TopicBehind, subject, format!("reading is paused: {why}"), remedy);
            self.telemetry.problems().raise(finding.after(PAUSED_AFTER))
        });
        self.state.lock().paused = raised;
    }

    fn update(&self, health: &Health, now: Instant) {
        let mut state = self.state.lock();
        let mut by_topic = BTreeMap::<String, u64>::new();
        for lag in &health.lags {
            *by_topic.entry(lag.topic.clone()).or_default() += lag.messages();
        }

        let mut findings = Vec::new();
        if !health.errors.is_empty() {
            let text = Vec::from_iter(health.errors.iter().map(ToString::to_string)).join(". ");
            if state.reported.is_empty() {
                tracing::warn!(source = self.section, error = text, "cannot read from Kafka");
            }
            let subject = format!("the {} of {}", self.signal, self.section);
            let remedy = "Check the brokers and the settings. The messages wait in Kafka.";
            findings.push(Finding::new(Kind::TopicUnreadable, subject, text, remedy).after(UNREADABLE_AFTER));
        }
        for topic in state.trend.growing_topics(&health.lags, now) {
            let subject = format!("the topic {topic} of {}", self.section);
            let remedy = "Add gateways and partitions, or give these gateways and their destinations more resources.";
            let finding = Finding::new(Kind::TopicBehind, subject, "its lag grows", remedy).caused_by(&self.section);
            findings.push(finding.costing(by_topic[topic], Unit::MessagesWaiting));
        }

        state.reported = findings.into_iter().map(|finding| self.telemetry.problems().raise(finding)).collect();
        self.lags.set(by_topic);
    }
}

/// Remembers for each partition when it was last not falling behind.
#[derive(Default)]
pub(super) struct LagTrend(HashMap<(String, i32), (Instant, Lag)>);

impl LagTrend {
    /// Returns the topics that have a partition which is behind.
    pub(super) fn growing_topics<'a>(&mut self, lags: &'a [Lag], now: Instant) -> Vec<&'a str> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut topics = Vec::new();
        for lag in lags {
            let key = (lag.topic.clone(), lag.partition);
            let is_falling_behind =
                |(_, then): &(Instant, Lag)| lag.position < then.end && lag.messages() >= then.messages();
            let (since, then) = earlier.remove(&key).filter(is_falling_behind).unwrap_or_else(|| (now, lag.clone()));

            let is_behind = now.duration_since(since) >= BEHIND_AFTER && lag.messages() > then.messages();
            if is_behind && !topics.contains(&lag.topic.as_str()) {
                topics.push(&lag.topic);
            }
            self.0.insert(key, (since, then));
        }
        topics
    }
}
