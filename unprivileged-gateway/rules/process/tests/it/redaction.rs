//! Checks what `redact` and `delete` leave of a line. tests/rules checks that no secret is left anywhere.

use crate::lines::Setup;
use crate::{owned, stage, stars};
use logs::parse::Settings;
use process::{Action, Replacement, Secret, Stage, StageSignal};

#[track_caller]
fn assert_lines(parse: Option<Settings>, action: Action, table: &[(&str, &str)]) {
    let setup = Setup::of(parse, vec![Stage::new("secrets", StageSignal::Logs, action)]);
    for (line, expected) in table {
        assert_eq!(setup.shown(&format!("{line}\n")), [*expected]);
    }
}

#[test]
fn a_named_field_is_redacted_in_the_line_and_json_stays_valid() {
    let table = [
        (r#"{"user":"u1", "password" : "hunter2"}"#, r#"{"user":"u1", "password" : "***"}"#),
        (r#"{"a":{"password":"x\"y"},"b":[{"password":42}]}"#, r#"{"a":{"password":"***"},"b":[{"password":"***"}]}"#),
        (r#"{"password":{"old":"a","new":"b"},"n":1}"#, r#"{"password":"***","n":1}"#),
        (r#"{"pass\u0077ord":"hunter2"}"#, r#"{"pass\u0077ord":"***"}"#),
        (r#"{"body":"{\"password\":\"hunter2\"}"}"#, r#"{"body":"{\"password\":\"***\"}"}"#),
        (r#"{"password":"hunter2","msg":"hunter2 is wrong"}"#, r#"{"password":"***","msg":"*** is wrong"}"#),
        (r#"a=1 password="two words" b=2"#, r#"a=1 password="***" b=2"#),
        ("GET /login?password=hunter2&next=/ 200", "GET /login?password=***&next=/ 200"),
        ("\x1b[36mpassword=\x1b[0mhunter2 ok", "\x1b[36mpassword=\x1b[0m*** ok"),
        (r#"{"url":"/a?x=1\u0026password=a%20b\u0026y=2"}"#, r#"{"url":"/a?x=1\u0026password=***\u0026y=2"}"#),
        (r#"{"b":"{\u0022password\u0022:\u0022a\u0022}"}"#, r#"{"b":"{\u0022password\u0022:\u0022***\u0022}"}"#),
        (r#""{\x22password\x22:\x22hunter2\x22}""#, r#""{\x22password\x22:\x22***\x22}""#),
        ("\x1b[34m\"password\"\x1b[0m: \x1b[32m\"a\"\x1b[0m", "\x1b[34m\"password\"\x1b[0m: \x1b[32m\"***\"\x1b[0m"),
        (r#"msg="enter password=" password="hunter2""#, r#"msg="enter password=" password="***""#),
        (r#"{"password":"user_id","user_id":2}"#, r#"{"password":"***","user_id":2}"#),
        ("a=1 user.password=x", "a=1 user.password=***"),
        ("old_password=a the password is wrong", "old_password=a the password is wrong"),
    ];
    assert_lines(None, Action::Redact(owned(&[("password", ".*")]), stars()), &table);
}

#[test]
fn a_dotted_name_is_found_behind_a_prefix_and_in_arrays() {
    let line = r#"INFO {"user":[{"pin":"1"}],"door":{"pin":"2"}}"#;
    let rule = Action::Redact(owned(&[("user.pin", ".*")]), stars());
    assert_lines(None, rule, &[(line, r#"INFO {"user":[{"pin":"***"}],"door":{"pin":"2"}}"#)]);
}

#[test]
fn a_match_within_a_string_of_json_ends_with_it() {
    let table = [
        (r#"{"url":"/?token=a","n":2,"msg":"a b"}"#, r#"{"url":"/?token=***","n":2,"msg":"a b"}"#),
        (r#"{"a":"token=a","b":"token=b"}"#, r#"{"a":"token=***","b":"token=***"}"#),
    ];
    let with = Replacement::Text("$1***".to_owned());
    assert_lines(None, Action::Redact(owned(&[("*", r"(token=)[^&\s]+")]), with), &table);
}

#[test]
fn a_line_cannot_escape_a_rule_by_naming_another_service() {
    let redact = Action::Redact(owned(&[("pin", ".*")]), stars());
    let setup = Setup::of(Some(Settings::default()), vec![stage(StageSignal::Logs, &[("service", "app")], redact)]);
    assert_eq!(setup.shown("service=db pin=1\n"), ["service=db pin=***"]);
}

#[test]
fn a_group_of_an_expression_is_redacted_in_its_place() {
    let parse = Settings { regex: Some(r"^(?P<user>\S+) (?P<pin>\d+)".to_owned()), ..Settings::default() };
    assert_lines(Some(parse), Action::Redact(owned(&[("pin", ".*")]), stars()), &[("ann 12 of 123", "ann *** of 123")]);
}

#[test]
fn a_deleted_field_leaves_the_line_with_its_separator() {
    let table = [
        (r#"{"password":"a","n":1}"#, r#"{"n":1}"#),
        (r#"{"n":1, "password":["a"], "token":2}"#, r#"{"n":1}"#),
        (r#"{"a":{"password":"a"}}"#, r#"{"a":{}}"#),
        (r#"a=1 password="b c" user.token=3 d=2"#, "a=1 d=2"),
        // `job` is a label of the file.
        (r#"{"job":"import"}"#, r#"{-job} {"job":"import"}"#),
    ];
    let names = |names: &[&str]| Action::Delete(names.iter().map(|name| (*name).to_owned()).collect());
    assert_lines(None, names(&["password", "token"]), &table[..4]);
    assert_lines(None, names(&["job"]), &table[4..]);
}

#[test]
fn an_expression_sees_the_line_that_a_field_has_replaced() {
    let parse = Settings { keeps_all: true, line: Some("msg".to_owned()), ..Settings::default() };
    let rule = Action::Redact(owned(&[("line", r#""password":"[^"]*""#)]), stars());
    assert_lines(Some(parse), rule, &[(r#"{"msg":"login","password":"hunter2"}"#, "password=*** login")]);
}

#[test]
fn escapes_and_colours_do_not_hide_a_match_and_groups_keep_a_part() {
    let table = [
        ("card=\x1b[0m4111111111111111", "card=\x1b[0m***1111"),
        (r#"{"msg":"with:\n4111111111111111"}"#, r#"{"msg":"with:\n***1111"}"#),
        (r#"{"card":4111111111111111}"#, r#"{"card":"***1111"}"#),
        ("q=card%3A4111111111111111", "q=card%3A***1111"),
    ];
    let with = Replacement::Text("***$1".to_owned());
    assert_lines(None, Action::Redact(owned(&[("line", r"\b\d{12}(\d{4})\b")]), with), &table);
}

#[test]
fn detectors_find_their_secrets_and_verify_check_digits() {
    let table = [
        ("paid 4111 1111 1111 1111 123 times", "paid *** 123 times"),
        ("order 4111111111111112, 0.4111111111111111", "order 4111111111111112, 0.4111111111111111"),
        ("to <ann.b+x@mail.example.org>.", "to <***>."),
        ("DE89 3704 0044 0532 0130 00 EUR, DE88370400440532013000", "*** EUR, DE88370400440532013000"),
        (r#"{"m":"to:\nbob@example.com \u003cann@example.com"}"#, r#"{"m":"to:\n*** \u003c***"}"#),
        ("pg://app:pa/ss@db/shop http://h:80/a@b", "pg://app:***@db/shop http://h:80/a@b"),
        ("t=eyJhbGciOiJub25lIn0.eyJhIjoxfQ.c2ln ok", "t=*** ok"),
        ("Authorization: Bearer abc123-def456", "Authorization: Bearer ***"),
        ("redis://:p4ss@cache:6379/0", "redis://:***@cache:6379/0"),
    ];
    let all = Secret::Detected(process::DETECTORS.iter().map(|detector| detector.name.to_owned()).collect());
    assert_lines(None, Action::Redact(vec![("*".to_owned(), all)], stars()), &table);
}
