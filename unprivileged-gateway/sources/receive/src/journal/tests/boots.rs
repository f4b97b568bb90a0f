//! Tests that every entry arrives once across boots, clocks and machines.

use super::*;
use model::envelope::{FrameKind, IntakeMetadata};
use std::ops::Range;
use telemetry::problems::Kind;

const NOW_S: u64 = 1_700_000_000;

/// A boot whose entries have numbers, and are a millisecond apart.
#[derive(Clone)]
struct Boot {
    id: String,
    /// What its clock has shown at its start.
    began_s: u64,
}

impl Boot {
    fn other(number: u32, began_s: u64) -> Boot {
        Boot { id: format!("{number:032x}"), began_s }
    }

    fn own(began_s: u64) -> Boot {
        Boot { id: telemetry::clock::boot_id().unwrap().replace('-', ""), began_s }
    }
}

struct Machine {
    node: Node,
    remote: PathBuf,
}

impl Machine {
    fn new() -> Option<Machine> {
        Some(Machine { remote: writer()?, node: Node::new() })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.node.dir.path().join(format!("j/{name}.journal"))
    }

    fn write(&self, file: &str, boot: &Boot, numbers: Range<u64>) {
        let mut export = String::new();
        for number in numbers {
            let monotonic = (number + 1) * 1_000;
            export += &format!(
                "__REALTIME_TIMESTAMP={}\n__MONOTONIC_TIMESTAMP={monotonic}\n_BOOT_ID={}\nPRIORITY={}\n\
                 _SYSTEMD_UNIT=a.service\nMESSAGE=entry {number}\n\n",
                boot.began_s * 1_000_000 + monotonic,
                boot.id,
                number % 4,
            );
        }
        import(&self.remote, &self.file(file), &export);
    }

    /// Returns the numbers of the stored entries, in the order of the WAL.
    fn numbers(&self) -> Vec<u64> {
        let number = |text: &String| text.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
        self.node.messages().iter().map(number).collect()
    }

    /// Runs the reader until it has stored an entry.
    fn read_until(&self, settings: &str, number: u64) {
        let (stop, thread) = self.node.start_with(settings);
        self.wait_for(number);
        drop(stop);
        thread.join().unwrap();
    }

    fn wait_for(&self, number: u64) {
        testkit::eventually(&format!("entry {number} is stored"), TIMEOUT, || self.numbers().contains(&number));
    }

    /// Stores the cursor of the journal's last entry as 0.6.0 did.
    fn store_single_cursor(&self) {
        let directory = self.node.dir.path().join("j");
        let journal = Journal { directory: Some(directory.clone()), ..Journal::default() };
        let output = Command::new("journalctl").args(["-o", "export", "-n1", "-D"]).arg(directory).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let cursor = output.lines().find_map(|line| line.strip_prefix("__CURSOR=")).unwrap().to_owned();
        let journal = position::source_id(JournalSource { name: None, settings: &journal });
        let frame = store::intake::IncomingFrame {
            signal: Signal::Logs,
            kind: FrameKind::OtlpLogs,
            items: 0,
            intake_meta: IntakeMetadata::default(),
            body: Vec::new(),
            source: Source::Journal,
            origin: Some(wal::FrameOrigin::Journal { journal, seq: 0, cursor }),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(self.node.storage.intake.append_and_sync(frame)).unwrap();
    }
}

#[test]
fn the_end_of_a_boot_and_all_later_boots_arrive_whatever_their_clocks_show() {
    let year = 365 * 86_400;
    // A power cut makes journald begin a new file, and a volatile journal has only the new one.
    for (next_file, is_volatile) in [("system", false), ("after-cut", false), ("system", true)] {
        for began_s in [NOW_S + 600, NOW_S - year, NOW_S + year] {
            let Some(machine) = Machine::new() else { return };
            let first = Boot::other(1, NOW_S);
            machine.write("system", &first, 0..10);
            machine.read_until("", 9);

            machine.write("system", &first, 10..20);
            if is_volatile {
                std::fs::remove_file(machine.file("system")).unwrap();
            }
            machine.write(next_file, &Boot::other(2, began_s), 20..30);
            machine.write(next_file, &Boot::own(began_s + 60), 30..40);
            machine.read_until("", 39);
            machine.write(next_file, &Boot::own(began_s + 60), 40..41);
            machine.read_until("", 40);

            let mut numbers = machine.numbers();
            assert!(numbers.is_sorted() || began_s < NOW_S, "the older boots come first: {numbers:?}");
            numbers.sort();
            let expected: Vec<u64> = (0..41).filter(|number| !is_volatile || !(10..20).contains(number)).collect();
            assert_eq!(numbers, expected, "{next_file}, volatile: {is_volatile}, began at {began_s}");
        }
    }
}

#[test]
fn a_machine_whose_entries_come_late_loses_none() {
    let Some(machine) = Machine::new() else { return };
    let (prompt, late, own) = (Boot::other(1, NOW_S), Boot::other(2, NOW_S - 3_600), Boot::own(NOW_S + 60));
    machine.write("prompt", &prompt, 0..10);
    machine.write("late", &late, 10..20);
    let (stop, thread) = machine.node.start_with("matches: [ PRIORITY=1, +, PRIORITY=3 ]");
    machine.wait_for(9);
    machine.write("own", &own, 20..30);
    machine.wait_for(29);
    machine.write("late", &late, 30..40);
    machine.write("new", &Boot::other(3, NOW_S - 7_200), 40..50);
    machine.wait_for(39);
    machine.wait_for(49);
    drop(stop);
    thread.join().unwrap();

    let mut numbers = machine.numbers();
    numbers.sort();
    assert_eq!(numbers, Vec::from_iter((1..50).step_by(2)));
}

#[test]
fn a_first_start_reads_the_newest_entries_of_the_running_boot_and_no_later_start_reads_the_rest() {
    let Some(machine) = Machine::new() else { return };
    machine.write("earlier", &Boot::other(1, NOW_S), 0..10);
    let own = Boot::own(NOW_S - 600);
    machine.write("system", &own, 10..1_100);
    machine.read_until("", 1_099);
    machine.write("system", &own, 1_100..1_101);
    machine.read_until("", 1_100);
    assert_eq!(machine.numbers(), Vec::from_iter(100..1_101));
}

#[test]
fn a_first_start_reads_the_last_seven_hours_of_all_boots() {
    let Some(machine) = Machine::new() else { return };
    let hours_ago = |hours: u64| telemetry::now_ns() / 1_000_000_000 - hours * 3_600;
    machine.write("oldest", &Boot::other(1, hours_ago(8)), 0..10);
    machine.write("earlier", &Boot::other(2, hours_ago(6)), 10..20);
    machine.write("system", &Boot::own(hours_ago(1)), 20..3_020);
    machine.read_until("", 3_019);
    assert_eq!(machine.numbers(), Vec::from_iter(10..3_020));
}

#[test]
fn the_namespaces_of_a_journal_are_read_once_across_restarts() {
    let Some(machine) = Machine::new() else { return };
    let [main, shop] = ["", ".shop"].map(|namespace| format!("{:032x}{namespace}", 7));
    for directory in [&main, &shop] {
        std::fs::create_dir(machine.node.dir.path().join("j").join(directory)).unwrap();
    }

    let boot = Boot::own(NOW_S);
    for first in [0, 20] {
        machine.write(&format!("{main}/system"), &boot, first..first + 10);
        machine.write(&format!("{shop}/system"), &boot, first + 10..first + 20);
        let (stop, thread) = machine.node.start();
        machine.wait_for(first + 9);
        machine.wait_for(first + 19);
        drop(stop);
        thread.join().unwrap();
    }
    let mut numbers = machine.numbers();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..40));
}

#[test]
fn the_single_cursor_of_an_earlier_release_is_continued() {
    let Some(machine) = Machine::new() else { return };
    let cursors_boot = Boot::other(2, NOW_S);
    machine.write("system", &Boot::other(1, NOW_S - 600), 0..10);
    machine.write("system", &cursors_boot, 10..20);
    machine.store_single_cursor();

    machine.write("system", &cursors_boot, 20..30);
    machine.write("system", &Boot::other(3, NOW_S + 600), 30..40);
    machine.write("after-cut", &Boot::own(NOW_S - 86_400), 40..1_100);
    machine.read_until("", 1_099);
    assert_eq!(machine.numbers(), Vec::from_iter(20..1_100));
}

#[test]
fn entries_that_move_to_another_file_are_not_repeated_and_deleted_ones_are_a_problem() {
    let Some(machine) = Machine::new() else { return };
    let has_problem = || {
        let problems = machine.node.telemetry.problems();
        problems.update("node", Default::default(), &|_| true, telemetry::problems::Moment::now());
        let problems = problems.list().problems;
        problems.iter().any(|problem| problem.kind == Kind::JournalUnreadable.name())
    };
    let own = Boot::own(NOW_S);
    machine.write("runtime", &own, 0..10);
    machine.read_until("", 9);

    machine.write("system", &own, 0..20);
    std::fs::remove_file(machine.file("runtime")).unwrap();
    machine.read_until("", 19);
    assert!(!has_problem());

    std::fs::remove_file(machine.file("system")).unwrap();
    machine.write("system", &own, 30..40);
    machine.read_until("", 39);
    assert_eq!(machine.numbers(), Vec::from_iter((0..20).chain(30..40)));
    assert!(has_problem());
}
