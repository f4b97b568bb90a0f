//! `gateway top`: rates of the running gateway.
//!
//! They come from two samples ([`StatusDelta`]) and the gateway's own clock, so a late response does not distort them.

mod screen;

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use crate::commands::text::{Alignment, age, each, number, size, table, words};
use config::Config;
use screen::{Screen, WaitResult};
use serde_json::Value;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc;
use std::time::Duration;

/// How long one answer may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum width of the last column when the terminal's width is unknown. Unit: characters.
const WORDS_CHARS: usize = 120;

/// Widest sentence about a destination. Unit: characters.
const SUMMARY_CHARS: usize = 480;
/// Maximum length of a refusal's text, which is wrapped below the table.
const REFUSAL_CHARS: usize = 640;

/// How often, and how many times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefreshOptions {
    pub interval: Duration,
    /// None: until the user ends it.
    pub count: Option<u64>,
}

type Answer = Result<Value, ClientError>;

/// Shows tables until there were enough, or the user ends it. Ends with 69 if no gateway answers.
pub fn verb(config: &Config, pace: RefreshOptions, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let client = match Client::new(config) {
        Ok(client) => client,
        Err(trouble) => return refuse(&trouble, err),
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            writeln!(err, "error: no event loop could be started: {e}")?;
            return Ok(Exit::Failed);
        }
    };
    // A request may block; key presses must not wait for it.
    let (send_request, requested) = mpsc::channel::<()>();
    let (notify, mut answers) = tokio::sync::mpsc::channel::<Answer>(1);
    std::thread::spawn(move || {
        while requested.recv().is_ok() && notify.blocking_send(client.api("status", TIMEOUT)).is_ok() {}
    });
    let is_screen = io::stdout().is_terminal();
    let mut screen = runtime.block_on(async { Screen::open(is_screen) })?;
    let (mut before, mut now): (Option<Value>, Option<Value>) = (None, None);
    let (mut shown, mut document) = (0, String::new());
    loop {
        let _ = send_request.send(());
        let mut trouble = None;
        match runtime.block_on(screen.wait_for(answers.recv())) {
            WaitResult::Done(Some(Ok(answer))) => before = now.replace(answer),
            // On a screen, wait for a gateway that restarts; for a script, fail.
            WaitResult::Done(Some(Err(e))) if is_screen && now.is_some() => trouble = Some(e),
            WaitResult::Done(Some(Err(e))) => {
                drop(screen);
                return refuse(&e, err);
            }
            WaitResult::Done(None) | WaitResult::Ended => break,
        }
        if let Some(now) = now.as_ref().filter(|_| is_screen || before.is_some()) {
            let (width, height) = screen.size().unwrap_or((usize::MAX, usize::MAX));
            document = StatusDelta { before: before.as_ref().filter(|_| trouble.is_none()), now }.document(width)?;
            if let Some(trouble) = trouble {
                document = format!("{}\n{document}", words(&Value::from(format!("no answer: {trouble}")), width));
            }
            screen.draw(&document, height, out)?;
            // The first table has no rates yet, so it does not count.
            shown += u64::from(before.is_some());
        }
        if pace.count.is_some_and(|count| shown >= count) {
            break;
        }
        // A rate needs time to pass; `--interval` sets how much.
        let pause = async { tokio::time::sleep(pace.interval).await };
        if matches!(runtime.block_on(screen.wait_for(pause)), WaitResult::Ended) {
            break;
        }
    }
    drop(screen);
    if is_screen {
        // What was seen last stays on the terminal.
        out.write_all(document.as_bytes())?;
    }
    Ok(Exit::Success)
}

fn refuse(trouble: &ClientError, err: &mut dyn Write) -> io::Result<Exit> {
    writeln!(err, "error: no running gateway could be reached: {trouble}")?;
    Ok(if matches!(trouble, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable })
}

/// Two answers of `/api/v1/status`, one after the other.
struct StatusDelta<'a> {
    before: Option<&'a Value>,
    now: &'a Value,
}

impl StatusDelta<'_> {
    /// How fast a number grows, a second. None: there is nothing to compare with, such as after a restart.
    fn rate(&self, of: impl Fn(&Value) -> u64) -> Option<f64> {
        let before = self.before.filter(|before| before["node"]["started_ms"] == self.now["node"]["started_ms"])?;
        let ms = number(&self.now["now_ms"]).checked_sub(number(&before["now_ms"])).filter(|ms| *ms > 0)?;
        Some(of(self.now).checked_sub(of(before))? as f64 * 1000.0 / ms as f64)
    }

    fn document(&self, width: usize) -> io::Result<String> {
        let mut out = Vec::new();
        let now = self.now;
        let up = number(&now["now_ms"]).saturating_sub(number(&now["node"]["started_ms"])) / 1000;
        let storage = &now["storage"];
        writeln!(
            out,
            "{}, version {}, up {}; {} of {} on the disk; {}\n",
            words(&now["node"]["name"], 64),
            words(&now["node"]["version"], 32),
            age(up as f64),
            size(&storage["bytes"]),
            size(&storage["max_bytes"]),
            match each(&now["ready"]["why"]).next() {
                Some(why) => format!("not ready: {}", words(why, WORDS_CHARS)),
                None => "ready".to_owned(),
            },
        )?;
        self.signals(&mut out)?;
        writeln!(out)?;
        self.destinations(&mut out)?;
        self.troubles(width, &mut out)?;
        let text = String::from_utf8_lossy(&out);
        let cut = |line: &str| line.chars().take(width).chain(['\n']).collect::<String>();
        Ok(text.lines().map(cut).collect())
    }

    fn signals(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let signals = self.now["signals"].as_object().into_iter().flatten();
        let rows: Vec<Vec<String>> = model::signal::Signal::ALL
            .into_iter()
            .filter_map(|signal| signals.clone().find(|(name, _)| *name == signal.name()))
            .filter(|(_, signal)| signal["served"] == true)
            .map(|(name, signal)| {
                let sum = |v: &Value| v.as_object().into_iter().flat_map(|by| by.values()).map(number).sum::<u64>();
                let rate = |of: &dyn Fn(&Value) -> u64| per_second(self.rate(|status| of(&status["signals"][name])));
                vec![
                    name.clone(),
                    rate(&|signal| number(&signal["accepted"])),
                    rate(&|signal| sum(&signal["refused"])),
                    rate(&|signal| sum(&signal["dropped"])),
                    size(&signal["bytes"]),
                    format!("{:.0} %", signal["fill"].as_f64().unwrap_or_default() * 100.0),
                ]
            })
            .collect();
        let right = Alignment::Right;
        let heads = [
            ("SIGNAL", Alignment::Left),
            ("IN/S", right),
            ("REFUSED/S", right),
            ("DROPPED/S", right),
            ("SIZE", right),
            ("FULL", right),
        ];
        table(&heads, &rows, out)
    }

    fn destinations(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let is_same = |a: &Value, b: &Value| a["kind"] == b["kind"] && a["name"] == b["name"];
        let rows: Vec<Vec<String>> = each(&self.now["destinations"])
            .map(|to| {
                let sent = |status: &Value| {
                    each(&status["destinations"]).find(|one| is_same(one, to)).map_or(0, |one| number(&one["sent"]))
                };
                let waiting = &to["waiting"];
                let error = &to["last_error"];
                let ago = number(&self.now["now_ms"]).saturating_sub(number(&error["at_ms"])) / 1000;
                vec![
                    format!("{}/{}", words(&to["kind"], 32), words(&to["name"], 64)),
                    if to["state"] == "retrying" && to["refusal"].is_object() {
                        "refused".to_owned()
                    } else {
                        words(&to["state"], 16)
                    },
                    per_second(self.rate(sent)),
                    number(&waiting["records"]).to_string(),
                    size(&waiting["bytes"]),
                    age(waiting["oldest_age_s"].as_f64().unwrap_or_default()),
                    match (&to["summary"], error.is_null()) {
                        (Value::String(_), _) => words(&to["summary"], SUMMARY_CHARS),
                        // A gateway of an earlier version.
                        (_, true) => String::new(),
                        (_, false) => format!("{} ago: {}", age(ago as f64), words(&error["text"], WORDS_CHARS)),
                    },
                ]
            })
            .collect();
        let (left, right) = (Alignment::Left, Alignment::Right);
        let heads = [
            ("DESTINATION", left),
            ("STATE", left),
            ("SENT/S", right),
            ("WAITING", right),
            ("SIZE", right),
            ("OLDEST", right),
            ("DOING", left),
        ];
        table(&heads, &rows, out)
    }

    /// What destinations refuse, rejected or fail on, and what can be done about it. The lines are wrapped at `width`,
    /// because the cause is at their end.
    fn troubles(&self, width: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let mut lines = Vec::new();
        for to in each(&self.now["destinations"]) {
            let name = format!("{}/{}", words(&to["kind"], 32), words(&to["name"], 64));
            let of = |from: &Value| match words(from, WORDS_CHARS) {
                from if from.is_empty() => from,
                from => format!(" of {from}"),
            };
            if to["refusal"].is_object() {
                lines.push(format!("{name} refuses: {}", words(&to["refusal"]["text"], REFUSAL_CHARS)));
                lines.push("Its records wait. Check its URL, credentials and TLS settings.".to_owned());
            }
            if to["quarantine_full"] == true {
                lines.push(format!(
                    "{name} has stopped because the quarantine is full; fix the cause of the rejections, then run: \
                     gateway wal quarantine replay"
                ));
            }
            if to["suspects"]["others_accepted"] == true {
                lines.push(format!(
                    "{name} fails on records{}; to put them into quarantine: gateway wal set-aside {name}",
                    of(&to["suspects"]["from"])
                ));
            }
            for one in each(&to["rejections"]) {
                let ago = number(&self.now["now_ms"]).saturating_sub(number(&one["at_ms"])) / 1000;
                lines.push(format!(
                    "{name} rejected {} records ({}), the last{} {} ago: {}",
                    number(&one["records"]),
                    words(&one["reason"], 32),
                    of(&one["from"]),
                    age(ago as f64),
                    words(&one["text"], WORDS_CHARS)
                ));
            }
        }
        if !lines.is_empty() {
            writeln!(out)?;
        }
        for line in lines {
            for part in line.chars().collect::<Vec<char>>().chunks(width.max(1)) {
                writeln!(out, "{}", String::from_iter(part))?;
            }
        }
        Ok(())
    }
}

/// Of constant width, so that the columns do not shift.
fn per_second(rate: Option<f64>) -> String {
    match rate {
        None => format!("{:>9}", "-"),
        Some(rate) if rate > 0.0 && rate < 9.95 => format!("{rate:>9.1}"),
        Some(rate) => format!("{rate:>9.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn status(now_ms: u64, started_ms: u64, accepted: u64, sent: u64) -> Value {
        json!({
            "now_ms": now_ms,
            "node": { "name": "n1", "version": "0.1.0", "started_ms": started_ms },
            "ready": { "ok": true, "why": [] },
            "storage": { "bytes": 1 << 20, "max_bytes": 8_u64 << 30 },
            "signals": {
                "logs": { "served": true, "accepted": accepted, "refused": { "full": accepted / 100 },
                    "dropped": { "noise": 1, "other": accepted / 10 }, "bytes": 2048, "fill": 0.126 },
                "traces": { "served": false },
            },
            "destinations": [{
                "kind": "loki", "name": "logs", "state": "retrying", "sent": sent,
                "waiting": { "records": 7, "bytes": 1536, "oldest_age_s": 61.5 },
                "last_error": { "at_ms": now_ms - 5000, "text": "503\u{1b}[2J from 127.0.0.1:3100" },
            }],
        })
    }

    #[test]
    fn a_rate_is_the_difference_between_two_samples() {
        let (before, now) = (status(100_000, 10_000, 1000, 10), status(102_000, 10_000, 3000, 11));
        let document =
            StatusDelta { before: Some(&before), now: &now }.document(usize::MAX).expect("memory takes every line");
        let wanted = "\
n1, version 0.1.0, up 1 min 32 s; 1.0 MiB of 8.0 GiB on the disk; ready

SIGNAL       IN/S  REFUSED/S  DROPPED/S     SIZE  FULL
logs         1000         10        100  2.0 KiB  13 %

DESTINATION  STATE        SENT/S  WAITING     SIZE     OLDEST  DOING
loki/logs    retrying        0.5        7  1.5 KiB  1 min 1 s  5 s ago: 503 [2J from 127.0.0.1:3100
";
        assert_eq!(document, wanted);
        let narrow = StatusDelta { before: Some(&before), now: &now }.document(20).expect("memory takes every line");
        assert!(narrow.lines().all(|line| line.chars().count() <= 20), "{narrow}");
    }

    #[test]
    fn rejected_and_failing_records_are_listed_with_the_remedy() {
        let mut now = status(102_000, 10_000, 3000, 11);
        let to = &mut now["destinations"][0];
        to["summary"] = "waits for 1 record of shop/cart: HTTP 500, others get through".into();
        to["suspects"] = json!({ "records": 1, "from": "shop/cart", "others_accepted": true });
        to["rejections"] =
            json!([{ "reason": "refused", "records": 41, "from": "{a=\"b\"}", "text": "too old", "at_ms": 97_000 }]);
        let document = StatusDelta { before: None, now: &now }.document(usize::MAX).expect("memory takes every line");
        for line in [
            "1 min 1 s  waits for 1 record of shop/cart: HTTP 500, others get through\n",
            "loki/logs fails on records of shop/cart; to put them into quarantine: gateway wal set-aside loki/logs\n",
            "loki/logs rejected 41 records (refused), the last of {a=\"b\"} 5 s ago: too old\n",
        ] {
            assert!(document.contains(line), "{document}");
        }
    }

    #[test]
    fn a_refusal_and_a_full_quarantine_are_shown_in_full_on_a_narrow_terminal() {
        let text = "HTTP 400 from http://loki.example:3100/loki/api/v1/push: plain HTTP request was sent to HTTPS port";
        let mut now = status(102_000, 10_000, 3000, 11);
        let shown = |now: &Value| StatusDelta { before: None, now }.document(80).expect("memory takes every line");
        now["destinations"][0]["refusal"] = json!({ "text": text });
        let document = shown(&now);
        assert!(document.contains("loki/logs    refused"), "{document}");
        assert!(document.replace('\n', "").contains(text), "{document}");
        now["destinations"][0]["quarantine_full"] = true.into();
        assert!(shown(&now).replace('\n', "").contains("gateway wal quarantine replay"));
    }

    #[test]
    fn after_a_restart_there_is_no_rate_until_the_next_sample() {
        let (before, now) = (status(100_000, 10_000, 1000, 10), status(102_000, 101_000, 3000, 11));
        assert_eq!(StatusDelta { before: Some(&before), now: &now }.rate(|status| number(&status["now_ms"])), None);
        assert_eq!(StatusDelta { before: None, now: &now }.rate(|status| number(&status["now_ms"])), None);
        assert_eq!(StatusDelta { before: Some(&now), now: &now }.rate(|_| 1), None, "no time has passed");
    }
}
