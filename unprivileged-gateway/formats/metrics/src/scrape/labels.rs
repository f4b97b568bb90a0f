//! Computes the final labels of a scraped series, once per series.
//!
//! The target's labels ([`TargetLabels`]) are encoded once per scrape. A series caches only its own labels, with
//! placeholders where the target's labels belong ([`encode`]). [`TargetLabels::write`] combines the two.

use super::{FailureReason, Limits, ScrapeError, ScrapeOptions};
use crate::series::{SERIES_LABELS_MAX, fits_in_record, put_label};
use model::labels::{Labels, LabelsBuilder, NAME, is_legacy_pair};
use model::names::Names;
use model::wire;
use std::borrow::Cow;

/// Marks a placeholder for target labels. Their start and end index follow. No encoded label begins with it.
const PLACEHOLDER: u8 = 0;
/// The number of target labels that a one-byte index can address. Further labels are stored with every series.
const PLACEHOLDER_LABELS_MAX: usize = 255;

/// The encoded labels of a target.
#[derive(Debug)]
pub(super) struct TargetLabels {
    encoded: Vec<u8>,
    /// The offset of each label, followed by the total length.
    begins: Vec<usize>,
    /// The number of labels that sort before `__name__`.
    before_name: u8,
}

impl TargetLabels {
    pub(super) fn new(target: &Labels) -> TargetLabels {
        let mut labels =
            TargetLabels { encoded: Vec::with_capacity(256), begins: Vec::with_capacity(16), before_name: 0 };
        labels.begins.push(0);
        for (name, value) in target.iter().take(PLACEHOLDER_LABELS_MAX) {
            put_label(&mut labels.encoded, name, value);
            labels.begins.push(labels.encoded.len());
            labels.before_name += u8::from(name < NAME);
        }
        labels
    }

    /// Returns the encoded size of the labels.
    pub(super) fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Appends the output of [`encode`] with its placeholders expanded. Samples may follow the labels.
    #[inline]
    pub(super) fn write(&self, out: &mut Vec<u8>, labels: &[u8]) {
        let mut from = 0;
        let mut at = 0;
        while let Some(first) = labels.get(at) {
            if *first == PLACEHOLDER {
                out.extend_from_slice(&labels[from..at]);
                let [begin, end] = [1, 2].map(|byte| self.begins[usize::from(labels[at + byte])]);
                out.extend_from_slice(&self.encoded[begin..end]);
                at += 3;
                from = at;
                continue;
            }
            let mut rest = &labels[at + 1..];
            let length = wire::varint(&mut rest).unwrap_or_default() as usize;
            at = labels.len() - rest.len() + length;
        }
        out.extend_from_slice(&labels[from..]);
    }

    /// Encodes the labels of a series that has only a name and the target's labels.
    pub(super) fn named(&self, name: &str, target: &Labels) -> Vec<u8> {
        if target.len() > PLACEHOLDER_LABELS_MAX {
            let mut labels = target.edit();
            labels.set(NAME, name);
            return encode(&labels, target);
        }
        let mut out = Vec::with_capacity(64);
        let all = (self.begins.len() - 1) as u8;
        if self.before_name > 0 {
            out.extend([PLACEHOLDER, 0, self.before_name]);
        }
        put_label(&mut out, NAME, name);
        if self.before_name < all {
            out.extend([PLACEHOLDER, self.before_name, all]);
        }
        out
    }
}

/// Encodes a label set, with placeholders for the target's labels.
fn encode(labels: &LabelsBuilder, target: &Labels) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    let mut target_labels = target.iter().take(PLACEHOLDER_LABELS_MAX).enumerate().peekable();
    let mut placeholder_end = None;
    for label in labels.iter() {
        while target_labels.next_if(|(_, other)| other.0 < label.0).is_some() {}
        let Some((index, _)) = target_labels.next_if(|(_, other)| *other == label) else {
            put_label(&mut out, label.0, label.1);
            placeholder_end = None;
            continue;
        };
        let end = index as u8 + 1;
        match placeholder_end {
            // The previous label is the adjacent target label, so its placeholder is extended.
            Some(at) if out[at] == index as u8 => out[at] = end,
            _ => {
                out.extend([PLACEHOLDER, index as u8, end]);
                placeholder_end = Some(out.len() - 1);
            }
        }
    }
    out
}

/// The result of resolving the labels of a scraped series.
pub(super) enum Resolved {
    Labels(Vec<u8>),
    /// A relabelling rule drops the series.
    Dropped,
    /// The series exceeds the limits of a WAL record. This holds the start of its name.
    TooLarge(Box<str>),
}

/// A series with this many labels is too large even if rules would remove most of them.
const SCRAPED_LABELS_MAX: usize = 4 * SERIES_LABELS_MAX;
/// The maximum length of a name in an error message.
const SHOWN_CHARS: usize = 100;

pub(super) fn shortened(name: &str) -> Box<str> {
    name.chars().take(SHOWN_CHARS).collect()
}

type Pair<'a> = (Cow<'a, str>, Cow<'a, str>);

/// Merges a series' labels with its target's, then relabels and encodes them. An error fails the whole scrape.
pub(super) fn resolve<'a>(
    options: &ScrapeOptions,
    target: &Labels,
    scraped: impl Iterator<Item = Pair<'a>>,
) -> Result<Resolved, ScrapeError> {
    let scraped: Vec<_> = scraped.take(SCRAPED_LABELS_MAX).collect();
    let is_cut = scraped.len() == SCRAPED_LABELS_MAX;
    let mut labels = target.edit();
    join(&mut labels, options.honor_labels, sorted(scraped, options.names)?);
    if !options.rules.is_empty() {
        if !options.rules.apply(&mut labels) || labels.is_empty() {
            return Ok(Resolved::Dropped);
        }
        options.names.escape_all(&mut labels);
    }
    check(&labels, &options.limits)?;
    Ok(if fits_in_record(&labels) && !is_cut {
        Resolved::Labels(encode(&labels, target))
    } else {
        Resolved::TooLarge(shortened(labels.get(NAME)))
    })
}

/// Escapes the labels of a series and sorts them, so that thousands of them are joined in linear time.
fn sorted(mut pairs: Vec<Pair<'_>>, names: Names) -> Result<Vec<Pair<'_>>, ScrapeError> {
    pairs.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    if let Some(twice) = pairs.windows(2).find(|two| two[0].0 == two[1].0) {
        let series = pairs.iter().find(|(name, _)| name == NAME).map_or("", |(_, value)| value);
        let text = format!("the label {:?} occurs twice in a series of {series:?}", twice[0].0);
        return Err(ScrapeError { reason: FailureReason::Malformed, text });
    }
    if names == Names::Utf8 || pairs.iter().all(|(name, value)| is_legacy_pair(name, value)) {
        return Ok(pairs);
    }
    let mut labels = LabelsBuilder::default();
    for (name, value) in &pairs {
        labels.set(name, value);
    }
    names.escape_all(&mut labels);
    // With `honor_labels` an empty value removes a label of the target.
    let empty = pairs.iter().filter(|(_, value)| value.is_empty()).map(|(name, _)| names.label(name).into_owned());
    let filled = labels.iter().map(|(name, value)| (name.to_owned().into(), value.to_owned().into()));
    Ok(empty.map(|name| (name.into(), "".into())).chain(filled).collect())
}

/// Merges a series' labels into its target's. With `honor`, the series wins a conflict, even with an empty value.
/// Otherwise its label is renamed to `exported_NAME`.
fn join(labels: &mut LabelsBuilder, honor: bool, scraped: Vec<Pair<'_>>) {
    let mut clashes = Vec::new();
    for (name, value) in scraped {
        if honor {
            labels.set(&name, &value);
        } else if !value.is_empty() {
            if labels.get(&name).is_empty() { labels.set(&name, &value) } else { clashes.push((name, value)) }
        }
    }
    // Shorter names go first, as in Prometheus, because both `a` and `exported_a` may conflict.
    clashes.sort_by_key(|(name, _)| name.len());
    for (name, value) in clashes {
        let mut name = format!("exported_{name}");
        while !labels.get(&name).is_empty() {
            name.insert_str(0, "exported_");
        }
        labels.set(&name, &value);
    }
}

fn check(labels: &LabelsBuilder, limits: &Limits) -> Result<(), ScrapeError> {
    let series = labels.get(NAME);
    let fail = |reason, text| Err(ScrapeError { reason, text });
    if series.is_empty() {
        return fail(
            FailureReason::Malformed,
            "a series has no name after relabelling: keep `__name__` in metric_relabel".to_owned(),
        );
    }
    let above = |length: usize, limit: u64| limit > 0 && length as u64 > limit;
    if above(labels.len(), limits.labels) {
        let count = labels.len();
        let limit = limits.labels;
        return fail(
            FailureReason::LabelLimit,
            format!("a series of {series:?} has {count} labels, the limit is {limit}"),
        );
    }
    if limits.label_name == 0 && limits.label_value == 0 {
        return Ok(());
    }
    for (name, value) in labels.iter() {
        if above(name.len(), limits.label_name) {
            let limit = limits.label_name;
            return fail(
                FailureReason::LabelLimit,
                format!("the label {name:?} of {series:?} has a name longer than {limit} bytes"),
            );
        }
        if above(value.len(), limits.label_value) {
            let length = value.len();
            let limit = limits.label_value;
            return fail(
                FailureReason::LabelLimit,
                format!("the label {name:?} of {series:?} has a value of {length} bytes, the limit is {limit}"),
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relabel::{Action, Rule, Rules};
    use crate::series::{Part, parts};
    use proptest::prelude::*;

    fn pairs<'a>(labels: &[(&'a str, &'a str)]) -> Vec<(Cow<'a, str>, Cow<'a, str>)> {
        labels.iter().map(|(name, value)| (Cow::Borrowed(*name), Cow::Borrowed(*value))).collect()
    }

    /// Returns the final labels as text, decoded from their encoded form.
    fn shown(options: &ScrapeOptions, target: &Labels, series: &[(&str, &str)]) -> Result<String, ScrapeError> {
        let Resolved::Labels(labels) = resolve(options, target, pairs(series).into_iter())? else {
            return Ok("dropped".to_owned());
        };
        let mut out = Vec::new();
        let at = wire::open(&mut out, 1);
        TargetLabels::new(target).write(&mut out, &labels);
        wire::close(&mut out, at);
        let Some(Ok(Part::Series(series))) = parts(&out).next() else { panic!("{out:?}") };
        Ok(series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn label_conflicts_between_series_and_target_are_resolved() {
        let target = Labels::new([("job", "j"), ("instance", "i"), ("exported_job", "e"), ("Zone", "z")]);
        let table = [
            (false, vec![("job", "x")], "Zone=z __name__=m exported_exported_job=x exported_job=e instance=i job=j"),
            (false, vec![("job", "")], "Zone=z __name__=m exported_job=e instance=i job=j"),
            (
                false,
                vec![("job", "x"), ("exported_job", "y")],
                "Zone=z __name__=m exported_exported_exported_job=y exported_exported_job=x exported_job=e instance=i \
                 job=j",
            ),
            (true, vec![("job", "x"), ("a", "b")], "Zone=z __name__=m a=b exported_job=e instance=i job=x"),
            (true, vec![("instance", "")], "Zone=z __name__=m exported_job=e job=j"),
        ];
        for (honor_labels, mut series, expected) in table {
            series.insert(0, ("__name__", "m"));
            let options = ScrapeOptions { honor_labels, ..ScrapeOptions::default() };
            assert_eq!(shown(&options, &target, &series).unwrap(), expected);
        }
    }

    #[test]
    fn rules_see_target_labels_and_limits_apply_after_rules() {
        let target = Labels::new([("job", "j"), ("pod", "p")]);
        let rule = |action, source: &str, regex: &str| Rule {
            action,
            source_labels: vec![source.to_owned()],
            regex: regex.to_owned(),
            target_label: "pod".to_owned(),
            replacement: "q-$1".to_owned(),
            ..Rule::default()
        };
        let rules = Rules::new(&[rule(Action::Drop, "__name__", "go_.*"), rule(Action::Replace, "pod", "(.*)")]);
        let limits = Limits { labels: 3, label_value: 5, ..Limits::default() };
        let options = ScrapeOptions { rules: rules.unwrap().into(), limits, ..ScrapeOptions::default() };
        assert_eq!(shown(&options, &target, &[("__name__", "go_x"), ("a", "too long")]).unwrap(), "dropped");
        assert_eq!(shown(&options, &target, &[("__name__", "m")]).unwrap(), "__name__=m job=j pod=q-p");
        let reason = |series: &[(&str, &str)]| shown(&options, &target, series).unwrap_err().reason.name();
        assert_eq!(reason(&[("__name__", "m"), ("a", "b")]), "label_limit");
        assert_eq!(reason(&[("__name__", "m_long")]), "label_limit");
        assert_eq!(reason(&[("a", "b"), ("a", "b")]), "malformed");
    }

    proptest! {
            #[test]
            #[ignore = "slow"]
            fn placeholders_change_only_the_size(
                target in prop::collection::vec(("[a-dA]{1,2}", "(x{120,130})?[xy]{1,2}"), 0..6),
                series in prop::collection::btree_map("[a-dA]{1,2}", "(x{120,130}|x{16380,16383})?[xy]{0,2}", 0..6),
            ) {
                let target = Labels::new(target.iter().map(|(n, v)| (n.as_str(), v.as_str())));
                let mut all = vec![("__name__", "m")];
                all.extend(series.iter().map(|(n, v)| (n.as_str(), v.as_str())));
                let mut expected = LabelsBuilder::default();
                for (name, value) in &all {
    expected.set(name, value);
    }
                for (name, value) in target.iter() {
                    if !series.contains_key(name) {
                        expected.set(name, value);
                    }
                }
                let options = ScrapeOptions { honor_labels: true, ..ScrapeOptions::default() };
                let expected_pairs: Vec<String> =
                    expected.iter().map(|(name, value)| format!("{name}={value}")).collect();
                prop_assert_eq!(shown(&options, &target, &all), Ok(expected_pairs.join(" ")));
            }
        }
}
