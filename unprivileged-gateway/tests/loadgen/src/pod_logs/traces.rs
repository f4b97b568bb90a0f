//! Numbered log records of Java and Python programs, most of which have a stack trace.
//!
//! A record's text follows from its sender and number, so a test can compare what arrives byte by byte. Its ID is
//! repeated in the later lines, so that lines of different records cannot be mixed up unnoticed. Each trace has a
//! secret that spans two lines.

use crate::payload::{self, ID_LEN, find_id};
use fastrand::Rng;

/// Matches a secret only if both of its lines are seen together.
pub const SECRET_PATTERN: &str = r"key-head-\w+\n\s+key-tail-\w+";
/// The beginnings of the two lines of every secret.
pub const SECRET_MARKS: [&str; 2] = ["key-head-", "key-tail-"];
/// The gateway's default replacement.
const REDACTED: &str = "***";

/// Returns a record as its program writes it, without the last newline.
pub fn written(sender: u32, seq: u64) -> String {
    let [head, tail] = SECRET_MARKS;
    record(sender, seq, &format!("{head}{seq:016x}\n    {tail}{sender:016x}"))
}

/// Returns whether a text is exactly one record, in which the secret has been replaced.
pub fn is_whole_and_redacted(text: &str) -> bool {
    find_id(text.as_bytes()).is_some_and(|(sender, seq)| text == record(sender, seq, REDACTED))
}

fn record(sender: u32, seq: u64, secret: &str) -> String {
    let mut id = [b':'; ID_LEN];
    id[..2].copy_from_slice(b"bh");
    payload::put_id(&mut id, sender, seq);
    let id = String::from_utf8_lossy(&id);
    let mut rng = Rng::with_seed(u64::from(sender) << 32 | seq);
    let depth = [1, 2, 5, 30][rng.usize(..4)];
    let frames = |frame: fn(usize) -> String| (1..=depth).map(frame).collect::<String>();
    // The lines have no time of their own, which a test backend would reject once it is old. Both streams of a
    // container have the same language.
    match (sender & 2 == 0, rng.u8(..4)) {
        (true, 0) => format!("[main] INFO shop.Orders - {id} was placed"),
        (true, _) => {
            let frames = frames(|n| format!("\n\tat shop.Orders.step{n}(Orders.java:{n})"));
            format!(
                "[main] ERROR shop.Orders - {id} failed\njava.lang.IllegalStateException: {id} has {secret}{frames}\n\
                 Caused by: java.io.IOException: {id} has no price{frames}\n\t... {depth} more"
            )
        }
        (false, 0) => format!("INFO:shop:{id} was placed"),
        (false, _) => {
            let frames = frames(|n| format!("\n  File \"/app/shop.py\", line {n}, in step{n}\n    step{}()", n + 1));
            format!(
                "ERROR:shop:{id} failed with {secret}\nTraceback (most recent call last):{frames}\nKeyError: '{id}'\n\n\
                 During handling of the above exception, another exception occurred:\n\n\
                 Traceback (most recent call last):{frames}\nRuntimeError: {id} has no price"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_with_its_secret_or_without_one_of_its_lines_is_not_accepted() {
        for (sender, seq) in (0..4).flat_map(|sender| (0..20).map(move |seq| (sender, seq))) {
            let redacted = record(sender, seq, REDACTED);
            assert!(is_whole_and_redacted(&redacted));
            let lines: Vec<&str> = redacted.lines().collect();
            assert_eq!(is_whole_and_redacted(&written(sender, seq)), lines.len() == 1);
            for lost in 0..lines.len() {
                assert!(!is_whole_and_redacted(&[&lines[..lost], &lines[lost + 1..]].concat().join("\n")));
            }
        }
    }
}
