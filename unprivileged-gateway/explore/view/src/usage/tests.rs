use super::distinct::Distinct;
use super::losses::Parents;
use super::sums::{Amount, Flow};
use super::{Sums, regex_of};
use crate::patterns::start_of;
use model::pattern::{Budget, Search};
use model::signal::Signal;
use xxhash_rust::xxh3::xxh3_64;

fn hash(number: u64) -> u64 {
    xxh3_64(&number.to_le_bytes())
}

#[test]
fn distinct_counts_are_exact_when_small_and_merge_without_counting_twice() {
    let of = |numbers: std::ops::Range<u64>, kept| {
        let mut distinct = Distinct::default();
        for number in numbers.clone().chain(numbers) {
            distinct.add(hash(number), kept);
        }
        distinct
    };
    let mut small = of(0..300, 4_096);
    small.merge(&of(200..500, 4_096), 4_096);
    assert_eq!(small.count(), 500);
    let mut large = of(0..60_000, 4_096);
    large.merge(&of(40_000..100_000, 2_048), 4_096);
    assert!((95_000..105_000).contains(&large.count()), "{}", large.count());
}

#[test]
fn the_expression_of_a_pattern_matches_its_messages_and_no_longer_one() {
    let long = "word ".repeat(60);
    let wide = format!("head {} tail", "é".repeat(600));
    let messages = [
        "GET /items/17?x=1 took 12ms (cached) [a|b] ${HOME} {{ .Values }} \\ 'q' \"k\"=v,w",
        "tab\there \u{202e}reversed",
        "10.0.0.17 - \"POST /cart/17/pay HTTP/1.1\" 502 Bad Gateway",
        &long,
        &wide,
    ];
    for (message, is_cut) in messages.into_iter().zip([false, false, false, true, true]) {
        let [mut pattern, mut again] = [String::new(), String::new()];
        start_of(message, &mut pattern);
        start_of(&pattern, &mut again);
        assert_eq!(again, pattern);
        let regex = regex_of(&pattern);
        assert!(!regex.contains("${") && !regex.contains("{{") && !regex.contains(char::is_control), "{regex}");
        let whole = Search::new(&format!("^(?:{regex})$"), &mut Budget::default()).unwrap();
        assert!(whole.is_match(message.replace("17", "4711").as_bytes()), "{regex}");
        assert_eq!(whole.is_match(format!("{message} and more").as_bytes()), is_cut, "{regex}");
        assert_eq!(whole.is_match(message.replace("502", "200").as_bytes()), !message.contains("502"), "{regex}");
    }
}

#[test]
fn orphans_are_counted_across_nodes_and_estimated_among_many_spans() {
    for (traces, tolerance) in [(100_u64, 0), (60_000, 3_000)] {
        let [mut one, mut other] = [Parents::default(), Parents::default()];
        for trace in (0..traces).map(u64::to_le_bytes) {
            for side in 0..2 {
                one.add(side, [&trace, b"root", b""]);
                other.add(side, [&trace, b"query", b"handler"]);
                other.add(side, [&trace, b"late", b"never sent"]);
            }
            one.add(0, [&trace, b"handler", b"root"]);
        }
        one.merge(other);
        assert!(one.orphans().abs_diff(traces) <= tolerance, "{} of {traces}", one.orphans());
    }
}

#[test]
#[ignore = "slow"]
fn endless_names_and_label_values_fit_into_a_response_and_keep_their_totals() {
    let mut flow = Flow::default();
    flow.sender("shop\u{1f}cart")[0] += Amount { records: 1, bytes: 1, errors: 0 };
    for number in 0..100_000 {
        let key = format!("shop\u{1f}cart\u{1f}metric_{}", number % 20_000);
        flow.add_series(&key, 0, &[hash(number)], &[("user".to_owned(), hash(!number))]);
    }
    let mut sums = Sums::default();
    sums.flows.insert(("remote_write/main".to_owned(), Signal::Metrics), flow);
    let encoded = sums.encode();
    assert!(encoded.len() < 3 << 20, "{}", encoded.len());
    let flow = Sums::decode(&encoded).unwrap().flows.into_values().next().unwrap();
    let series: u64 = flow.rows.values().map(|row| row.series[0].count()).sum();
    assert!(flow.rows.len() < 4_000 && (95_000..105_000).contains(&series), "{series}");
}
