//! Runs the bodies in `make test`: good inputs, a few bytes of them changed, the same in every run.
//!
//! A parrot that mishears. It finds less than the real thing, which looks where the code goes; it keeps the bodies from rotting, and finds
//! what is shallow.

const ROUNDS: u64 = 4_000;

pub(crate) fn run_case(seeds: &[Vec<u8>], body: impl Fn(&[u8])) {
    seeds.iter().for_each(|seed| body(seed));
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
                _ => input.iter_mut().skip(at).take(1).for_each(|byte| *byte = below(256) as u8),
            }
        }
        body(&input);
    }
}
