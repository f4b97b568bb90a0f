//! The ring assigns keys as Grafana Alloy's does, is the same on every node, and moves no key unnecessarily.

use std::collections::BTreeSet;

use cluster::{Name, Ring};
use proptest::prelude::*;

fn ring<'a>(names: impl IntoIterator<Item = &'a str>) -> Ring {
    Ring::new(names.into_iter().map(Name::from))
}

/// The vectors come from `vectors/ring.py`, which uses another implementation of xxHash.
#[test]
fn owners_match_alloy() {
    let mut owners = 0;
    for line in include_str!("../vectors/ring.txt").lines().filter(|l| l.starts_with("owner ")) {
        let words: Vec<&str> = line.split(' ').collect();
        let key = u64::from_str_radix(words[1], 16).expect("the key must be hexadecimal");
        assert_eq!(ring(words[3..].iter().copied()).owner(key), Some(words[2]), "{line}");
        owners += 1;
    }
    assert_eq!(owners, 192);
}

/// Tokens are not exposed, so each is checked as a key. In a ring with a second member, a token must belong to its own
/// node.
#[test]
fn tokens_match_alloy() {
    let mut tokens = 0;
    for line in include_str!("../vectors/ring.txt").lines().filter(|l| l.starts_with("token ")) {
        let words: Vec<&str> = line.split(' ').collect();
        let token = u64::from_str_radix(words[3], 16).expect("the token must be hexadecimal");
        let both = ring([words[1], "another member"]);
        assert_eq!(both.owner(token), Some(words[1]), "{line}");
        tokens += 1;
    }
    assert_eq!(tokens, 40);
}

#[test]
fn an_empty_ring_has_no_owner() {
    assert_eq!(Ring::default().owner(7), None);
    assert_eq!(Ring::default().share("a"), 0.0);
}

fn some_names() -> impl Strategy<Value = BTreeSet<String>> {
    prop::collection::btree_set("[a-z]{1,8}-[0-9]{1,2}", 1..8)
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn every_node_computes_the_same_owner(
        names in some_names(),
        seed in any::<u64>(),
        keys in prop::collection::vec(any::<u64>(), 50),
    ) {
        let sorted = ring(names.iter().map(String::as_str));
        let mut shuffled: Vec<&str> = names.iter().chain(names.first()).map(String::as_str).collect();
        let turn = seed as usize % shuffled.len();
        shuffled.rotate_left(turn);
        let unsorted = ring(shuffled);
        prop_assert_eq!(sorted.version_hash(), unsorted.version_hash());
        for key in keys {
            prop_assert_eq!(sorted.owner(key), unsorted.owner(key));
        }
    }

    #[test]
    #[ignore = "slow"]
    fn only_the_newcomers_keys_move(names in some_names(), keys in prop::collection::vec(any::<u64>(), 200)) {
        let before = ring(names.iter().map(String::as_str));
        let after = ring(names.iter().map(String::as_str).chain(["newcomer"]));
        prop_assert_ne!(before.version_hash(), after.version_hash());
        for key in keys {
            if after.owner(key) != before.owner(key) {
                prop_assert_eq!(after.owner(key), Some("newcomer"));
            }
        }
    }

    #[test]
    fn shares_add_up_and_are_near_fair(names in some_names()) {
        let ring = ring(names.iter().map(String::as_str));
        let shares: Vec<f64> = names.iter().map(|n| ring.share(n)).collect();
        prop_assert!((shares.iter().sum::<f64>() - 1.0).abs() < 1e-9);
        let fair = 1.0 / names.len() as f64;
        for share in shares {
            prop_assert!((0.7 * fair..1.4 * fair).contains(&share), "{share} of {fair}");
        }
    }
}
