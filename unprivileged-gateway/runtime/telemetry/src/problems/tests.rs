use super::*;
use api::Problem;

struct Fixture {
    problems: Problems,
    start: Instant,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture { problems: Problems::default(), start: Instant::now() }
    }

    fn at(&self, seconds: u64) -> Moment {
        Moment { at: self.start + Duration::from_secs(seconds), unix_ms: 1_000_000 + seconds * 1000 }
    }

    fn update(&self, seconds: u64, findings: Vec<Finding>) -> Vec<Problem> {
        let observed = Observations { findings, coverage: Vec::new() };
        self.problems.update("n1", observed, &|section| section != "default", self.at(seconds));
        self.problems.list().problems
    }

    fn summaries(&self, seconds: u64, findings: Vec<Finding>) -> Vec<String> {
        self.update(seconds, findings).iter().map(Problem::summary).collect()
    }
}

fn skipped(path: &str) -> Finding {
    Finding::new(Kind::FileSkipped, path, "denied", "Allow it.").caused_by("denied")
}

fn refused(sender: &str, cause: &str) -> Finding {
    Finding::new(Kind::SenderRefused, sender, "refused", "").caused_by(cause).costing(1, Unit::RequestsRefused)
}

fn list_of(node: &str, findings: Vec<Finding>) -> ProblemList {
    let problems = Problems::default();
    problems.update(node, Observations { findings, coverage: Vec::new() }, &|_| true, Moment::now());
    problems.list()
}

fn merged(lists: Vec<ProblemList>) -> ProblemList {
    let mut merged = Merged::default();
    for list in lists {
        merged.add_list(list);
    }
    merged.into_list()
}

#[test]
fn a_thousand_subjects_with_one_cause_are_one_entry() {
    let findings = (0..1000).map(|number| skipped(&format!("/log/{number}")).costing(2, Unit::BytesUnread));
    let listed = Fixture::new().update(0, findings.collect());

    let [problem] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!(problem.summary(), "/log/0 and 999 more: denied");
    assert_eq!((problem.examples.len(), &*problem.node, problem.node_count), (5, "n1", 1));
    assert_eq!(problem.cost.as_ref().map(|cost| cost.amount), Some(2000));
}

#[test]
fn each_subject_must_last_for_the_delay_and_keeps_its_start() {
    let fixture = Fixture::new();
    let delayed = |path| vec![skipped(path).after(Duration::from_secs(10))];

    assert!(fixture.update(0, delayed("a")).is_empty());
    assert!(fixture.update(9, delayed("b")).is_empty());
    assert!(fixture.update(18, delayed("b")).is_empty(), "the time of another subject must not count");
    assert_eq!(fixture.update(19, delayed("b"))[0].since_ms, fixture.at(9).unix_ms);
    assert!(fixture.update(20, Vec::new()).is_empty());
    assert!(fixture.update(21, delayed("b")).is_empty(), "a problem that has ended must wait again");
}

#[test]
fn a_raised_problem_ends_with_its_guard_and_a_default_is_no_problem() {
    let fixture = Fixture::new();
    let raised = fixture.problems.raise(skipped("a").asked_by("written"));
    let _default = fixture.problems.raise(skipped("b").asked_by("default"));
    assert_eq!(fixture.summaries(0, Vec::new()), ["a: denied"]);

    drop(raised);
    assert!(fixture.update(1, Vec::new()).is_empty());
}

#[test]
fn each_subject_of_an_event_expires_and_a_delayed_event_must_recur() {
    let fixture = Fixture::new();
    let note = |seconds, event| fixture.problems.note_at(event, EVENT_LIFETIME, fixture.at(seconds));
    note(0, refused("a", "401"));
    note(100, refused("b", "401"));
    note(100, refused("busy", "503").after(Duration::from_secs(10)));

    assert_eq!(fixture.summaries(299, Vec::new()), ["b and 1 more: refused"]);
    note(299, refused("busy", "503").after(Duration::from_secs(10)));
    assert_eq!(fixture.summaries(300, Vec::new()), ["b: refused", "busy: refused"]);
    assert_eq!(fixture.summaries(400, Vec::new()), ["busy: refused"]);
    assert!(fixture.update(599, Vec::new()).is_empty());
}

#[test]
fn strangers_cannot_enlarge_the_list_or_displace_another_kind() {
    let fixture = Fixture::new();
    fixture.problems.note_at(skipped("kept"), EVENT_LIFETIME, fixture.at(0));
    for number in 0..100 {
        fixture.problems.note_at(refused("a", &number.to_string()), EVENT_LIFETIME, fixture.at(0));
    }
    for number in 0..20_000 {
        fixture.problems.note_at(refused(&number.to_string(), "401"), EVENT_LIFETIME, fixture.at(1));
    }

    let listed = fixture.update(2, Vec::new());
    assert_eq!((listed.len(), &*listed[0].subject, fixture.problems.list().omitted), (21, "kept", 12));
    let counted: u64 =
        fixture.problems.0.lock().events.findings(fixture.at(2).at).iter().map(|it| it.problem.count).sum();
    assert_eq!(counted, 14_001);
}

#[test]
fn texts_are_one_bounded_line_that_keeps_its_end() {
    let error = format!("a\u{1b}[2J\nb\u{202e}{} the cause", "é".repeat(5000));
    let Problem { subject, text, .. } = Finding::new(Kind::TargetDown, &error, &error, "").problem;

    assert!(text.starts_with("a [2J b é") && text.ends_with("é the cause"), "{text}");
    assert!(subject.len() <= 400 && text.len() <= 1200);
}

#[test]
fn nodes_add_their_own_subjects_and_count_shared_ones_once() {
    let down = || Finding::new(Kind::DestinationDown, "loki/logs", "down", "").costing(5, Unit::RecordsWaiting);
    let lost = || Finding::new(Kind::BacklogLost, "spot", "gone", "").on_node("spot").costing(7, Unit::RecordsLost);
    let files = |node: &str| skipped(&format!("/{node}/a")).among(40, &[format!("/{node}/b")]);
    let all = merged(["n1", "n2"].map(|node| list_of(node, vec![files(node), down(), lost()])).into());

    let figures = |it: &Problem| (it.kind.clone(), it.count, it.node_count, it.cost.as_ref().map(|cost| cost.amount));
    assert_eq!(
        all.problems.iter().map(figures).collect::<Vec<_>>(),
        [
            ("backlog_lost".to_owned(), 1, 1, Some(7)),
            ("destination_down".to_owned(), 1, 2, Some(10)),
            ("file_skipped".to_owned(), 80, 2, None),
        ]
    );
}

#[test]
fn containers_are_added_and_monitors_are_counted_once() {
    let node = |containers, monitors| {
        let containers = Counted::Containers.coverage(Tally { total: 22, collected: containers, excluded: 1 }, false);
        let monitors = Counted::Monitors.coverage(Tally { total: 5, collected: monitors, excluded: 0 }, true);
        ProblemList { coverage: vec![containers, monitors], ..ProblemList::default() }
    };
    let texts: Vec<String> = merged(vec![node(21, 5), node(20, 4)]).coverage.into_iter().map(|it| it.text).collect();
    assert_eq!(texts, ["logs of 41 of 44 containers (2 excluded)", "targets of 4 of 5 monitors"]);
}

#[test]
fn a_report_fits_its_limit_and_counts_what_it_omits() {
    let finding = |number: u32| Finding::new(Kind::TargetDown, number.to_string(), "\"".repeat(1200), "");
    let reported = for_report(list_of("n1", (0..50).map(finding).collect()));

    assert!(serde_json::to_vec(&reported).expect("JSON").len() <= REPORTED_BYTES_MAX);
    assert_eq!((reported.problems.len(), reported.omitted), (3, 47));
}

fn project_file(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../../../{path}", env!("CARGO_MANIFEST_DIR"))).expect("read the file")
}

#[test]
fn the_alerts_cover_each_kind_once() {
    let rules = project_file("helm/bulkhead/files/rules/bulkhead.yaml");
    let selectors = rules.split("bulkhead_problems{kind=~\"").skip(1);
    let selected: Vec<&str> =
        selectors.filter_map(|rest| rest.split('"').next()).flat_map(|it| it.split('|')).collect();

    for kind in Kind::ALL {
        assert_eq!(selected.contains(&kind.name()), kind.alert() == Alert::General, "{}", kind.name());
        if let Alert::Own(alert) = kind.alert() {
            assert!(rules.contains(&format!("- alert: {alert}\n")), "the chart has no alert {alert}");
        }
    }
    assert!(selected.iter().all(|name| Kind::from_name(name).is_some()), "{selected:?}");
}

#[test]
fn the_manual_has_each_kind_with_its_alert() {
    let page = project_file("docs/reference/problems.md");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    assert_eq!(rows.len(), Kind::ALL.len());

    for kind in Kind::ALL {
        let alert = match kind.alert() {
            Alert::Own(name) => format!("| [{name}](../alerts.md#{}) |", name.to_lowercase()),
            Alert::General => "| general |".to_owned(),
            Alert::Never => "| none |".to_owned(),
        };
        let start = format!("| `{}` |", kind.name());
        assert!(rows.iter().any(|row| row.starts_with(&start) && row.ends_with(&alert)), "{start} … {alert}");
    }
}
