//! Profiles are stored as gzipped pprof with labels. OTLP profiles (`v1development`) are converted on the way in and
//! out, so that a change of that format leaves stored data readable.

mod from_otlp;
mod pprof_messages;
mod to_otlp;

pub use from_otlp::{LabelledProfile, from_otlp, memory_to_convert};
pub use to_otlp::to_otlp;

use model::Malformed;
use pprof::PROFILE_BYTES_MAX;
use std::io::{Read, Write};

/// Each profile label with its equivalent OTLP attribute.
const ATTRIBUTES: [(&str, &str); 8] = [
    ("service_name", "service.name"),
    ("namespace", "k8s.namespace.name"),
    ("pod", "k8s.pod.name"),
    ("pod_uid", "k8s.pod.uid"),
    ("container", "k8s.container.name"),
    ("container_id", "container.id"),
    ("node", "host.name"),
    ("pid", "process.pid"),
];
const BUILD_ID: &str = "process.executable.build_id.gnu";
/// OTLP counts CPU samples, whereas pprof sums their time.
const SAMPLE_COUNT: [&str; 2] = ["samples", "count"];
const CPU_TIME: [&str; 2] = ["cpu", "nanoseconds"];

fn malformed(what: &'static str) -> Malformed {
    Malformed { part: "profile", what, at: 0 }
}

/// Compresses deterministically: the header has no timestamp and no file name.
pub fn gzip(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut out = flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 3), flate2::Compression::default());
    out.write_all(bytes)?;
    out.finish()
}

pub fn inflate(gzip: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::new();
    match flate2::read::GzDecoder::new(gzip).take(PROFILE_BYTES_MAX as u64 + 1).read_to_end(&mut out) {
        Ok(length) if length <= PROFILE_BYTES_MAX => Ok(out),
        Ok(_) => Err(malformed("larger than 16 MiB after decompression")),
        Err(_) => Err(malformed("invalid gzip data")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::profiles::v1development::{ProfilesData, Sample};
    use pprof::{Limits, Location, LocationKind, ProfileHeader, Stack, Tables};
    use prost::Message;

    fn profile() -> (Vec<(String, String)>, Vec<u8>) {
        let at = |function, kind| Location { address: 0, mapping: 0, function, file: 3, line: 7 + function, kind };
        let locations = &[at(1, LocationKind::Python), at(2, LocationKind::User)];
        let tables = Tables { strings: &["", "leaf", "main", "app.py"], mappings: &[], locations };
        let header = ProfileHeader { time_ns: 5, duration_ns: 6, period_ns: 1000, ..ProfileHeader::default() };
        let stacks = [Stack { pid: 9, count: 3, end: 0, locations: &[0, 1] }];
        let labels = [("__name__", pprof::CPU), ("namespace", "shop"), ("service_name", "cart")];
        let built = pprof::build(&header, tables, stacks, Limits::default()).unwrap().remove(0).pprof;
        (labels.map(|(name, value)| (name.into(), value.into())).into(), built)
    }

    #[test]
    fn a_profile_is_the_same_after_both_conversions() {
        let (labels, original) = profile();
        let back = from_otlp(&to_otlp(&labels, &gzip(&original).unwrap()).unwrap()).unwrap().remove(0);
        assert_eq!(back.labels, labels);
        assert_eq!(pprof::read(&inflate(&back.gzip).unwrap()), pprof::read(&original));
    }

    #[test]
    fn a_missing_entry_and_a_request_that_expands_too_much_are_refused() {
        let (labels, original) = profile();
        let mut request = ProfilesData::decode(&*to_otlp(&labels, &gzip(&original).unwrap()).unwrap()).unwrap();
        request.dictionary.as_mut().unwrap().stack_table[1].location_indices = vec![1; 2_000];
        for (stack_index, error) in [(-1, "dictionary"), (1, "smaller batches")] {
            let samples = vec![Sample { stack_index, values: vec![1], ..Sample::default() }; 2_000];
            request.resource_profiles[0].scope_profiles[0].profiles[0].samples = samples;
            assert!(from_otlp(&request.encode_to_vec()).unwrap_err().what.contains(error));
        }
    }
}
