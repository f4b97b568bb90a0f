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
        ("\x1b[36mpassword=\x1b[0mhunter2 ok", "\x1b[36mpassword=\x1b[0m***"),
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

#[test]
fn a_named_field_is_found_in_the_forms_that_programs_print() {
    let table = [
        ("{ user: 'a', password: 'Zq 7', n: 1 }", "{ user: 'a', password: '***', n: 1 }"),
        ("{ password: `it's \"x\"` }", "{ password: `***` }"),
        ("URLSearchParams { 'password' => 'Zq7', 'n' => '1' }", "URLSearchParams { 'password' => '***', 'n' => '1' }"),
        ("  password: two words", "  password: ***"),
        ("login with password: Zq7 has failed", "login with password: ***"),
        ("{User:a Password:two words Age:3}", "{User:a Password:*** Age:3}"),
        ("&{User:a Password:Z}q7} saved", "&{User:a Password:***} saved"),
        (r#"main.Login{User:"a", Password:"Zq7"}"#, r#"main.Login{User:"a", Password:"***"}"#),
        ("map[password:[Zq7] user:[a]]", "map[password:*** user:[a]]"),
        (r#"url.Values{"password":[]string{"Zq7"}, "n":1}"#, r#"url.Values{"password":"***", "n":1}"#),
        (r#"{"Password":"Zq7"}"#, r#"{"Password":"***"}"#),
        ("Server=db;PASSWORD=two words;User Id=a", "Server=db;PASSWORD=***;User Id=a"),
        ("Server=db;Password=a;b!c", "Server=db;Password=***"),
        (r#"password = "Zq 7" ok"#, r#"password = "***" ok"#),
        ("user[password]=Zq7&user[name]=a", "user[password]=***&user[name]=a"),
        ("user%5Bpassword%5D=Zq7&n=1", "user%5Bpassword%5D=***&n=1"),
        ("Array ( [password] => two words [user] => a )", "Array ( [password] => *** [user] => a )"),
        ("    [password:Login:private] => Zq7", "    [password:Login:private] => ***"),
        (r#"["password"]=> string(3) "Zq7" }"#, r#"["password"]=> string(3) "***" }"#),
        (r#"["password":"User":private]=> string(3) "Zq7""#, r#"["password":"User":private]=> string(3) "***""#),
        (r#"["password":protected]=> string(3) "Zq7""#, r#"["password":protected]=> string(3) "***""#),
        (r#"a:1:{s:8:"password";s:3:"Zq7";}"#, r#"a:1:{s:8:"password";s:3:"***";}"#),
        (r#"{:password=>"Zq7", :n=>1}"#, r#"{:password=>"***", :n=>1}"#),
        ("ImmutableMultiDict([('password', 'Zq7')])", "ImmutableMultiDict([('password', '***')])"),
        ("[ [ 'password', 'Zq7' ], [ 'n', '1' ] ]", "[ [ 'password', '***' ], [ 'n', '1' ] ]"),
        ("s:15:\"\0Login\0password\";s:3:\"Zq7\";", "s:15:\"\0Login\0password\";s:3:\"***\";"),
        ("Account[user=a, password=two words, n=1]", "Account[user=a, password=***, n=1]"),
        ("{db.password=Z&q7, n=1} {password=[two words]}", "{db.password=***, n=1} {password=***}"),
        (r#"{"msg":"failed, password=Zq7 for ann"}"#, r#"{"msg":"failed, password=***"}"#),
        ("<a:Password type=\"text\">Zq7</a:Password>", "<a:Password type=\"text\">***</a:Password>"),
        (r#"{"msg":"bad password: Zq7","n":1}"#, r#"{"msg":"bad password: ***","n":1}"#),
        (r#"{"msg":"{ password: 'Zq7' }"}"#, r#"{"msg":"{ password: '***' }"}"#),
    ];
    let unchanged = [
        "Failed password for root",
        "usage: login <user> <password> [-v]",
        "Password::check failed",
        r#"{"fields":["password","user","city"]}"#,
        r#"{"msg":"enter the password:","n":1}"#,
        "cat /etc/password: no such file",
    ];

    let table: Vec<_> = table.into_iter().chain(unchanged.map(|line| (line, line))).collect();
    assert_lines(None, Action::Redact(owned(&[("password", ".*")]), stars()), &table);
}

#[test]
fn of_two_possible_ends_of_a_value_the_later_one_counts() {
    let table = [
        ("> Cookie: theme=dark; sid=Zq7", "> Cookie: ***"),
        ("DEBUG authorization: Splunk Zq7", "DEBUG authorization: ***"),
        ("DEBUG Authorization=Basic Zq7 x=1", "DEBUG Authorization=*** x=1"),
        (r#"authorization=Digest realm="r", response="Zq7" x=1"#, "authorization=*** x=1"),
        ("a=1 cookie=theme=dark; sid=Zq7 x=1", "a=1 cookie=*** x=1"),
        ("token: Bearer Zq7: expired", "token: ***"),
        ("password: {bcrypt}Zq7", "password: ***"),
        (r#"{"m":"bad token: 'it's'","flag":"--token","n":1}"#, r#"{"m":"bad token: '***","flag":"--token","n":1}"#),
        (r#"{"log":"{\"m\":\"token=Zq7 in C:\\\\r\",\"n\":1}"}"#, r#"{"log":"{\"m\":\"token=***\",\"n\":1}"}"#),
        ("sent token=Basic Zq7= x=1", "sent token=*** x=1"),
        (r#"{"m":"GET /\r\nCookie: a=b; c=Zq7\r\nHost: h"}"#, r#"{"m":"GET /\r\nCookie: ***\r\nHost: h"}"#),
        (r#"* h2h3 [cookie: a={"b":[1]}; sid=Zq7]"#, "* h2h3 [cookie: ***]"),
        ("+ curl -H 'Cookie: a=b; sid=Zq7' http://h", "+ curl -H 'Cookie: ***' http://h"),
        ("( [Cookie] => a=b; sid=Zq7 [Host] => h )", "( [Cookie] => *** [Host] => h )"),
        ("GET /a?token[]=Zq7&user[password][first]=Zq7 200", "GET /a?token[]=***&user[password][first]=*** 200"),
        ("GET /a?token%5B0%5D=Zq7&x=1", "GET /a?token%5B0%5D=***&x=1"),
        (r#"{"user[password]":["Zq7"]}"#, r#"{"user[password]":["***"]}"#),
        (r#"[{"name":"DB_PASSWORD","value":"Zq7"}]"#, r#"[{"name":"DB_PASSWORD","value":"***"}]"#),
        ("map[name:DB_PASSWORD value:Zq7] {API_TOKEN Zq7}", "map[name:DB_PASSWORD value:***] {API_TOKEN ***}"),
        (r#""- name: API_TOKEN\n  value: Zq7\n- name: A""#, r#""- name: API_TOKEN\n  value: ***\n- name: A""#),
        ("exec app --password two Zq7 --port 1", "exec app --password *** --port 1"),
        ("['app', '-token', 'Zq7', '-v']", "['app', '-token', '***', '-v']"),
        ("[(b'cookie', b'sid=Zq7')]", "[(b'cookie', b'***')]"),
        (r"+ DB_PASSWORD='it'\''sZq7'", "+ DB_PASSWORD='***"),
        (r"form-data; name=\x22token\x22\r\n\r\nZq7\r\n--b", r"form-data; name=\x22token\x22\r\n\r\n***\r\n--b"),
        (
            "token-service[7]: started with --no-password --port 1",
            "token-service[7]: started with --no-password --port 1",
        ),
    ];
    let names = ["authorization", "cookie", "*password*", "*token*"].map(|name| (name, ".*"));
    assert_lines(None, Action::Redact(owned(&names), stars()), &table);

    assert_lines(
        None,
        Action::Redact(owned(&[("user", r"\S+")]), stars()),
        &[("user=ann has left", "user=*** has left")],
    );
}

#[test]
fn the_part_that_one_rule_keeps_does_not_show_the_secret_of_another() {
    let rules = [vec![("to".to_owned(), Secret::Detected(vec!["email".to_owned()]))], owned(&[("pin", ".*")])].concat();
    assert_lines(None, Action::Redact(rules, stars()), &[("to: ann@example.com (pin=1234)", "to: ***")]);

    let rule = Action::Redact(owned(&[("card", ".*(.{4})"), ("pin", ".*")]), Replacement::Text("***$1".to_owned()));
    assert_lines(None, rule, &[("card=41111111 with pin: 98765", "card=***1111 with pin: ***")]);
}

#[test]
fn a_name_can_be_a_pattern() {
    let redacted = [
        (r#"{"accessToken":"a","x":{"token_2":"b"},"n":1}"#, r#"{"accessToken":"***","x":{"token_2":"***"},"n":1}"#),
        ("X-Auth-Token: a", "X-Auth-Token: ***"),
        ("the token is old, --api-token=a n=1", "the token is old, --api-token=*** n=1"),
    ];
    assert_lines(None, Action::Redact(owned(&[("*token*", ".*")]), stars()), &redacted);

    let deleted = [(r#"{"db_secret":"a","secrets":1,"n":"secret: x"}"#, r#"{"secrets":1,"n":"secret: x"}"#)];
    assert_lines(None, Action::Delete(vec!["*secret".to_owned()]), &deleted);
}

#[test]
fn a_key_is_found_in_another_spelling_and_behind_a_printed_value() {
    let table = [(r#"{"api-key":"a","api":{"key":"b"},"key":1}"#, r#"{"api-key":"***","api":{"key":"***"},"key":1}"#)];
    assert_lines(None, Action::Redact(owned(&[("api_key", ".*")]), stars()), &table);

    let table = [(r#"saved pin: {"pin":"1234"}"#, r#"saved pin: {"pin":"***"}"#)];
    assert_lines(None, Action::Redact(owned(&[("pin", r"\d{4}")]), stars()), &table);

    let card = vec![("number".to_owned(), Secret::Detected(vec!["card".to_owned()]))];
    assert_lines(None, Action::Redact(card, stars()), &[("number=4222222222222", "number=***")]);
}

#[test]
fn detectors_leave_ordinary_text_alone() {
    let found = [
        ("card=4111+1111+1111+1111&n=1", "card=***&n=1"),
        ("378282246310005 5555555555554444 6011111111111117", "*** *** ***"),
        ("card number: 4222222222222, paid 4111111111111111", "card number: ***, paid ***"),
        ("用户登录失败，密码错误，邮箱：user@example.com", "用户登录失败，密码错误，邮箱：***"),
        ("请联系user@example.com获取帮助", "请联系***获取帮助"),
        ("«jörg@münchen.de» 7@163.com /avatars/ann@example.com.png", "«***» *** /avatars/***.png"),
        ("PAID: 4111111111111111 with Bearer my-secret-token", "PAID: *** with Bearer ***"),
        ("authorization: bearer supersecret", "authorization: bearer ***"),
        ("app:Zq7@tcp(db:3306)/shop", "app:***@tcp(db:3306)/shop"),
        ("error: app:two words@tcp(db)/shop", "error: app:***@tcp(db)/shop"),
        ("jdbc:oracle:thin:app/Zq7@db:1521/shop", "jdbc:oracle:thin:app/***@db:1521/shop"),
        ("to=<ann@example.com>, from=<bob@example.com>", "to=<***>, from=<***>"),
    ];
    let ordinary = [
        "postgresql@16-main.service user@1000.service getty@tty1.service web@a.prod.timer",
        "GET /img/logo@2x.png /npm/vue@3.4.0.min.js",
        "cipher: aes128-gcm@openssh.com from git@example.org:shop/web.git",
        "backup-20261226040008.tar 20261226040008",
        "dd.trace_id=5595507353520928461 blk_-4111111111111111 4222222222222",
        r#"{"spanId":"4111111111111111"}"#,
        "Bearer authentication failed",
        "message-id=<20261226.61BCB8@mail.example.org> rsync ann@db.example.org:~/backup",
        "GET /?a=%23access%3d@ognl.OgnlContext@DEFAULT",
    ];

    let table: Vec<_> = found.into_iter().chain(ordinary.map(|line| (line, line))).collect();
    let all = Secret::Detected(process::DETECTORS.iter().map(|detector| detector.name.to_owned()).collect());
    assert_lines(None, Action::Redact(vec![("*".to_owned(), all)], stars()), &table);
}

#[test]
#[ignore = "slow"]
fn no_arrangement_of_signs_around_a_name_makes_a_rule_fail() {
    let parts = "password Password token \" ' \\ ` : = => > < / [ ] { } ( ) , ; @ . é 用 string( ;s: \
        4111111111111111 a %5B -- value | cookie";
    let parts: Vec<&str> = parts.split(' ').chain([" ", " ", "\x1b[0m", "\\n"]).collect();
    let all = Secret::Detected(process::DETECTORS.iter().map(|detector| detector.name.to_owned()).collect());
    let rules = [owned(&[("password", ".*"), ("*tok*", ".*")]), vec![("*".to_owned(), all)]].concat();
    let setup = Setup::of(None, vec![Stage::new("secrets", StageSignal::Logs, Action::Redact(rules, stars()))]);

    let rng = &mut fixtures::Prng(68);
    let line = |_| (0..1 + rng.below(9)).map(|_| rng.pick(&parts)).chain(["\n"]).collect::<String>();
    let lines: Vec<String> = (0..40_000).map(line).filter(|line| !line.trim().is_empty()).collect();
    for some in lines.chunks(500) {
        assert_eq!(setup.shown(&some.concat()).len(), some.len());
    }
}
