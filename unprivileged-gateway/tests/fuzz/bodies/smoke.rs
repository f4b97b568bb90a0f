//! Runs the fuzz bodies as tests, on valid inputs with a few bytes changed, the same in every run.
//!
//! It finds less than coverage-guided fuzzing, but keeps the bodies compiling and finds shallow bugs.

const ROUNDS: u64 = 4_000;

/// Reads the files in `fuzz/seeds/TARGET`.
#[allow(dead_code, reason = "some tests build their seeds in code")]
pub(crate) fn seeds(target: &str) -> Vec<Vec<u8>> {
    let directory = format!("{}/../../tests/fuzz/seeds/{target}", env!("CARGO_MANIFEST_DIR"));
    let files = std::fs::read_dir(directory).expect("list the seeds");
    let mut seeds: Vec<_> = files.flatten().map(|file| std::fs::read(file.path()).expect("read a seed")).collect();
    seeds.sort();
    seeds
}

pub(crate) fn run_case(seeds: &[Vec<u8>], body: impl Fn(&[u8])) {
    for seed in seeds {
        body(seed);
    }
    let mut state = 1;
    let mut below = |n: usize| {
        // SplitMix64.
        state = u64::wrapping_add(state, 0x9e37_79b9_7f4a_7c15);
        let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % n.max(1) as u64) as usize
    };
    for _ in 0..ROUNDS {
        let mut input = seeds[below(seeds.len())].clone();
        for _ in 0..below(6) {
            let at = below(input.len() + 1);
            match below(8) {
                0 => input.truncate(at),
                1 => input.extend_from_within(at..),
                2 => input.extend_from_slice(&seeds[below(seeds.len())]),
                _ => {
                    for byte in input.iter_mut().skip(at).take(1) {
                        *byte = below(256) as u8;
                    }
                }
            }
        }
        body(&input);
    }
}
