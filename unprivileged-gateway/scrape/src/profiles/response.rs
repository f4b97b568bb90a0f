//! Turns a target's response into the profiles that are appended; does no I/O.
//!
//! Limitation: a profile is decompressed for parsing, which briefly takes some ten times its size.

use bytes::Bytes;
use discovery::annotated_profiles::Profile;
use model::pprof::{ExternalProfile, Limits, PreviousProfile};
use std::io::{Read, Write};

/// Largest profile after decompression. Unit: bytes.
const INFLATED_BYTES_MAX: u64 = 64 << 20;

/// Values that count from the start of the process, by type of profile.
pub(super) fn summed(profile: Profile) -> &'static [&'static str] {
    match profile {
        Profile::Memory => &["alloc_objects", "alloc_space"],
        Profile::Mutex | Profile::Block => &["contentions", "delay"],
        Profile::Cpu | Profile::Goroutine | Profile::Fgprof => &[],
    }
}

/// Gzip pprofs within Pyroscope's default limits; none if there are no samples. Errors: why it is not a profile; `before` is unchanged.
pub(super) fn profiles(
    profile: Profile,
    content_type: &str,
    body: &Bytes,
    before: &mut PreviousProfile,
) -> Result<Vec<Bytes>, String> {
    if !content_type.starts_with("application/octet-stream") || !body.starts_with(&[0x1f, 0x8b]) {
        let kind = if content_type.is_empty() { "nothing" } else { content_type };
        return Err(format!("it answered with {kind} and not with a gzip pprof (application/octet-stream)"));
    }
    let mut raw = Vec::new();
    let mut inflating = flate2::read::MultiGzDecoder::new(&body[..]).take(INFLATED_BYTES_MAX + 1);
    inflating.read_to_end(&mut raw).map_err(|e| format!("its profile cannot be unpacked: {e}"))?;
    if raw.len() as u64 > INFLATED_BYTES_MAX {
        return Err(format!("its profile is larger than {} MiB unpacked", INFLATED_BYTES_MAX >> 20));
    }
    let (summed, limits) = (summed(profile), Limits::default());
    let foreign = ExternalProfile::open(&raw).map_err(|e| e.to_string())?;
    let parts = match summed.is_empty() {
        true if foreign.samples() == 0 => return Ok(Vec::new()),
        true if foreign.samples() <= limits.samples && raw.len() <= limits.bytes => return Ok(vec![body.clone()]),
        true => foreign.write(limits, |_, _| Ok(())),
        false => before.difference(&foreign, summed, limits),
    };
    parts.map_err(|e| e.to_string())?.iter().map(|part| gzip(part).map_err(|e| format!("gzip: {e}"))).collect()
}

/// The same bytes for the same profile.
fn gzip(bytes: &[u8]) -> std::io::Result<Bytes> {
    let mut out = flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 3), flate2::Compression::fast());
    out.write_all(bytes)?;
    out.finish().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Types and a sample of as many values; strings: "", the types.
    fn profile(types: &[&str], values: &[u8], samples: usize) -> Bytes {
        use model::wire::put_bytes;
        let mut raw = Vec::new();
        (0..types.len()).for_each(|at| put_bytes(&mut raw, 1, &[0x08, at as u8 + 1]));
        for _ in 0..samples {
            let mut sample = Vec::new();
            put_bytes(&mut sample, 2, values);
            put_bytes(&mut raw, 2, &sample);
        }
        [""].iter().chain(types).for_each(|text| put_bytes(&mut raw, 6, text.as_bytes()));
        gzip(&raw).expect("a vector grows")
    }

    const OCTETS: &str = "application/octet-stream";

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
        let second = profiles(Profile::Mutex, OCTETS, &mutex(9), before).expect("a profile");
        assert_eq!(second.len(), 1);
        assert_eq!(profiles(Profile::Mutex, OCTETS, &mutex(9), before), Ok(vec![]), "nothing happened since");
        assert!(profiles(Profile::Memory, OCTETS, &cpu, before).is_err(), "it lacks what memory profiles have");
    }

    #[test]
    fn too_many_samples_give_several_profiles_and_no_samples_give_none() {
        let before = &mut PreviousProfile::default();
        let large = profile(&["goroutine"], &[1], 40_000);
        assert_eq!(profiles(Profile::Goroutine, OCTETS, &large, before).expect("three").len(), 3);
        assert_eq!(profiles(Profile::Cpu, OCTETS, &profile(&["cpu"], &[1], 0), before), Ok(vec![]));
    }

    #[test]
    fn invalid_gzip_pprof_is_refused_with_its_reason() {
        let before = &mut PreviousProfile::default();
        let bomb = gzip(&vec![0; 65 << 20]).expect("a vector grows");
        let table: [(&str, Bytes, &str); 5] = [
            ("text/plain", profile(&["cpu"], &[1], 1), "text/plain"),
            (OCTETS, Bytes::from_static(b"goroutine 1 [running]"), "gzip pprof"),
            (OCTETS, Bytes::from_static(b"\x1f\x8b\x08broken"), "unpacked"),
            (OCTETS, gzip(b"no protobuf").expect("a vector grows"), "pprof"),
            (OCTETS, bomb, "64 MiB"),
        ];
        for (kind, body, why) in table {
            let error = profiles(Profile::Cpu, kind, &body, before).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
