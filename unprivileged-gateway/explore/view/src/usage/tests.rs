use super::distinct::Distinct;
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
fn the_expression_of_a_pattern_matches_its_lines_and_no_longer_one() {
    let long = "word ".repeat(60);
    let wide = format!("head {} tail", "é".repeat(600));
    let lines = [
        "GET /items/17?x=1 took 12ms (cached) [a|b] ${HOME} {{ .Values }} \\ 'q' \"k\"=v,w",
        "\u{1b}[32mINFO\u{1b}[0m tab\there \u{202e}reversed",
        "first line\r\n  at second.line",
        &long,
        &wide,
    ];
    for (line, is_cut) in lines.into_iter().zip([false, false, false, true, true]) {
        let mut pattern = String::new();
        start_of(line, &mut pattern);
        let regex = regex_of(&pattern);
        assert!(!regex.contains("${") && !regex.contains("{{") && !regex.contains(char::is_control), "{regex}");
        let search = Search::new(&regex, &mut Budget::default()).unwrap();
        assert!(search.is_match(line.replace("17", "4711").as_bytes()), "{regex}");
        let longer = format!("{} and more", line.lines().next().unwrap());
        assert_eq!(search.is_match(longer.as_bytes()), is_cut, "{regex}");
    }
}

#[test]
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
