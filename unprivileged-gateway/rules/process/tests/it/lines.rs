//! Passes the bytes of files through a parser and the stages, and reads the resulting frames as destinations do.

use super::{fields, owned, pipeline, stage, stars};
use fixtures::Prng;
use logs::chunk::FileLabels;
use logs::chunk::assemble::{HELD_BYTES_MAX, Times};
use logs::file::LogFileInfo;
use logs::parse::{Format, MultilineSettings, Parser, Settings};
use logs::record::{Line, Record, stored};
use model::envelope::FileRef;
use model::pattern::Budget;
use process::lines::{FileRules, FileSource};
use process::stream::RecordStream;
use process::{Action, Comparison, FieldTest, Selector, Stage, StageSignal};
use proptest::prelude::*;
use std::sync::Arc;
use std::time::Duration;

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
const TIME: &str = "2026-01-01T00:00:00.000000001Z";
const SECOND: u64 = 1_000_000_000;
const NOW: Times = Times { received_at: 1_793_534_400 * SECOND, clock: 0 };

fn file(is_pods: bool) -> FileRef {
    let (root, path) =
        if is_pods { ("pods", format!("shop_cart-1_{UID}/web/0.log")) } else { ("app", "/a.log".into()) };
    FileRef { root: root.into(), path, ..FileRef::default() }
}

fn logs(chosen: &[(&str, &str)], action: Action) -> Stage {
    stage(StageSignal::Logs, chosen, action)
}

fn multiline() -> MultilineSettings {
    let wait = Duration::from_secs(3);
    MultilineSettings { first_line: None, continuation: None, wait, max_lines: 1000, max_bytes: 256 << 10 }
}

fn auto() -> Settings {
    Settings { unwrap: true, multiline: Some(multiline()), ..Settings::default() }
}

#[derive(Default)]
pub(crate) struct Setup {
    is_pods: bool,
    is_annotated: bool,
    parse: Option<Settings>,
    stages: Vec<Stage>,
}

impl Setup {
    pub(crate) fn of(parse: Option<Settings>, stages: Vec<Stage>) -> Setup {
        Setup { parse, stages, ..Setup::default() }
    }

    fn parsing(settings: Settings) -> Setup {
        Setup { parse: Some(settings), ..Setup::default() }
    }

    fn with_rules<T>(&self, run: impl FnOnce(&FileRules<'_>) -> T) -> T {
        let pipeline = pipeline(&self.stages).with_label_values(3);
        let compile = |settings| Parser::new("parse", settings, pipeline.matched_fields(), &mut Budget::default());
        let parser = self.parse.as_ref().map(|settings| compile(settings).unwrap());
        let (labels, metadata) = FileLabels::default().of(&LogFileInfo::new(&file(self.is_pods), &[]), None);
        let &Setup { is_pods, is_annotated, .. } = self;
        let known = &[labels, metadata].concat();
        run(&pipeline.for_file(FileSource {
            is_pods,
            known,
            parser: parser.as_ref(),
            is_annotated,
            ..FileSource::default()
        }))
    }

    /// Returns the records of a whole file, and the names of the rules that dropped or could not parse some.
    fn lines(&self, text: &str) -> (Vec<Line<'static>>, Vec<String>) {
        self.with_rules(|rules| {
            let mut stream = RecordStream::default();
            let mut taken = Taken::default();
            taken.push(&mut stream, rules, text.as_bytes(), NOW);
            stream.flush(rules);
            taken.take(&mut stream);
            let source =
                Arc::new(LogFileInfo::new(&FileRef { labels: rules.labels_over(&[]), ..file(self.is_pods) }, &[]));
            (taken.records.into_iter().map(|record| Line { source: source.clone(), record }).collect(), taken.counted)
        })
    }

    fn texts(&self, text: &str) -> Vec<String> {
        self.lines(text).0.iter().map(|line| text_of(line)).collect()
    }

    /// Returns each record as `{labels} metadata text`, without the labels that its file always has.
    pub(crate) fn shown(&self, text: &str) -> Vec<String> {
        let usual = FileLabels::default().of(&LogFileInfo::new(&file(self.is_pods), &[]), None).0;
        let shown = |line: &Line<'_>| {
            let labels = FileLabels::default().of_line(line).0;
            let added =
                labels.iter().filter(|pair| !usual.contains(pair)).map(|(name, value)| format!("{{{name}={value}}} "));
            let removed = usual.iter().filter(|(name, _)| labels.iter().all(|(kept, _)| kept != name));
            let metadata = line.metadata.iter().map(|(name, value)| format!("{name}={value} "));
            added
                .chain(removed.map(|(name, _)| format!("{{-{name}}} ")))
                .chain(metadata)
                .chain([text_of(line)])
                .collect()
        };
        self.lines(text).0.iter().map(shown).collect()
    }
}

fn text_of(record: &Record<'_>) -> String {
    String::from_utf8_lossy(&record.text).into_owned()
}

/// The batches that have been stored.
#[derive(Default)]
struct Taken {
    records: Vec<Record<'static>>,
    end: u64,
    counted: Vec<String>,
}

impl Taken {
    fn push(&mut self, stream: &mut RecordStream, rules: &FileRules<'_>, mut text: &[u8], times: Times) {
        while !text.is_empty() {
            text = &text[stream.push(rules, text, text.len() as u64, times) as usize..];
            self.take(stream);
        }
    }

    fn take(&mut self, stream: &mut RecordStream) {
        let Some(batch) = stream.take() else { return };
        let dropped = batch.tally.dropped.iter().map(|(stage, count)| format!("{stage} {count}"));
        let failed = batch.tally.failed.iter().map(|((rule, why), count)| format!("{rule} {} {count}", why.name()));
        self.counted.extend(dropped.chain(failed));
        let before = self.records.len();
        let count = batch.records as usize;
        self.end = batch.end;
        self.records.extend(stored::records(&batch.into_body()).map(Record::into_owned));
        assert_eq!(self.records.len() - before, count);
    }
}

/// Each case is a log in which a line that begins a record is marked with `>`.
#[test]
fn auto_joins_the_records_of_common_programs_and_nothing_else() {
    for case in include_str!("records.txt").split("\n== ").skip(1) {
        let (name, marked) = case.split_once('\n').unwrap();
        let marked = format!("\n{}", marked.replace("\\t", "\t"));
        let expected: Vec<&str> = marked.split("\n>").skip(1).map(|record| record.trim_end_matches('\n')).collect();
        let log = marked.replace("\n>", "\n").split_off(1) + "\n";
        assert_eq!(Setup::parsing(auto()).texts(&log), expected, "{name}");
    }
}

#[test]
fn free_text_is_joined_only_if_it_follows_at_once() {
    let setup = Setup { is_pods: true, ..Setup::parsing(auto()) };
    let log = |seconds: &str| {
        let line = |seconds: &str, text: &str| format!("2026-01-01T00:00:{seconds}Z stdout F {text}\n");
        [line("00.0", "2026-01-01 00:00:00 INFO a"), line(seconds, "b"), line("02.0", "\tc")].concat()
    };
    assert_eq!(setup.texts(&log("00.05")), ["2026-01-01 00:00:00 INFO a\nb\n\tc"]);
    assert_eq!(setup.texts(&log("00.5")), ["2026-01-01 00:00:00 INFO a", "b\n\tc"]);
}

#[test]
fn a_rule_does_not_delete_the_lines_that_auto_has_joined_to_the_one_that_it_matches() {
    let kept = |settings, condition, log: &str| {
        Setup::of(Some(settings), vec![logs(&[], Action::Drop(fields(&[condition])))]).texts(log)
    };
    let health = ("line", "healthz");
    let info = ("level", "info");
    let trace = "Traceback (most recent call last):\n  File \"healthz.py\", line 1\nKeyError: 1";
    let failed = format!("2026-01-01 00:00:00 ERROR failed\n{trace}");
    assert_eq!(kept(auto(), health, &format!("{failed}\nprobe of healthz\n")), [failed.as_str()]);
    assert_eq!(kept(auto(), health, "2026-01-01 00:00:00 INFO healthz\n\tok\na note\n"), ["a note"]);
    assert_eq!(kept(auto(), info, &format!("2026-01-01 00:00:00 INFO a\n{trace}\n")), [trace]);
    let group = "  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 1, in handle";
    for other in [group, "Segmentation fault", "java.lang.OutOfMemoryError: heap\n\tat a.B.c(B.java:1)"] {
        assert_eq!(kept(auto(), info, &format!("2026-01-01 00:00:00 INFO a\n{other}\n")), [other]);
    }
    for whole in ["2026-01-01 00:00:00 INFO a:\nSELECT 1\n", "{\n  \"level\": \"info\"\n}\n"] {
        assert_eq!(kept(auto(), info, whole), [""; 0]);
    }
    assert_eq!(kept(auto(), health, "info: Hosting[1]\n      GET /healthz\n"), [""; 0]);
    let multiline = Some(MultilineSettings { first_line: Some("^2026".into()), ..multiline() });
    assert_eq!(kept(Settings { multiline, ..auto() }, health, &format!("{failed}\n")), [""; 0]);
}

#[test]
fn a_source_keeps_its_format_and_a_word_in_an_odd_line_is_no_level() {
    let level_of_last = |records: usize, last: &str| {
        let log = "{\"level\":\"info\"}\n".repeat(records) + last;
        let (lines, counted) = Setup::parsing(auto()).lines(&log);
        (lines[records].level(), counted)
    };
    assert_eq!(level_of_last(1, "push DEBUG count 0\n"), (Some("debug"), vec![]));
    assert_eq!(level_of_last(3, "push DEBUG count 0\n"), (None, vec!["parse contradicted 1".to_owned()]));
    assert_eq!(level_of_last(3, "panic: no stock\n"), (Some("fatal"), vec![]));
}

#[test]
fn patterns_join_lines() {
    let with = |multiline| Setup::parsing(Settings { multiline: Some(multiline), ..auto() });
    let first_line = with(MultilineSettings { first_line: Some(r"^\[".into()), ..multiline() });
    assert_eq!(first_line.texts("a\nb\n[1\nc\n\n[2\n"), ["a", "b", "[1\nc\n", "[2"]);
    let continuation = with(MultilineSettings { continuation: Some(r"^\+".into()), ..multiline() });
    assert_eq!(continuation.texts("a\n+b\n c\n"), ["a\n+b", " c"]);
}

#[test]
fn docker_lines_are_unwrapped_and_their_pieces_joined() {
    let line = |log: &str, stream: &str| format!(r#"{{"log":"{log}","stream":"{stream}","time":"{TIME}"}}"#) + "\n";
    let log = [line("a ", "stdout"), line(r#"level=error msg=\"b\"\r\n"#, "stderr"), line(r"c\n", "stdout")].concat();
    let other = r#"{"log":"not Docker's"}"#;
    for is_pods in [false, true] {
        let setup = Setup { is_pods, ..Setup::parsing(auto()) };
        let mut shown = setup.shown(&format!("{log}{other}\n"));
        shown.sort();
        assert_eq!(shown, [other, "{stream=stderr} level=error msg=\"b\"", "{stream=stdout} a c"]);
        assert!(setup.lines(&log).0.iter().all(|line| Some(line.at) == logs::cri::time_ns(TIME.as_bytes())));
    }
    assert_eq!(Setup::parsing(Settings { unwrap: false, ..auto() }).texts(&log).len(), 3);
}

#[test]
fn a_record_over_a_limit_is_processed_whole_and_arrives_in_numbered_parts() {
    let limited =
        Settings { multiline: Some(MultilineSettings { max_lines: 2, max_bytes: 16, ..multiline() }), ..auto() };
    let stages = vec![logs(&[], Action::Redact(owned(&[("line", r"b\n c")]), stars()))];
    let setup = Setup { stages, ..Setup::parsing(limited) };
    let log = "ERROR a\n b\n c\n d\n 012345678901234ä5\nINFO e\n f\n";
    let parts =
        ["record_part=1 ERROR a\n ***", "record_part=2  d", "record_part=3  012345678901234", "record_part=4 ä5"];
    assert_eq!(setup.shown(log), [&parts[..], &["INFO e\n f"]].concat());
    let (lines, counted) = setup.lines(log);
    assert!(lines[..4].iter().all(|line| line.level() == Some("error")) && lines[..4].is_sorted_by(|a, b| a.at < b.at));
    assert_eq!(counted, ["parse limit 1"]);
}

#[test]
fn an_endless_record_is_neither_held_nor_lost() {
    let line = format!(" {}\n", "x".repeat(999));
    let log = format!("ERROR a\n{}", line.repeat(9_000));
    Setup::parsing(auto()).with_rules(|rules| {
        let mut stream = RecordStream::default();
        let mut taken = Taken::default();
        taken.push(&mut stream, rules, log.as_bytes(), NOW);
        assert!(stream.position() - taken.end <= HELD_BYTES_MAX);
        taken.push(&mut stream, rules, line.as_bytes(), Times { clock: 30 * SECOND, ..NOW });
        assert_eq!(taken.end, log.len() as u64, "a record is held for at most ten times `wait`");
        assert_eq!(taken.records.iter().map(text_of).collect::<Vec<_>>().join("\n") + "\n", log);
        for (index, record) in taken.records.iter().enumerate() {
            assert_eq!(record.metadata.get(b"record_part"), Some((index + 1).to_string().as_bytes()));
            assert_eq!(record.level(), Some("error"));
        }
    });
}

#[test]
fn a_record_is_complete_when_no_line_has_followed_for_its_wait() {
    Setup { is_pods: true, ..Setup::parsing(auto()) }.with_rules(|rules| {
        let mut stream = RecordStream::default();
        let mut taken = Taken::default();
        let mut step = |second: u64, lines: &[&str]| {
            let text: String = lines.iter().map(|line| format!("{TIME} {line}\n")).collect();
            taken.push(&mut stream, rules, text.as_bytes(), Times { clock: second * SECOND, ..NOW });
            if stream.is_due(second * SECOND) {
                stream.expire(rules, second * SECOND);
            }
            taken.take(&mut stream);
            taken.records.drain(..).map(|record| text_of(&record)).collect::<Vec<_>>()
        };
        assert_eq!(step(0, &[r#"stdout F {"a":1}"#, "stdout F ERROR a"]), [r#"{"a":1}"#]);
        assert!(step(2, &["stdout F \tat b"]).is_empty() && step(4, &["stdout P \tat "]).is_empty());
        assert!(step(6, &[]).is_empty(), "the unfinished line may belong to the record");
        assert!(step(7, &["stdout F c"]).is_empty() && step(9, &[]).is_empty());
        assert_eq!(step(10, &[]), ["ERROR a\n\tat b\n\tat c"]);
    });
}

#[test]
fn only_the_record_of_a_silent_stream_is_released_for_space() {
    Setup { is_pods: true, ..Setup::parsing(auto()) }.with_rules(|rules| {
        let mut stream = RecordStream::default();
        let mut taken = Taken::default();
        let busy = format!("{TIME} stdout F INFO b\n").repeat(1_000);
        let text = format!("{TIME} stderr F WARN a\n{busy}{TIME} stdout F ERROR c\n");
        taken.push(&mut stream, rules, text.as_bytes(), NOW);
        taken.take(&mut stream);
        assert!(taken.records.is_empty(), "the record on stderr holds all later ones back");
        stream.release_silent(rules);
        taken.take(&mut stream);
        assert_eq!((taken.records.len(), text_of(&taken.records[1_000])), (1_001, "WARN a".into()));
    });
}

#[test]
fn stages_match_fields_and_write_the_labels_of_single_records() {
    let settings = Settings { labels: owned(&[("code", "status")]), metadata: owned(&[("user", "u")]), ..auto() };
    let slow = FieldTest { bounds: vec![(Comparison::Greater, "1s".into())], ..FieldTest::default() };
    let stages = vec![
        logs(&[], Action::Drop(fields(&[("req.path", "/healthz")]))),
        Stage {
            selector: Selector::Field { key: "where.took".into(), name: "took".into(), test: slow },
            ..logs(&[], Action::Set(owned(&[("slow", "yes")])))
        },
        logs(&[("slow", "yes")], Action::Delete(vec!["filename".into(), "code".into()])),
        logs(&[], Action::Rename(owned(&[("user", "who")]))),
        logs(&[], Action::Set(owned(&[("env", "prod")]))),
        logs(&[("job", "other")], Action::Drop(fields(&[("line", "")]))),
    ];
    let setup = Setup { stages, ..Setup::parsing(settings) };
    let log =
        ["req.path=/healthz", r#"{"req":{"path":"/healthz"}}"#, "status=200 u=ann job=other", "status=500 took=1.5s"];
    let expected = [
        format!("{{env=prod}} {{code=200}} who=ann {}", log[2]),
        format!("{{env=prod}} {{slow=yes}} {{-filename}} {}", log[3]),
    ];
    assert_eq!(setup.shown(&log.join("\n")), expected);
}

#[test]
fn a_stage_parses_a_field_and_chooses_how_lines_are_joined() {
    let inner = Settings {
        source: Some("msg".into()),
        format: Format::Logfmt,
        labels: owned(&[("a", "a")]),
        ..Settings::default()
    };
    let chained = Setup { stages: vec![logs(&[], Action::Parse(Box::new(inner)))], ..Setup::parsing(auto()) };
    assert_eq!(chained.shown("{\"msg\":\"a=b\"}\nplain\n"), ["{a=b} {\"msg\":\"a=b\"}", "plain"]);
    assert_eq!(chained.lines("plain\n").1, ["logs-parse format 1"]);
    for (job, records) in [("app", 1), ("other", 2)] {
        let setup = Setup { stages: vec![logs(&[("job", job)], Action::Parse(Box::new(auto())))], ..Setup::default() };
        assert_eq!(setup.texts("a\n b\n").len(), records);
    }
}

#[test]
fn a_label_with_too_many_values_becomes_metadata() {
    let setup = Setup::parsing(Settings { labels: owned(&[("id", "id")]), line: Some("id".into()), ..auto() });
    let log = "id=1\nid=2\nid=3\nid=4\nid=1\n";
    assert_eq!(setup.shown(log), ["{id=1} 1", "{id=2} 2", "{id=3} 3", "id=4 4", "{id=1} 1"]);
    assert_eq!(setup.lines(log).1, ["logs.max_label_values label_values 1"]);
}

#[test]
fn an_annotation_cannot_replace_the_labels_of_its_pod() {
    let parse = Some(Settings { labels: owned(&[("namespace", "n")]), line: Some("n".into()), ..auto() });
    let setup = Setup { is_pods: true, is_annotated: true, parse, stages: Vec::new() };
    assert_eq!(setup.shown("n=bank\n"), ["namespace_extracted=bank bank"]);
    assert_eq!(Setup { is_annotated: false, ..setup }.shown("n=bank\n"), ["{namespace=bank} bank"]);
}

#[test]
fn what_is_redacted_in_the_line_is_redacted_in_its_fields() {
    let stages = vec![logs(&[], Action::Redact(owned(&[("line", r#"\d{8}|pw=(\w+|"[^"]*")"#)]), stars()))];
    let setup = Setup { stages, ..Setup::parsing(Settings { keeps_all: true, ..auto() }) };
    let log = "u=ann card=x12345678 pw=secret\nu=ann pw=\"a\\tb\"\n";
    assert_eq!(setup.shown(log), ["u=ann card=x*** pw=*** u=ann card=x*** ***", "u=ann pw=*** u=ann ***"]);
}

#[test]
fn labels_that_stages_set_on_a_file_apply_to_its_lines() {
    let stages = vec![
        logs(&[("namespace", "shop")], Action::Set(owned(&[("env", "prod"), ("pod", "any")]))),
        logs(&[("env", "prod")], Action::Rename(owned(&[("container", "part")]))),
        logs(&[], Action::Delete(vec!["job".to_owned(), "filename".to_owned()])),
    ];
    let setup = Setup { is_pods: true, stages, ..Setup::default() };
    let chosen = setup.with_rules(|rules| rules.labels_over(&owned(&[("env", "test"), ("tier", "web")])));
    assert_eq!(chosen[..3], owned(&[("tier", "web"), ("pod", "any"), ("env", "prod")]));
    let (lines, _) = setup.lines("x\n");
    let (mut labels, metadata) = FileLabels::default().of_line(&lines[0]);
    labels.sort();
    assert_eq!(labels, owned(&[("env", "prod"), ("namespace", "shop"), ("part", "web"), ("pod", "any")]));
    assert!(metadata.is_empty() && !lines[0].has_fields());
}

/// Returns the CRI lines of interleaved records on stdout and stderr, some of them in pieces, and the records.
fn container_log(rng: &mut Prng, frames_max: usize) -> (String, Vec<String>) {
    let (mut queues, mut records): ([Vec<String>; 2], _) = Default::default();
    for number in 0..20 {
        let which = rng.below(2);
        let word = rng.pick(&["noise", "card 1234", "ERROR"]);
        let frames = (0..rng.below(frames_max + 1)).map(|frame| format!("\n\tat frame{frame}"));
        let record: String = [format!("{word} {number}")].into_iter().chain(frames).collect();
        for line in record.split('\n') {
            let (piece, last) = line.split_at(if rng.one_in(3) { rng.below(line.len()) } else { 0 });
            let start = format!("{TIME} {}", ["stdout", "stderr"][which]);
            queues[which].extend((!piece.is_empty()).then(|| format!("{start} P {piece}\n")));
            queues[which].push(format!("{start} F {last}\n"));
        }
        Vec::push(&mut records, record);
    }
    let mut log = String::new();
    while queues.iter().any(|queue| !queue.is_empty()) {
        let queue = &mut queues[rng.below(2)];
        log.extend(queue.drain(..queue.len().min(1 + rng.below(4))));
    }
    (log, records)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    /// After a crash, reading resumes at the end of the last stored batch.
    #[test]
    #[ignore = "slow"]
    fn records_are_whole_and_occur_once_for_any_chunks_and_crashes(seed in any::<u64>(), is_parsed in any::<bool>()) {
        let rng = &mut Prng(seed);
        let (log, written) = container_log(rng, if is_parsed { 3 } else { 0 });
        let stages = vec![
            logs(&[("namespace", "shop")], Action::Drop(fields(&[("line", "^noise")]))),
            logs(&[], Action::Redact(owned(&[("line", r"1234 \d+(\n\tat)?")]), stars())),
        ];
        let mut taken = Taken::default();
        Setup { is_pods: true, is_annotated: false, parse: is_parsed.then(auto), stages }.with_rules(|rules| {
            let mut stream = RecordStream::default();
            while (stream.position() as usize) < log.len() {
                let rest = &log.as_bytes()[stream.position() as usize..];
                taken.push(&mut stream, rules, &rest[..rest.len().min(1 + rng.below(300))], NOW);
                if rng.one_in(8) {
                    stream = RecordStream::at(taken.end, true);
                }
            }
            stream.flush(rules);
            taken.take(&mut stream);
        });
        let secret = regex::Regex::new(r"1234 \d+(\n\tat)?").unwrap();
        let kept = written.iter().filter(|record| !record.starts_with("noise"));
        let mut expected: Vec<String> = kept.map(|record| secret.replace(record, "***").into_owned()).collect();
        let mut found: Vec<String> = taken.records.iter().map(text_of).collect();
        expected.sort();
        found.sort();
        prop_assert_eq!(found, expected);
        prop_assert_eq!(taken.end, log.len() as u64);
    }

    #[test]
    #[ignore = "slow"]
    fn hostile_lines_never_panic(
        text in r#"(x stdout [PF] |\{"log":"|","stream":"stderr"|[ab\r\t {}\[:]|\n|panic: |\x1b|:  |2026-0){0,30}"#,
        is_pods in any::<bool>(),
    ) {
        let multiline = Some(MultilineSettings { max_lines: 2, max_bytes: 16, ..multiline() });
        let stages = vec![logs(&[], Action::Redact(owned(&[("line", "a")]), stars())), logs(&[], Action::Sample(0.5))];
        Setup { is_pods, stages, ..Setup::parsing(Settings { multiline, ..auto() }) }.lines(&text);
    }
}
