//! Whole clusters in one process: network faults (`scenarios`), hand-over (`hand_over`), and unauthenticated peers
//! (`hostile`).

mod hand_over;
mod hostile;
mod network;
mod scenarios;

use std::time::Duration;

#[test]
fn a_few_seeds_of_network_faults_and_hand_overs_break_no_rule() {
    for seed in 0..3 {
        scenarios::run(seed, false).unwrap_or_else(|broken| panic!("{broken}"));
        hand_over::run(seed, hand_over::InjectedBug::None, false).unwrap_or_else(|broken| panic!("{broken}"));
    }
}

/// To try more seeds, run `cargo run --profile ci -p cluster --example simulate -- --seeds 10000`.
#[test]
#[ignore = "slow"]
fn clusters_converge_after_network_faults() {
    for seed in 0..1000 {
        if let Err(broken) = scenarios::run(seed, false) {
            panic!("{broken}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn six_nodes_know_of_a_crash_within_ten_seconds() {
    for seed in 0..100 {
        let known = scenarios::crash_in(seed, 6, 0).unwrap_or_else(|broken| panic!("{broken}"));
        assert!(known <= scenarios::CRASH_KNOWN, "{known:?} with seed {seed}");
    }
}

/// Apart from these brief periods every target has one owner, because all nodes see the same members.
#[test]
#[ignore = "slow"]
fn a_target_is_unowned_or_shared_only_briefly() {
    let moment = std::time::Duration::from_millis(250);
    for seed in 0..20 {
        let moved = |what| scenarios::moved(seed, what).unwrap_or_else(|broken| panic!("{broken}"));
        for (unowned, shared) in [moved(scenarios::MembershipChange::Joins), moved(scenarios::MembershipChange::Leaves)]
        {
            assert!(unowned < moment && shared < moment, "{unowned:?}, {shared:?} with seed {seed}");
        }
        let (unowned, shared) = moved(scenarios::MembershipChange::Crashes);
        assert!(unowned > moment && unowned < scenarios::CRASH_KNOWN && shared < moment, "{unowned:?}, {shared:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_idle_node_is_quiet() {
    for size in [2, 6, 30] {
        let bytes = scenarios::idle(1, size).unwrap_or_else(|broken| panic!("{broken}"));
        assert!(bytes < 250.0, "{bytes} bytes per second per node, with {size} nodes");
    }
}

/// To try more seeds, run `cargo run --profile ci -p cluster --example simulate -- --hand-overs 10000`.
#[test]
#[ignore = "slow"]
fn the_backlog_of_leaving_members_is_delivered() {
    let mut sum = hand_over::Report::default();
    for seed in 0..100 {
        sum += hand_over::run(seed, hand_over::InjectedBug::None, false).unwrap_or_else(|broken| panic!("{broken}"));
    }
    let hand_over::Report { time, records, handed_over, twice, left, late } = sum;
    assert!(
        time > Duration::from_secs(3600) && records > 10_000 && handed_over > 1_000,
        "the runs exercised too little: {sum:?}"
    );
    assert!(twice > 0 && left.0 > 100 && left.1 > 0, "the runs exercised too few failures: {sum:?}");
    assert!(late > 10, "few successors appeared after the signal: {sum:?}");
}

#[test]
#[ignore = "slow"]
fn a_broken_hand_over_rule_is_detected() {
    for rule in hand_over::InjectedBug::ALL {
        let noticed = (0..1000).find_map(|seed| hand_over::run(seed, rule, false).err());
        let reported = noticed.unwrap_or_else(|| panic!("no check notices that rule {rule:?} is broken"));
        println!("{rule:?}: {reported}");
    }
}
