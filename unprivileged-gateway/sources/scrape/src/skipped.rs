//! Describes which samples of a successful scrape were skipped, and what to do about it.

use metrics::scrape::ScrapeCounts;
use metrics::series::{SERIES_BYTES_MAX, SERIES_LABELS_MAX};

/// Returns `None` if nothing was skipped. `too_large` is the name of a series that was too large, if there was one.
pub(super) fn describe(sums: &ScrapeCounts, is_cut: bool, too_large: &str) -> Option<String> {
    if sums.skipped() == 0 && !is_cut {
        return None;
    }
    let size = format!(
        "series too large, such as {too_large:?}: the maximum is {SERIES_LABELS_MAX} labels and {} MiB; \
         remove labels with `metric_relabel`",
        SERIES_BYTES_MAX >> 20
    );
    let clock = "check both clocks, or set `honor_timestamps: false`";
    let reasons = [
        (sums.too_large, size),
        (sums.too_many, "memory limit of one scrape exceeded; drop series with `metric_relabel`".to_owned()),
        (sums.too_far_ahead, format!("timestamp more than ten minutes in the future; {clock}")),
        (sums.out_of_order, format!("timestamp older than the last one of the series; {clock}")),
        (sums.duplicates, "duplicate labels in the response".to_owned()),
    ];
    let counted = reasons.into_iter().filter(|(count, _)| *count > 0).map(|(count, why)| match count {
        1 => format!("1 sample was skipped ({why})"),
        _ => format!("{count} samples were skipped ({why})"),
    });
    let cut = "the response was truncated (it is larger than `memory.budget`; raise that or `limits.body`)";
    Some(is_cut.then(|| cut.to_owned()).into_iter().chain(counted).collect::<Vec<_>>().join("; "))
}
