//! An arbitrary OTLP request is rejected, repaired or accepted, and the Loki encoder can read the accepted logs.

use logs::loki::{Encoder, Options, Packing};
use model::envelope::IntakeMetadata;
use model::otlp::{Repair, RequestKind, check, repaired};

const GROWTH_MAX: usize = 4096;

pub(crate) fn request(data: &[u8]) {
    for kind in [RequestKind::Logs, RequestKind::Traces, RequestKind::Metrics] {
        let original = check(kind, data);
        let mut repair = Repair::default();
        let Some(copy) = repaired(kind, data, GROWTH_MAX, &mut repair) else { continue };
        let Ok(counts) = check(kind, &copy) else {
            assert!(original.is_err(), "the repair damaged a valid request");
            continue;
        };
        assert!(!counts.odd_ids, "a repaired request has IDs of the wrong length");
        if let Ok(original) = original {
            assert_eq!(original.items, counts.items + repair.without_id, "the repair lost a record uncounted");
        }
        if kind == RequestKind::Logs {
            let mut encoder = Encoder::new(Options::default());
            let result = encoder.add(1, &IntakeMetadata::default(), &copy);
            assert!(result.malformed.is_none(), "the encoder cannot read a valid request: {:?}", result.malformed);
            encoder.finish(&Packing::default());
        }
    }
}
