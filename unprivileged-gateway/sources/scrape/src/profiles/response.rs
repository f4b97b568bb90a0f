//! Turns a target's response into the profiles that are appended. It does no I/O.
//!
//! Limitation: a profile is decompressed for parsing, which briefly needs about ten times its size.

use bytes::Bytes;
use discovery::profile_jobs::Profile;
use pprof::{ExternalProfile, Limits, PreviousProfile};
use std::io::{Read, Write};

/// The maximum size of a profile after decompression.
const INFLATED_BYTES_MAX: u64 = 64 << 20;

/// Returns the sample types of a profile that are cumulative since the start of the process.
pub(super) fn cumulative_types(profile: Profile) -> &'static [&'static str] {
    match profile {
        Profile::Memory => &["alloc_objects", "alloc_space"],
        Profile::Mutex | Profile::Block => &["contentions", "delay"],
        _ => &[],
    }
}

/// Returns gzipped pprof profiles within Pyroscope's default limits, or none if there are no samples. If the body is
/// invalid, it fails and `before` is unchanged. The content type is only quoted in that error.
pub(super) fn profiles(
    profile: Profile,
    content_type: &str,
    body: &Bytes,
    before: &mut PreviousProfile,
) -> Result<Vec<Bytes>, String> {
    let is_compressed = body.starts_with(&[0x1f, 0x8b]);
    let raw = if is_compressed { inflate(body)?.into() } else { body.clone() };
    let foreign = ExternalProfile::open(&raw).map_err(|error| {
        let kind = if content_type.is_empty() { "no content type" } else { content_type };
        format!("the response ({kind}) is no pprof profile: {error}")
    })?;

    let cumulative_types = cumulative_types(profile);
    // The heap profiles of other runtimes than Go have only the memory in use.
    let types = foreign.types().map_err(|e| e.to_string())?;
    let is_cumulative = cumulative_types.iter().any(|name| types.contains(&name.as_bytes()));
    let limits = Limits::default();
    let parts = if is_cumulative {
        before.difference(&foreign, cumulative_types, limits)
    } else if foreign.samples() == 0 {
        return Ok(Vec::new());
    } else if foreign.samples() <= limits.samples && raw.len() <= limits.bytes {
        if is_compressed {
            return Ok(vec![body.clone()]);
        }
        Ok(vec![raw.to_vec()])
    } else {
        foreign.write(limits, |_, _| Ok(()))
    };
    parts.map_err(|e| e.to_string())?.iter().map(|part| gzip(part).map_err(|e| format!("gzip failed: {e}"))).collect()
}

fn inflate(body: &[u8]) -> Result<Vec<u8>, String> {
    let mut raw = Vec::new();
    let mut inflating = flate2::read::MultiGzDecoder::new(body).take(INFLATED_BYTES_MAX + 1);
    inflating.read_to_end(&mut raw).map_err(|e| format!("cannot decompress the profile: {e}"))?;

    if raw.len() as u64 > INFLATED_BYTES_MAX {
        return Err(format!("the profile is larger than {} MiB after decompression", INFLATED_BYTES_MAX >> 20));
    }
    Ok(raw)
}

/// Compresses deterministically, so the same profile yields the same bytes.
fn gzip(bytes: &[u8]) -> std::io::Result<Bytes> {
    let mut out = flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 3), flate2::Compression::fast());
    out.write_all(bytes)?;
    out.finish().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a profile with these sample types and `samples` copies of a sample with these values.
    fn profile(types: &[&str], values: &[u8], samples: usize) -> Bytes {
        use model::wire::put_bytes;
        let mut raw = Vec::new();
        for at in 0..types.len() {
            put_bytes(&mut raw, 1, &[0x08, at as u8 + 1]);
        }
        for _ in 0..samples {
            let mut sample = Vec::new();
            put_bytes(&mut sample, 2, values);
            put_bytes(&mut raw, 2, &sample);
        }
        for text in [""].iter().chain(types) {
            put_bytes(&mut raw, 6, text.as_bytes());
        }
        gzip(&raw).expect("compression succeeds")
    }

    const OCTETS: &str = "application/octet-stream";

    #[test]
    fn a_heap_profile_without_the_allocations_of_go_is_unchanged() {
        let before = &mut PreviousProfile::default();
        for heap in [profile(&["objects", "space"], &[1, 9], 2), profile(&["inuse_space"], &[9], 2)] {
            assert_eq!(profiles(Profile::Memory, OCTETS, &heap, before), Ok(vec![heap.clone()]));
        }
        let allocated = |bytes| profile(&["alloc_space"], &[bytes], 1);
        let counts = [5, 9, 9].map(|bytes| profiles(Profile::Memory, OCTETS, &allocated(bytes), before).unwrap().len());
        assert_eq!(counts, [0, 1, 0], "the one cumulative type becomes a difference");
    }

    #[test]
    fn non_cumulative_profile_is_unchanged_and_cumulative_one_becomes_a_difference() {
        let before = &mut PreviousProfile::default();
        let cpu = profile(&["samples", "cpu"], &[1, 9], 3);
        assert_eq!(profiles(Profile::Cpu, OCTETS, &cpu, before), Ok(vec![cpu.clone()]));
        let mutex = |delay| profile(&["contentions", "delay"], &[1, delay], 1);
        assert_eq!(
            profiles(Profile::Mutex, OCTETS, &mutex(5), before),
            Ok(vec![]),
            "the first profile has no difference"
        );
        let second = profiles(Profile::Mutex, OCTETS, &mutex(9), before).expect("the profile is valid");
        assert_eq!(second.len(), 1);
        assert_eq!(
            profiles(Profile::Mutex, OCTETS, &mutex(9), before),
            Ok(vec![]),
            "an unchanged profile has no difference"
        );
    }

    #[test]
    fn a_profile_is_recognised_by_its_content_and_a_difference_stays_as_it_is() {
        let before = &mut PreviousProfile::default();
        let heap = profile(&["alloc_objects", "alloc_space"], &[1, 9], 1);
        let raw = Bytes::from(inflate(&heap).expect("the profile is valid"));

        for (kind, body) in [("application/x-gzip", &heap), ("", &heap), (OCTETS, &raw)] {
            assert_eq!(profiles(Profile::DeltaMemory, kind, body, before), Ok(vec![heap.clone()]), "{kind}");
        }
    }

    #[test]
    fn too_many_samples_give_several_profiles_and_no_samples_give_none() {
        let before = &mut PreviousProfile::default();
        let large = profile(&["goroutine"], &[1], 40_000);
        assert_eq!(profiles(Profile::Goroutine, OCTETS, &large, before).expect("the profile is valid").len(), 3);
        assert_eq!(profiles(Profile::Cpu, OCTETS, &profile(&["cpu"], &[1], 0), before), Ok(vec![]));
    }

    #[test]
    fn invalid_gzip_pprof_is_refused_with_its_reason() {
        let before = &mut PreviousProfile::default();
        let bomb = gzip(&vec![0; 65 << 20]).expect("compression succeeds");
        let table: [(&str, Bytes, &str); 5] = [
            ("text/html", Bytes::from_static(b"<html>"), "text/html"),
            (OCTETS, Bytes::from_static(b"goroutine 1 [running]"), "no pprof"),
            (OCTETS, Bytes::from_static(b"\x1f\x8b\x08broken"), "cannot decompress"),
            (OCTETS, gzip(b"no protobuf").expect("compression succeeds"), "pprof"),
            (OCTETS, bomb, "64 MiB"),
        ];
        for (kind, body, why) in table {
            let error = profiles(Profile::Cpu, kind, &body, before).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
