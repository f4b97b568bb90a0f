//! Compiles the settings of `tail_sampling`, and finds their mistakes. The keys of findings are relative to that
//! section.

use crate::suggest::nearest;
use crate::tail_sampling::{
    AndSubPolicy, BudgetPolicy, CompositePolicy, NotPolicy, OttlPolicy, SamplingPolicy, SimplePolicy, TailSampling,
};
use process::sampling::{SpanTest, Summariser, ValueTest};
use process::{Finding, Selector, Severity};
use sampling::{CONDITIONS_MAX, Limiter, Policy, Rules, Share, Test, Unit};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The Collector's default, with which the same traces are selected.
const DEFAULT_SALT: &str = "default-hash-seed";
const NAME_BYTES_MAX: usize = 100;
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The types that have no section.
const PLAIN_TYPES: [&str; 2] = ["always_sample", "trace_flags"];
const TYPES: &str = "always_sample trace_flags where status_code latency string_attribute numeric_attribute \
    boolean_attribute trace_state ottl_condition span_count probabilistic rate_limiting bytes_limiting slowest budget \
    and not drop composite";

/// The policies in the form in which they are applied.
pub struct CompiledSampling {
    pub rules: Rules,
    pub summariser: Summariser,
}

#[derive(Default)]
struct Compiler {
    conditions: Vec<SpanTest>,
    findings: Vec<Finding>,
    interval: Option<Duration>,
}

/// The test of each section that a policy has, with the section's name.
type Sections = Vec<(&'static str, Test)>;

impl TailSampling {
    /// The result is of use only if there is no error among the findings.
    pub fn compile(&self) -> (CompiledSampling, Vec<Finding>) {
        let mut compiler = Compiler::default();
        compiler.seconds("decision_wait", self.decision_wait, 1..=600);
        compiler.seconds("late_window", self.late_window, 0..=6 * 3_600);
        compiler.seconds("patience", self.patience, 2..=300);
        compiler.require(self.max_memory >= MEMORY_BYTES_MIN, "max_memory", "is too small", "use at least 1MiB");
        let mut policies: Vec<Policy> = Vec::new();
        for (at, settings) in self.policies.iter().enumerate() {
            let key = format!("policies.{at}");
            let policy = compiler.policy(&key, settings);
            let is_unique = policies.iter().all(|other| other.name != policy.name);
            compiler.require(is_unique, &key, "has the name of an earlier policy", "give each policy its own `name`");
            policies.push(policy);
        }
        let help = "add a policy that selects traces, such as `{ type: always_sample }`";
        compiler.require(policies.iter().any(|policy| !policy.drops), "policies", "would send no trace", help);
        let why = format!("has more than {CONDITIONS_MAX} different conditions on spans");
        let help = "list several values or conditions in one policy";
        compiler.require(compiler.conditions.len() <= CONDITIONS_MAX, "policies", &why, help);
        compiler.conditions.truncate(CONDITIONS_MAX);
        let milliseconds = |duration: Duration| duration.as_millis() as u64;
        let shared = format!("{policies:?} {:?} {:?}", compiler.conditions, self.decision_wait);
        let mut rules = Rules {
            policies,
            wait_ms: milliseconds(self.decision_wait),
            patience_ms: milliseconds(self.patience),
            late_ms: milliseconds(self.late_window),
            memory_bytes: self.max_memory as usize,
            fingerprint: xxhash_rust::xxh3::xxh3_64(shared.as_bytes()),
        };
        // A decision must be remembered until every member has applied it.
        rules.late_ms = rules.late_ms.max(2 * rules.give_up_ms());
        let summariser = Summariser::new(&compiler.conditions, rules.needs(), &mut compiler.findings);
        (CompiledSampling { rules, summariser }, compiler.findings)
    }

    /// Like [`TailSampling::compile`], but returns the first error.
    pub fn compiled(&self) -> Result<CompiledSampling, InvalidSampling> {
        let (compiled, findings) = self.compile();
        let error = findings.into_iter().find(|finding| finding.severity == Severity::Error);
        error.map_or(Ok(compiled), |error| Err(InvalidSampling(error)))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("`tail_sampling.{}` {}; {}", .0.key, .0.why, .0.help)]
pub struct InvalidSampling(Finding);

impl Compiler {
    fn require(&mut self, holds: bool, key: &str, why: &str, help: &str) {
        if !holds {
            self.findings.push(Finding {
                severity: Severity::Error,
                key: key.into(),
                why: why.into(),
                help: help.into(),
            });
        }
    }

    fn seconds(&mut self, key: &str, value: Duration, range: RangeInclusive<u64>) {
        let [min, max] = [*range.start(), *range.end()].map(Duration::from_secs);
        let [from, to] = [min, max].map(model::quantity::print_duration);
        self.require((min..=max).contains(&value), key, "is out of range", &format!("use {from} to {to}"));
    }

    fn not_empty<T>(&mut self, key: &str, list: &[T]) {
        self.require(!list.is_empty(), key, "is empty", "add an entry, or remove the policy");
    }

    fn rate(&mut self, key: &str, rate: u64) -> f64 {
        self.require(rate > 0, key, "is 0, so the policy selects nothing", "set a rate, or remove the policy");
        rate as f64
    }

    fn condition(&mut self, test: SpanTest, is_inverted: bool) -> Test {
        let number = self.conditions.iter().position(|known| *known == test).unwrap_or_else(|| {
            self.conditions.push(test);
            self.conditions.len() - 1
        });
        if is_inverted { Test::Not(Box::new(Test::Condition(number))) } else { Test::Condition(number) }
    }

    fn policy(&mut self, key: &str, policy: &SamplingPolicy) -> Policy {
        let mut sections = Sections::new();
        if let Some(and) = &policy.and {
            sections.push(("and", self.all(&format!("{key}.and.and_sub_policy"), &and.and_sub_policy)));
        }
        if let Some(drop) = &policy.drop {
            sections.push(("drop", self.all(&format!("{key}.drop.drop_sub_policy"), &drop.drop_sub_policy)));
        }
        sections.extend(policy.not.as_ref().map(|not| self.not(key, not)));
        sections
            .extend(policy.composite.as_ref().map(|it| ("composite", self.composite(&format!("{key}.composite"), it))));
        let (kind, test) = self.one(key, &policy.simple, sections);
        let name = if policy.simple.name.is_empty() { kind } else { &policy.simple.name };
        let is_valid = name.len() <= NAME_BYTES_MAX && !name.starts_with('_') && !name.contains(char::is_control);
        let help = format!("use at most {NAME_BYTES_MAX} printable characters, and do not begin with `_`");
        self.require(is_valid, &format!("{key}.name"), "is not a valid name", &help);
        Policy { name: name.to_owned(), test, drops: kind == "drop" }
    }

    fn all(&mut self, key: &str, policies: &[AndSubPolicy]) -> Test {
        self.not_empty(key, policies);
        let compile = |(at, policy): (usize, &AndSubPolicy)| {
            let key = format!("{key}.{at}");
            let sections = policy.not.iter().map(|not| self.not(&key, not)).collect();
            self.one(&key, &policy.simple, sections).1
        };
        Test::All(policies.iter().enumerate().map(compile).collect())
    }

    fn not(&mut self, key: &str, not: &NotPolicy) -> (&'static str, Test) {
        let (_, test) = self.one(&format!("{key}.not.not_sub_policy"), &not.not_sub_policy, Sections::new());
        ("not", Test::Not(Box::new(test)))
    }

    fn composite(&mut self, key: &str, composite: &CompositePolicy) -> Test {
        let CompositePolicy { composite_sub_policy: policies, policy_order, rate_allocation, .. } = composite;
        let total = self.rate(&format!("{key}.max_total_spans_per_second"), composite.max_total_spans_per_second);
        self.not_empty(&format!("{key}.composite_sub_policy"), policies);
        let names: Vec<&String> = policies.iter().map(|policy| &policy.simple.name).collect();
        let is_in_order = policy_order.is_empty() || policy_order.iter().eq(names.iter().copied());
        let help = "list the policies in the order in which they are to be tried, and remove this key";
        self.require(is_in_order, &format!("{key}.policy_order"), "differs from `composite_sub_policy`", help);
        for (at, allocation) in rate_allocation.iter().enumerate() {
            let key = format!("{key}.rate_allocation.{at}");
            let help = "use a `name` of `composite_sub_policy`";
            self.require(names.contains(&&allocation.policy), &format!("{key}.policy"), "names no policy", help);
            let is_percentage = (1..=100).contains(&allocation.percent);
            self.require(is_percentage, &format!("{key}.percent"), "is out of range", "use 1 to 100");
        }
        let mut shares = Vec::new();
        for (at, policy) in policies.iter().enumerate() {
            let key = format!("{key}.composite_sub_policy.{at}");
            let and =
                policy.and.iter().map(|it| ("and", self.all(&format!("{key}.and.and_sub_policy"), &it.and_sub_policy)));
            let sections = and.collect();
            let (_, test) = self.one(&key, &policy.simple, sections);
            let allocation = rate_allocation.iter().rfind(|allocation| allocation.policy == policy.simple.name);
            let rate = allocation.map_or(total / policies.len() as f64, |it| total * f64::from(it.percent) / 100.0);
            shares.push(Share::new(test, rate.floor()));
        }
        Test::Composite(shares)
    }

    /// Returns the type and the test of a policy, which also has the nested `sections`.
    fn one(&mut self, key: &str, policy: &SimplePolicy, mut sections: Sections) -> (&'static str, Test) {
        self.conditions_of(key, policy, &mut sections);
        self.measures_of(key, policy, &mut sections);
        match PLAIN_TYPES.into_iter().find(|kind| *kind == policy.kind) {
            Some(kind @ "trace_flags") => sections.push((kind, self.condition(SpanTest::IsSampled, false))),
            Some(kind) => sections.push((kind, Test::All(Vec::new()))),
            None => {}
        }
        let kinds: Vec<&str> = sections.iter().map(|(kind, _)| *kind).collect();
        let written = policy.kind.as_str();
        if !written.is_empty() && !TYPES.split(' ').any(|kind| kind == written) {
            let help =
                nearest(written, TYPES.split(' ')).map_or("remove it".to_owned(), |it| format!("did you mean `{it}`?"));
            self.require(false, &format!("{key}.type"), "is not a type of policy", &help);
        } else if !written.is_empty() && !kinds.contains(&written) {
            self.require(false, key, &format!("has the type `{written}`, but no such section"), "add that section");
        } else if let [first, second, ..] = kinds[..] {
            let help = "write two policies, or combine them with `and`";
            self.require(false, key, &format!("has both `{first}` and `{second}`"), help);
        } else {
            self.require(!kinds.is_empty(), key, "selects nothing", "add a section such as `latency` or `where`");
        }
        sections.pop().unwrap_or(("", Test::All(Vec::new())))
    }

    /// Compiles the sections that test single spans.
    fn conditions_of(&mut self, key: &str, policy: &SimplePolicy, sections: &mut Sections) {
        let attribute = |key: &String, value| SpanTest::Attribute { key: key.clone(), value };
        if let Some(conditions) = &policy.selector {
            let key = format!("{key}.where");
            self.require(!conditions.is_empty(), &key, "is empty", "add a condition, or use `type: always_sample`");
            let test = SpanTest::Where { spans: conditions.selector(&key), events: None };
            sections.push(("where", self.condition(test, false)));
        }
        if let Some(it) = &policy.status_code {
            self.not_empty(&format!("{key}.status_code.status_codes"), &it.status_codes);
            let codes = it.status_codes.iter().map(|code| *code as u64).collect();
            sections.push(("status_code", self.condition(SpanTest::Status(codes), false)));
        }
        if let Some(it) = &policy.string_attribute {
            let key = format!("{key}.string_attribute.values");
            self.not_empty(&key, &it.values);
            let values = it.values.clone();
            let test = if it.enabled_regex_matching {
                ValueTest::Matches { key, expressions: values }
            } else {
                ValueTest::OneOf(values)
            };
            sections.push(("string_attribute", self.condition(attribute(&it.key, test), it.invert_match)));
        }
        if let Some(it) = &policy.numeric_attribute {
            let range = it.min_value.map_or(i64::MIN, |min| min.ceil() as i64)
                ..=it.max_value.map_or(i64::MAX, |max| max.floor() as i64);
            let is_valid = it.min_value.or(it.max_value).is_some() && !range.is_empty();
            let help = "set `min_value`, `max_value`, or both in that order";
            self.require(is_valid, &format!("{key}.numeric_attribute"), "has no range of values", help);
            let test = attribute(&it.key, ValueTest::Between(range));
            sections.push(("numeric_attribute", self.condition(test, it.invert_match)));
        }
        if let Some(it) = &policy.boolean_attribute {
            let test = attribute(&it.key, ValueTest::Is(it.value));
            sections.push(("boolean_attribute", self.condition(test, it.invert_match)));
        }
        if let Some(it) = &policy.trace_state {
            self.not_empty(&format!("{key}.trace_state.values"), &it.values);
            let test = SpanTest::TraceState { key: it.key.clone(), values: it.values.clone() };
            sections.push(("trace_state", self.condition(test, false)));
        }
        if let Some(OttlPolicy { span, spanevent, .. }) = &policy.ottl_condition {
            let key = format!("{key}.ottl_condition");
            self.not_empty(&key, &[&span[..], spanevent].concat());
            let any = |name: &str, texts: &[String]| {
                let ottl = |(at, text): (usize, &String)| Selector::Ottl {
                    key: format!("{key}.{name}.{at}"),
                    text: text.clone(),
                };
                Selector::Any(texts.iter().enumerate().map(ottl).collect())
            };
            let test = SpanTest::Where { spans: any("span", span), events: Some(any("spanevent", spanevent)) };
            sections.push(("ottl_condition", self.condition(test, false)));
        }
    }

    /// Compiles the sections that test whole traces.
    fn measures_of(&mut self, key: &str, policy: &SimplePolicy, sections: &mut Sections) {
        let empty_range = "has an upper limit below its lower one";
        if let Some(it) = &policy.latency {
            let up_to_ms = Some(it.upper_threshold_ms).filter(|limit| *limit > 0);
            let is_valid = up_to_ms.is_none_or(|limit| limit > it.threshold_ms);
            self.require(is_valid, &format!("{key}.latency"), empty_range, "raise `upper_threshold_ms`, or remove it");
            sections.push(("latency", Test::Latency { above_ms: it.threshold_ms, up_to_ms }));
        }
        if let Some(it) = &policy.span_count {
            let max = Some(it.max_spans).filter(|limit| *limit > 0);
            let is_valid = max.is_none_or(|limit| limit >= it.min_spans);
            self.require(is_valid, &format!("{key}.span_count"), empty_range, "raise `max_spans`, or remove it");
            sections.push(("span_count", Test::SpanCount { min: it.min_spans, max }));
        }
        if let Some(it) = &policy.probabilistic {
            let key = format!("{key}.probabilistic.sampling_percentage");
            self.require((0.0..=100.0).contains(&it.sampling_percentage), &key, "is out of range", "use 0 to 100");
            let salt = if it.hash_salt.is_empty() { DEFAULT_SALT } else { &it.hash_salt }.to_owned();
            sections.push(("probabilistic", Test::Probabilistic { salt, fraction: it.sampling_percentage / 100.0 }));
        }
        let spans = policy
            .rate_limiting
            .iter()
            .map(|it| ("rate_limiting", Unit::Spans, it.spans_per_second, it.burst_capacity));
        let bytes = policy
            .bytes_limiting
            .iter()
            .map(|it| ("bytes_limiting", Unit::Bytes, it.bytes_per_second, it.burst_capacity));
        for (kind, unit, rate, burst) in spans.chain(bytes) {
            let rate = self.rate(&format!("{key}.{kind}"), rate);
            let burst = burst.filter(|burst| *burst > 0).map_or(2.0 * rate, |burst| burst as f64);
            sections.push((kind, Test::Rate(Limiter::new(unit, rate, burst))));
        }
        if let Some(it) = &policy.slowest {
            self.require(it.count > 0, &format!("{key}.slowest.count"), "is 0", "set a count, or remove the policy");
            let key = format!("{key}.slowest.interval");
            self.seconds(&key, it.interval, 1..=300);
            let is_shared = *self.interval.get_or_insert(it.interval) == it.interval;
            self.require(is_shared, &key, "differs from that of an earlier policy", "use one interval for all");
            sections.push(("slowest", Test::Slowest { count: it.count, interval_ms: it.interval.as_millis() as u64 }));
        }
        if let Some(BudgetPolicy { spans_per_second, bytes_per_second }) = policy.budget {
            let key = format!("{key}.budget");
            let has_one = spans_per_second.is_some() != bytes_per_second.is_some();
            self.require(has_one, &key, "must have one rate", "set either `spans_per_second` or `bytes_per_second`");
            let unit = if spans_per_second.is_some() { Unit::Spans } else { Unit::Bytes };
            let per_second = self.rate(&key, spans_per_second.or(bytes_per_second).unwrap_or(1));
            sections.push(("budget", Test::Budget { unit, per_second }));
        }
    }
}
