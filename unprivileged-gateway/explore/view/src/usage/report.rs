//! Turns the sums of all nodes into the causes of usage, or into the effect of a change.

use super::losses::Messages;
use super::plan::STORAGE;
use super::sums::{Amount, Flow, REPEATS, Row, SEPARATOR, Sums, add_sides};
use super::{Example, OtherSide, Survey};
use crate::patterns::Found;
use api::{
    ChangedRecord, DroppedShare, FlowEffect, RuleEffect, RuleSaving, StageSaving, TakenMessage, UsageCause,
    UsageCauses, UsageFigures, UsageFlow, UsageLabel, UsageSender,
};
use config::{Config, Prices};
use model::signal::Signal;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

const MONTH_MS: f64 = 30.0 * 86_400_000.0;
const CAUSES_MAX: usize = 1_000;
/// A preview lists this many of the most frequent messages, and as many of the rarest.
const MESSAGES_MAX: usize = 100;
/// An earlier range is compared if at least this share of it is stored.
const COMPARED_SHARE_MIN: f64 = 0.1;
/// A warning names at most this many services.
const NAMED_MAX: usize = 5;
const BUCKET_SUFFIX: &str = "_bucket";

/// The amounts and the series of both sides.
#[derive(Clone, Copy, Default)]
struct Counts {
    amounts: [Amount; 2],
    series: [u64; 2],
}

impl Counts {
    fn of(row: &Row) -> Counts {
        Counts { amounts: row.amounts, series: [row.series[0].count(), row.series[1].count()] }
    }

    fn add(&mut self, other: Counts) {
        add_sides(&mut self.amounts, other.amounts);
        self.series = [self.series[0] + other.series[0], self.series[1] + other.series[1]];
    }
}

/// Returns the cost of 30 days at the rate of these bytes.
fn monthly(price_per_gb: f64, bytes: u64, length_ms: u64) -> f64 {
    price_per_gb * bytes as f64 / length_ms.max(1) as f64 * MONTH_MS / 1e9
}

/// What turns the counts of one flow into figures.
struct Scale {
    signal: Signal,
    prices: Prices,
    from_ms: u64,
    /// The stored lengths of the range, and of the earlier one if it can be compared.
    length_ms: u64,
    earlier_ms: Option<u64>,
}

impl Scale {
    fn cause(
        &self,
        destination: &str,
        [namespace, service, name]: [String; 3],
        level: String,
        counts: Counts,
    ) -> UsageCause {
        let key = [destination, self.signal.name(), &namespace, &service, &level, &name].join("\n");
        let id = format!("{:08x}", xxh3_64(key.as_bytes()) as u32);
        UsageCause { id, namespace, service, level, name, figures: self.figures(counts, 0), ..UsageCause::default() }
    }

    fn figures(&self, Counts { amounts, series }: Counts, side: usize) -> UsageFigures {
        let has_series = self.signal == Signal::Metrics;
        let rate = |side: usize, length_ms: u64| amounts[side].bytes as f64 / length_ms.max(1) as f64;
        let size = |side: usize, length_ms| if has_series { series[side] as f64 } else { rate(side, length_ms) };
        let earlier = self.earlier_ms.map(|length_ms| size(1, length_ms));
        let by_series =
            self.prices.price_per_1000_series.filter(|_| has_series).map(|it| it * series[side] as f64 / 1e3);
        let by_bytes = self.prices.price_per_gb.map(|price| monthly(price, amounts[side].bytes, self.length_ms));
        UsageFigures {
            records: amounts[side].records,
            bytes: amounts[side].bytes,
            series: has_series.then_some(series[side]),
            growth: earlier.filter(|earlier| *earlier > 0.0).map(|earlier| size(0, self.length_ms) / earlier - 1.0),
            is_new: earlier == Some(0.0) && size(0, self.length_ms) > 0.0,
            cost_per_month: by_series.or(by_bytes),
        }
    }
}

fn largest(mut causes: Vec<UsageCause>) -> Vec<UsageCause> {
    causes.retain(|cause| !cause.name.is_empty() && !is_empty(&cause.figures));
    causes.sort_by(|a, b| (rank(&a.figures), &a.id).cmp(&(rank(&b.figures), &b.id)));
    causes.truncate(CAUSES_MAX);
    causes
}

fn rank(figures: &UsageFigures) -> Reverse<(Option<u64>, u64)> {
    Reverse((figures.series, figures.bytes))
}

fn is_empty(figures: &UsageFigures) -> bool {
    figures.records == 0 && figures.series.unwrap_or(0) == 0
}

fn split<const N: usize>(key: &str) -> [String; N] {
    let mut parts = key.splitn(N, SEPARATOR);
    std::array::from_fn(|_| parts.next().unwrap_or_default().to_owned())
}

/// Returns the most frequent and the rarest of the messages that a change takes, and the records of all others.
fn listed(messages: &Messages) -> (Vec<TakenMessage>, u64) {
    let mut all = messages.sorted();
    let frequent = MESSAGES_MAX.min(all.len());
    let omitted = all.drain(frequent..frequent.max(all.len().saturating_sub(MESSAGES_MAX)));
    let other = omitted.fold(messages.unlisted, |sum, (_, records)| sum.saturating_add(records));

    let message = |(key, records): (&str, u64)| {
        let [namespace, service, level, message] = split(key);
        TakenMessage { namespace, service, level, message, records }
    };
    (all.into_iter().map(message).collect(), other)
}

impl Flow {
    fn by_sender(&self) -> HashMap<&str, Counts> {
        let amounts =
            self.senders.iter().map(|(key, amounts)| (key.as_str(), Counts { amounts: *amounts, series: [0; 2] }));
        let mut senders: HashMap<&str, Counts> = amounts.collect();
        for (key, row) in &self.rows {
            let sender = key.rsplit_once(SEPARATOR).map_or("", |(sender, _)| sender);
            senders.entry(sender).or_default().add(Counts { amounts: Default::default(), ..Counts::of(row) });
        }
        senders
    }

    fn total(&self) -> Counts {
        let mut total = Counts::default();
        for counts in self.by_sender().into_values() {
            total.add(counts);
        }
        total
    }

    /// Adds the count and the sum of each classic histogram to its buckets, and the sum of a summary to its count,
    /// because a rule has to cover them all.
    fn join_histograms(&mut self) {
        let stems: Vec<String> =
            self.rows.keys().filter_map(|key| key.strip_suffix(BUCKET_SUFFIX).map(String::from)).collect();
        for (stem, suffix) in stems.iter().flat_map(|stem| [(stem, "_count"), (stem, "_sum")]) {
            let kept = self.kept();
            let part = self.rows.remove(&format!("{stem}{suffix}")).unwrap_or_default();
            self.rows.entry(format!("{stem}{BUCKET_SUFFIX}")).or_default().merge(&part, kept);
        }
        let stems: Vec<String> =
            self.rows.keys().filter_map(|key| key.strip_suffix("_count").map(String::from)).collect();
        for stem in stems {
            let kept = self.kept();
            let part = self.rows.remove(&format!("{stem}_sum")).unwrap_or_default();
            self.rows.entry(format!("{stem}_count")).or_default().merge(&part, kept);
        }
    }

    fn attributes(&self, destination: &str, scale: &Scale) -> Vec<UsageCause> {
        let attribute = |(key, amounts): (&String, &[Amount; 2])| {
            // The level makes its ID differ from that of a pattern with the same text.
            let counts = Counts { amounts: *amounts, series: [0; 2] };
            let cause = scale.cause(destination, split(key), "attribute".to_owned(), counts);
            UsageCause { is_attribute: true, level: String::new(), ..cause }
        };
        largest(self.attributes.iter().map(attribute).collect())
    }

    fn causes(&self, destination: &str, scale: &Scale) -> Vec<UsageCause> {
        let cause = |names, level, counts| scale.cause(destination, names, level, counts);
        let mut causes = Vec::new();
        for Found { pattern, except } in self.patterns.find_with_exceptions().0 {
            let column = |at: usize| pattern.trend.get(at).copied().unwrap_or(0);
            let amounts = [0, 2].map(|at| Amount { records: column(at), bytes: column(at + 1), errors: 0 });
            let [namespace, service] = split(&pattern.service);
            let counts = Counts { amounts, series: [0; 2] };
            causes.push(UsageCause { except, ..cause([namespace, service, pattern.pattern], pattern.level, counts) });
        }
        for (key, row) in &self.rows {
            let labels = row.labels.iter().map(|(name, [now, earlier])| UsageLabel {
                name: name.clone(),
                values: now.count(),
                earlier_values: scale.earlier_ms.map(|_| earlier.count()),
            });
            let mut labels: Vec<UsageLabel> = labels.filter(|label| label.values > 1).collect();
            labels.sort_by_key(|label| Reverse(label.values));
            causes.push(UsageCause { labels, ..cause(split(key), String::new(), Counts::of(row)) });
        }
        largest(causes)
    }

    fn warnings(&self, destination: &str, signal: Signal) -> Vec<String> {
        let Counts { amounts: [before, after], .. } = self.total();
        if before.records > 0 && after.records == 0 {
            return vec![format!("{destination} would get no {signal} at all.")];
        }
        let mut by_service: BTreeMap<String, [Amount; 2]> = BTreeMap::new();
        for (key, amounts) in &self.senders {
            let [namespace, service] = split(key);
            let service = if service.is_empty() { "(no service)".to_owned() } else { service };
            let name = if namespace.is_empty() { service } else { format!("{namespace}/{service}") };
            add_sides(by_service.entry(name).or_default(), *amounts);
        }
        let warning = |what: &str, number: fn(&Amount) -> u64| {
            let is_silenced = |(_, [before, after]): &(&String, &[Amount; 2])| number(before) > 0 && number(after) == 0;
            let names: Vec<&str> = by_service.iter().filter(is_silenced).map(|(name, _)| name.as_str()).collect();
            let named = names[..names.len().min(NAMED_MAX)].join(", ");
            let more =
                if names.len() > NAMED_MAX { format!(" and {} more", names.len() - NAMED_MAX) } else { String::new() };
            (!names.is_empty()).then(|| format!("{destination} would get none of the {what} of {named}{more}."))
        };
        let errors = if signal == Signal::Logs { "error lines" } else { "failed spans" };
        let orphans = Some(self.parents.orphans()).filter(|spans| *spans > 0).map(|spans| {
            format!("{destination} would get {spans} spans without their parents, so their traces would fall apart.")
        });
        [warning(errors, |it| it.errors), warning(signal.name(), |it| it.records), orphans]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl Sums {
    fn scale(&self, config: &Config, survey: &Survey, destination: &str, signal: Signal) -> Scale {
        let held_from_ms = self.held_from_ms.get(&signal).copied().unwrap_or(0);
        let stored = |range: &Range<u64>| range.end.saturating_sub(range.start.max(held_from_ms));
        let is_enough =
            |range: &&Range<u64>| stored(range) as f64 > COMPARED_SHARE_MIN * (range.end - range.start) as f64;
        let earlier = if let OtherSide::Earlier(range) = &survey.other_side { Some(range) } else { None };
        Scale {
            signal,
            prices: config.usage.as_ref().map(|usage| usage.prices_of(destination)).unwrap_or_default(),
            from_ms: survey.range.start.max(held_from_ms),
            length_ms: stored(&survey.range),
            earlier_ms: earlier.filter(is_enough).map(stored),
        }
    }

    fn savings(&self, config: &Config, survey: &Survey) -> Vec<RuleSaving> {
        let mut all: BTreeMap<_, [Amount; 2]> =
            self.active_rules.iter().map(|key| (key.clone(), Default::default())).collect();
        for ((destination, signal), flow) in &self.flows {
            all.extend(flow.savings.iter().map(|(name, sums)| ((destination.clone(), *signal, name.clone()), *sums)));
        }

        let saving = |(key, [taken, sent]): ((String, Signal, String), [Amount; 2])| {
            let is_active = self.active_rules.contains(&key);
            let (destination, signal, name) = key;
            let records = taken.records.saturating_sub(sent.records);
            let bytes = taken.bytes.saturating_sub(sent.bytes);
            let Scale { prices, length_ms, .. } = self.scale(config, survey, &destination, signal);
            let price =
                prices.price_per_gb.filter(|_| signal != Signal::Metrics || prices.price_per_1000_series.is_none());
            let is_held = name != REPEATS && signal != Signal::Metrics;

            RuleSaving {
                destination,
                signal: signal.name().to_owned(),
                kind: if name == REPEATS { "repeats" } else { "hold_back" }.to_owned(),
                name,
                is_active,
                records,
                bytes,
                cost_per_month: price.map(|price| monthly(price, bytes, length_ms)),
                held: if is_held { records } else { 0 },
                released: if is_held { sent.records } else { 0 },
            }
        };
        let mut savings: Vec<RuleSaving> = all.into_iter().map(saving).collect();
        savings.retain(|saving| saving.is_active || saving.records + saving.released > 0);
        savings.sort_by_key(|saving| Reverse(saving.bytes));
        savings
    }

    /// Returns what the stages of a change would drop of each signal.
    pub fn drops(&self) -> impl Iterator<Item = DroppedShare> {
        let share = |(signal, [dropped, of]): (&Signal, &[u64; 2])| DroppedShare {
            by: format!("process, applied to recent {signal}"),
            dropped: *dropped,
            of: *of,
        };
        self.tried.iter().map(share).filter(|share| share.of > 0)
    }

    /// The prices are those of `config`.
    pub fn causes(mut self, config: &Config, survey: &Survey) -> UsageCauses {
        let rules = self.savings(config, survey);
        let stage = |((name, signal), dropped): (&(String, Signal), &u64)| StageSaving {
            name: name.clone(),
            signal: signal.name().to_owned(),
            dropped: *dropped,
        };
        let stages = self.dropped.iter().map(stage).collect();

        let mut flows = Vec::new();
        for ((destination, signal), mut flow) in std::mem::take(&mut self.flows) {
            let scale = self.scale(config, survey, &destination, signal);
            if signal == Signal::Metrics {
                flow.join_histograms();
            }
            let sender = |(key, counts): (&str, Counts)| {
                let [namespace, service] = split(key);
                UsageSender { namespace, service, figures: scale.figures(counts, 0) }
            };
            let mut senders: Vec<UsageSender> = flow.by_sender().into_iter().map(sender).collect();
            senders.retain(|sender| !is_empty(&sender.figures));
            senders.sort_by_cached_key(|it| (rank(&it.figures), it.namespace.clone(), it.service.clone()));
            let figures = scale.figures(flow.total(), 0);
            let causes = flow.causes(&destination, &scale);
            let attributes = flow.attributes(&destination, &scale);
            let archive = config
                .send
                .find(&destination)
                .and_then(|to| config.send.complete_archive(to, signal))
                .map(str::to_owned);
            let (signal, from_ms) = (signal.name().to_owned(), scale.from_ms);
            flows.push(UsageFlow { destination, signal, archive, from_ms, figures, senders, causes, attributes });
        }
        flows.retain(|flow| !is_empty(&flow.figures));
        let cost = |flow: &UsageFlow| flow.figures.cost_per_month.unwrap_or(0.0);
        flows.sort_by(|a, b| cost(b).total_cmp(&cost(a)).then(b.figures.bytes.cmp(&a.figures.bytes)));
        UsageCauses {
            from_ms: survey.range.start,
            to_ms: survey.range.end,
            flows,
            rules,
            stages,
            overflows: self.overflows.into_iter().collect(),
            is_estimate: self.is_estimate,
            currency: config.usage.as_ref().and_then(|usage| usage.currency.clone()).unwrap_or_default(),
            nodes: Vec::new(),
        }
    }

    /// Returns a record that a destination gets now, and that the change affects.
    pub fn example(&self, destination: &str, signal: Signal) -> Option<&Example> {
        let flow = self.flows.get(&(destination.to_owned(), signal))?;
        flow.examples.changed.iter().find_map(|[before, _]| before.as_ref())
    }

    pub fn effect(&self, config: &Config, survey: &Survey) -> RuleEffect {
        let Range { start: from_ms, end: to_ms } = survey.range;
        let mut effect = RuleEffect { from_ms: to_ms, to_ms, is_estimate: self.is_estimate, ..RuleEffect::default() };
        for ((destination, signal), flow) in &self.flows {
            let scale = self.scale(config, survey, destination, *signal);
            let total = flow.total();
            effect.from_ms = effect.from_ms.min(scale.from_ms).max(from_ms);
            if destination == STORAGE {
                let others = self.flows.iter().filter(|((name, other), _)| name != STORAGE && other == signal);
                let others: Vec<&Messages> = others.map(|(_, flow)| &flow.messages).collect();
                let (messages, other_records) = listed(&flow.messages.beyond(&others));
                effect.unsent_messages.extend(messages);
                effect.other_unsent_records += other_records;
                continue;
            }
            if total.amounts[0] == total.amounts[1]
                && total.series[0] == total.series[1]
                && flow.examples.changed.is_empty()
            {
                continue;
            }
            let changed = |pair: &[Option<Example>; 2]| {
                let [before, after] = pair.each_ref().map(|example| example.as_ref().map(Example::shown));
                ChangedRecord { before, after }
            };
            effect.warnings.extend(flow.warnings(destination, *signal));
            let (messages, other_records) = listed(&flow.messages);
            let (changed_messages, other_changed_records) = listed(&flow.changed);
            effect.flows.push(FlowEffect {
                changed_messages,
                other_changed_records,
                messages,
                other_records,
                orphaned_spans: flow.parents.orphans(),
                destination: destination.clone(),
                signal: signal.name().to_owned(),
                before: scale.figures(total, 0),
                after: scale.figures(total, 1),
                examples: flow.examples.changed.iter().map(changed).collect(),
                lost_errors: flow
                    .senders
                    .values()
                    .map(|[before, after]| before.errors.saturating_sub(after.errors))
                    .sum(),
                error_examples: flow.examples.errors.iter().map(Example::shown).collect(),
            });
        }
        if self.is_estimate && effect.flows.iter().any(|flow| !flow.messages.is_empty()) {
            let why =
                "Only a part of the records was read, so a rare message may be missing. A shorter range is exact.";
            effect.warnings.push(why.to_owned());
        }
        if let OtherSide::Changed(change) = &survey.other_side {
            effect.notes.extend(change.note_on_stored_records().map(str::to_owned));
        }
        if self.flows.is_empty() {
            effect.notes.push("No records of that time are stored; `storage.retain` keeps them.".to_owned());
        }
        if let [first, others @ ..] = &self.unchanged_nodes[..] {
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            effect.notes.push(format!("The nodes with other rules are omitted: {first}{more}."));
        }
        effect
    }
}
