//! Checks deltas and splitting of external profiles against the official message and a naive count by name.

use crate::official;

use official::{Function, Label, Line, Location, Mapping, Profile, Sample, ValueType};
use pprof::{ExternalProfile, Limits, PreviousProfile};
use proptest::prelude::*;
use prost::Message;
use std::collections::BTreeMap;

const SUMMED: [&str; 2] = ["alloc_objects", "alloc_space"];
const NO_LIMITS: Limits = Limits { samples: usize::MAX, bytes: usize::MAX };

/// A stack as a list of function numbers, its label value, and its four sample values.
type TestSample = (Vec<u8>, i64, [i64; 4]);

/// Builds a heap profile like Go's. `shift` renumbers all IDs, because they differ between profiles of a process.
fn heap(samples: &[TestSample], shift: u64) -> Vec<u8> {
    let mut strings: Vec<String> = vec![String::new()];
    let mut text = |text: &str| {
        let at = strings.iter().position(|known| known == text).unwrap_or_else(|| {
            strings.push(text.to_owned());
            strings.len() - 1
        });
        at as i64
    };
    for n in 0..shift {
        text(&format!("unused {n}"));
    }
    let mut value_type = |name: &str, unit: &str| ValueType { r#type: text(name), unit: text(unit) };
    let types =
        [("alloc_objects", "count"), ("alloc_space", "bytes"), ("inuse_objects", "count"), ("inuse_space", "bytes")];
    let mut profile = Profile {
        sample_type: types.map(|(name, unit)| value_type(name, unit)).into(),
        period_type: Some(value_type("space", "bytes")),
        period: 524_288,
        time_nanos: 17,
        comment: vec![text("made by a test")],
        default_sample_type: text("inuse_space"),
        ..Profile::default()
    };
    let mapping =
        |id, file| Mapping { id, memory_limit: 0xffff, filename: file, has_functions: true, ..Mapping::default() };
    profile.mapping = vec![mapping(1, text("/bin/app")), mapping(2, text("[vdso]"))];
    for function in 0..=u8::MAX {
        let id = u64::from(function) + 1 + shift;
        profile.function.push(Function {
            id,
            name: text(&format!("f{function}")),
            system_name: 0,
            filename: text("a.go"),
        });
        let line = vec![Line { function_id: id, line: function.into() }, Line { function_id: 1 + shift, line: 3 }];
        let address = 0x1000 + u64::from(function);
        profile.location.push(Location { id, mapping_id: 1 + u64::from(function == 9), address, line });
    }
    for (stack, size, values) in samples {
        let location_id = stack.iter().map(|function| u64::from(*function) + 1 + shift).collect();
        let label = vec![Label { key: text("bytes"), str: 0, num: *size }];
        profile.sample.push(Sample { location_id, value: values.to_vec(), label });
    }
    profile.string_table = strings;
    profile.encode_to_vec()
}

/// Returns the values by function names, and checks the invariants that every pprof reader relies on.
fn by_names(parts: &[Vec<u8>]) -> BTreeMap<(Vec<String>, i64), [i64; 4]> {
    let mut found = BTreeMap::new();
    for part in parts {
        let p = Profile::decode(&part[..]).expect("the profile is valid");
        let text = |at: i64| p.string_table[at as usize].as_str();
        assert_eq!((text(0), text(p.mapping[0].filename), p.period, p.time_nanos), ("", "/bin/app", 524_288, 17));
        let types: Vec<&str> = p.sample_type.iter().map(|t| text(t.r#type)).collect();
        assert_eq!(types, ["alloc_objects", "alloc_space", "inuse_objects", "inuse_space"]);
        assert_eq!((text(p.comment[0]), text(p.default_sample_type)), ("made by a test", "inuse_space"));
        assert!(p.string_table.iter().all(|text| !text.starts_with("unused")), "unused strings are not copied");
        let functions: BTreeMap<u64, &str> = p.function.iter().map(|f| (f.id, text(f.name))).collect();
        let locations: BTreeMap<u64, &Location> = p.location.iter().map(|l| (l.id, l)).collect();
        let mappings: Vec<u64> = p.mapping.iter().map(|m| m.id).collect();
        for sample in &p.sample {
            let names = sample.location_id.iter().map(|id| {
                let location = locations[id];
                let name = functions[&location.line[0].function_id];
                assert_eq!(
                    (functions[&location.line[1].function_id], location.line[1].line),
                    ("f0", 3),
                    "inlined lines are kept"
                );
                assert!(mappings.contains(&location.mapping_id));
                assert_eq!(format!("f{}", location.address - 0x1000), name);
                name.to_owned()
            });
            let [label] = sample.label[..] else { panic!("expected exactly one label") };
            assert_eq!(text(label.key), "bytes");
            let values: &mut [i64; 4] = found.entry((names.collect(), label.num)).or_default();
            for (sum, value) in values.iter_mut().zip(&sample.value) {
                *sum += value;
            }
        }
    }
    found
}

fn naive(samples: &[TestSample]) -> BTreeMap<(Vec<String>, i64), [i64; 4]> {
    let mut found = BTreeMap::new();
    for (stack, size, values) in samples {
        let names = stack.iter().map(|function| format!("f{function}")).collect();
        let sum: &mut [i64; 4] = found.entry((names, *size)).or_default();
        for (sum, value) in sum.iter_mut().zip(values) {
            *sum += value;
        }
    }
    found.retain(|_, values| *values != [0; 4]);
    found
}

fn test_samples() -> impl Strategy<Value = Vec<TestSample>> {
    let sample = (prop::collection::vec(0..12u8, 0..4), 0..3i64, prop::array::uniform4(0..5i64));
    prop::collection::vec(sample, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    #[ignore = "slow"]
    fn cumulative_types_become_differences_and_others_are_unchanged(
        first in test_samples(), more in test_samples(), bytes in 700..9_000usize, samples in 1..50usize,
    ) {
        let mut before = PreviousProfile::default();
        let limits = Limits { samples, bytes };
        let raw = heap(&first, 0);
        let begun = before.difference(&ExternalProfile::open(&raw).unwrap(), &SUMMED, NO_LIMITS).unwrap();
        let mut still: Vec<TestSample> = first.clone();
        for (.., values) in &mut still {
values[0] = 0;
values[1] = 0;
}
        prop_assert_eq!(by_names(&begun), naive(&still), "the first profile has no cumulative values");

        // The allocation counters grow by `more`, which also gives the in-use values.
        let mut second = still.clone();
        for (now, then) in second.iter_mut().zip(&first) {
now.2 = [then.2[0], then.2[1], 0, 0];
}
        second.extend(more.iter().cloned());
        let raw = heap(&second, 5);
        let parts = before.difference(&ExternalProfile::open(&raw).unwrap(), &SUMMED, limits).unwrap();
        prop_assert_eq!(by_names(&parts), naive(&more));
        for part in &parts {
            let count = Profile::decode(&part[..]).unwrap().sample.len();
            prop_assert!(
                count <= samples && (count == 1 || part.len() <= bytes),
                "{} samples, {} bytes",
                count,
                part.len()
            );
        }
    }

    #[test]
    #[ignore = "slow"]
    fn damaged_profile_never_panics(
        all in test_samples(),
        hits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let mut raw = heap(&all, 1);
        for (at, value) in &hits {
            let at = at.index(raw.len());
            raw[at] = *value;
        }
        if let Ok(profile) = ExternalProfile::open(&raw) {
            let _ = PreviousProfile::default().difference(&profile, &SUMMED, NO_LIMITS);
            let _ = profile.write(NO_LIMITS, |_, _| Ok(()));
        }
    }
}

#[test]
fn restarted_process_is_not_compared_with_its_previous_totals() {
    let stack = |count| vec![(vec![1, 2], 8, [count, count * 8, 1, 8])];
    let mut before = PreviousProfile::default();
    let mut seen = |count| {
        let raw = heap(&stack(count), 0);
        let parts = before
            .difference(&ExternalProfile::open(&raw).expect("the profile is valid"), &SUMMED, NO_LIMITS)
            .expect("the profile has both types");
        by_names(&parts).into_values().next().expect("the in-use values keep the sample")[0]
    };
    assert_eq!([seen(100), seen(130), seen(7), seen(9)], [0, 30, 7, 2]);
}

#[test]
fn other_data_is_no_profile() {
    assert!(ExternalProfile::open(b"no profile").is_err());
    assert!(ExternalProfile::open(b"").is_err());
}
