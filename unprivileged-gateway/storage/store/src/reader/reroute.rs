//! Routes a quarantined request again, so that a replay follows the destination's current `where` and `tenant`.
//!
//! A request does not show everything that its records were routed by, such as their source. A condition on something
//! that it lacks excludes no record, and such a record keeps its tenant.

use super::router::Router;
use crate::quarantine::ItemFormat;
use logs::loki::pushed::{Change, Pushed};
use model::envelope::IntakeMetadata;
use model::labels::Labels;
use process::route::{AllTenants, Routed, Target};
use process::{FrameFields, StageSignal};
use std::collections::BTreeMap;

/// The uncompressed requests of each target, or for Loki the compressed ones.
pub type Requests = BTreeMap<Target, Vec<u8>>;

impl Router {
    /// `format` is that of the item in the quarantine. Returns `None` if such a request cannot be split.
    pub fn reroute(&self, format: ItemFormat, request: &[u8], tenant: &str) -> Option<Requests> {
        let frame = FrameFields { sent_as: Some(tenant), ..FrameFields::default() };
        let recipients = &mut AllTenants::default();
        let routed = match format {
            ItemFormat::Loki => return self.reroute_push(frame, request),
            ItemFormat::Series => self.route.series(frame, request, recipients),
            ItemFormat::Otlp => self
                .route
                .otlp(StageSignal::of(self.signal)?, frame, request, &IntakeMetadata::default(), recipients)
                .ok()?,
            // The caller decompresses it to `Series` first.
            ItemFormat::RemoteWrite => return None,
            ItemFormat::Frame | ItemFormat::Line | ItemFormat::Message | ItemFormat::Pprof | ItemFormat::Pyroscope => {
                return None;
            }
        };
        Some(match routed {
            Routed::Whole(target) => [(target, request.to_vec())].into(),
            Routed::Parts(parts) => parts.into_iter().map(|(target, part)| (target, part.body)).collect(),
        })
    }

    fn reroute_push(&self, frame: FrameFields<'_>, request: &[u8]) -> Option<Requests> {
        let push = Pushed::read(request)?;
        let mut entries_of = BTreeMap::<Target, Vec<usize>>::new();
        for (labels, first, entries) in push.streams() {
            let labels: Labels = labels.parse().ok()?;
            let pairs: Vec<_> = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            for (number, entry) in (first..).zip(entries) {
                let target = self.route.of_record(frame, &pairs, &push.record(entry, labels.get("level")))?;
                entries_of.entry(target).or_default().push(number);
            }
        }
        let select =
            |numbers: Vec<usize>| push.select(Change::default(), |number| numbers.binary_search(&number).is_ok());
        entries_of.into_iter().map(|(target, numbers)| Some((target, select(numbers)?.body))).collect()
    }
}
