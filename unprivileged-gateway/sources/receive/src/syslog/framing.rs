//! Splits the bytes of a connection into messages (RFC 6587).
//!
//! A message either follows its length and a space, or ends with a line feed or a NUL. The framing is detected for each
//! message. A message that exceeds the maximum size is truncated, and its remainder is skipped.
//!
//! Some senders leave the line feeds of a stack trace in a message. So after a message with a priority, the lines
//! without a header belong to it, as far as they fit into the maximum size.
//!
//! A *priority* is the `<N>` that begins a header. Every callback `take` gets a message and whether it was truncated.
//!
//! For example, `4 <1>a<2>b\n c\n` has the *counted* message `<1>a` and the *delimited* message `<2>b\n c`. The second
//! one is *whole*, but it is held back, because a further line may still extend it.

/// A longer number is not a length.
const LENGTH_DIGITS_MAX: usize = 9;

/// What the next bytes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The start of a message, whose framing is not known yet.
    Frame,
    /// A message of this length, whose prefix has been read.
    Counted(usize),
    /// This many bytes remain of a message that was truncated.
    SkippedBytes(usize),
    SkippedLine,
}

/// Whether some bytes begin with the length of a message.
enum Prefix {
    /// `prefix_len` covers the digits and the space after them.
    Length {
        message_len: usize,
        prefix_len: usize,
    },
    Absent,
    /// More bytes are needed to decide.
    Incomplete,
}

pub(super) struct Framer {
    max_message: usize,
    next: Next,
    /// Whether the previous message had a length.
    is_counted: bool,
    /// The start of a message whose end has not arrived.
    unfinished: Vec<u8>,
    /// If `unfinished` begins with a whole message, this is the index of the line feed that ends it so far.
    whole_end: Option<usize>,
}

impl Framer {
    pub(super) fn new(max_message: usize) -> Framer {
        Framer { max_message, next: Next::Frame, is_counted: false, unfinished: Vec::new(), whole_end: None }
    }

    pub(super) fn unfinished_bytes(&self) -> usize {
        self.unfinished.len()
    }

    /// Whether a message only waits for a further line.
    pub(super) fn holds_whole_message(&self) -> bool {
        self.whole_end.is_some()
    }

    /// Passes on the message that waits for a further line.
    pub(super) fn release(&mut self, mut take: impl FnMut(&[u8], bool)) {
        if let Some(end) = self.whole_end.take() {
            take(&self.unfinished[..end], false);
            self.unfinished.drain(..=end);
        }
    }

    /// Passes each message that `bytes` completes to `take`, together with whether it was truncated.
    pub(super) fn push(&mut self, bytes: &[u8], mut take: impl FnMut(&[u8], bool)) {
        let mut joined = std::mem::take(&mut self.unfinished);
        let unread = self.complete_unfinished(&mut joined, bytes, &mut take);
        if joined.is_empty() {
            let rest = self.split(unread, &mut take);
            self.unfinished = rest.to_vec();
        } else {
            // The copy has no spare capacity.
            self.unfinished = joined.clone();
        }
    }

    /// Extends the unfinished message in `joined` from `bytes` until it can be passed on. Then `joined` is emptied, and
    /// the rest of `bytes` is returned. If `bytes` runs out first, everything that is left stays in `joined`.
    fn complete_unfinished<'a>(
        &mut self,
        joined: &mut Vec<u8>,
        bytes: &'a [u8],
        take: &mut impl FnMut(&[u8], bool),
    ) -> &'a [u8] {
        let mut copied = 0;
        while !joined.is_empty() && copied < bytes.len() {
            // Each round at most doubles `joined`, so that little of the later messages is copied.
            let added = joined.len().min(bytes.len() - copied);
            joined.extend_from_slice(&bytes[copied..copied + added]);
            copied += added;

            let left = self.split(joined, take).len();
            if left <= copied {
                // All that is left was copied from `bytes`, where it can be split in place.
                joined.clear();
                return &bytes[copied - left..];
            }
            joined.drain(..joined.len() - left);
        }
        &bytes[copied..]
    }

    /// Passes on the complete messages, and returns the bytes after them.
    fn split<'a>(&mut self, mut rest: &'a [u8], take: &mut impl FnMut(&[u8], bool)) -> &'a [u8] {
        while let Some(used) = self.step(rest, take) {
            rest = &rest[used..];
        }
        rest
    }

    /// Passes on the start of a message whose end has not arrived. If the end still comes, it is a message of its own.
    pub(super) fn flush(&mut self, mut take: impl FnMut(&[u8], bool)) {
        // The end of the bytes is also the end of the last line.
        // A NUL ends that line, and unlike a line feed it lets no further line follow.
        if self.holds_whole_message() {
            self.push(b"\0", &mut take);
        }
        let start = std::mem::take(&mut self.unfinished);
        if let Next::Counted(length) = &mut self.next {
            *length -= start.len();
        }
        take(&start, matches!(self.next, Next::Counted(_)));
    }

    /// Returns the number of bytes that were consumed, or `None` if more are needed.
    #[inline]
    fn step(&mut self, bytes: &[u8], take: &mut impl FnMut(&[u8], bool)) -> Option<usize> {
        let first = *bytes.first()?;
        let max = self.max_message;
        match self.next {
            // Some senders add a line feed to a counted message.
            Next::Frame if matches!(first, b'\n' | b'\r' | 0) => Some(1),
            Next::Frame => match prefix(bytes, self.is_counted) {
                Prefix::Incomplete => None,
                Prefix::Length { message_len, prefix_len } => {
                    self.next = Next::Counted(message_len);
                    self.is_counted = true;
                    Some(prefix_len)
                }
                Prefix::Absent => {
                    self.is_counted = false;
                    self.take_delimited(bytes, take)
                }
            },
            Next::Counted(length) => {
                let message = bytes.get(..length.min(max))?;
                take(message, length > max);
                self.next = if length > max { Next::SkippedBytes(length - max) } else { Next::Frame };
                Some(message.len())
            }
            Next::SkippedBytes(count) => {
                let skipped = count.min(bytes.len());
                self.next = if skipped < count { Next::SkippedBytes(count - skipped) } else { Next::Frame };
                Some(skipped)
            }
            Next::SkippedLine => {
                let Some(end) = memchr::memchr2(b'\n', 0, bytes) else { return Some(bytes.len()) };
                self.next = Next::Frame;
                Some(end)
            }
        }
    }

    /// Does the [`Self::step`] for a message that ends with a line feed or a NUL.
    #[inline]
    fn take_delimited(&mut self, bytes: &[u8], take: &mut impl FnMut(&[u8], bool)) -> Option<usize> {
        let max = self.max_message;
        // One byte more is examined, to distinguish "exactly full" from "too long".
        if let Some(end) = memchr::memchr2(b'\n', 0, &bytes[..bytes.len().min(max + 1)]) {
            let has_priority = bytes[0] == b'<';
            let end = if has_priority { self.end_of_further_lines(bytes, end)? } else { end };
            take(&bytes[..end], false);
            return Some(end + 1);
        }
        if bytes.len() <= max {
            return None;
        }
        take(&bytes[..max], true);
        self.next = Next::SkippedLine;
        Some(max)
    }

    /// Returns the end of a message whose first line ends at `end`, or `None` if more bytes are needed to know it.
    #[inline]
    fn end_of_further_lines(&mut self, bytes: &[u8], mut end: usize) -> Option<usize> {
        // Resume after the lines that an earlier call has examined.
        if let Some(examined) = self.whole_end.take() {
            end = end.max(examined);
        }
        while bytes[end] == b'\n' {
            match judge_next_line(&bytes[end + 1..], self.max_message - end) {
                NextLine::Continues { len } => end += 1 + len,
                NextLine::Separate => break,
                NextLine::Undecided => {
                    self.whole_end = Some(end);
                    return None;
                }
            }
        }
        Some(end)
    }
}

/// How a line relates to the whole message before it.
enum NextLine {
    /// It belongs to the message. `len` excludes its delimiter.
    Continues { len: usize },
    /// It begins another message, or does not fit.
    Separate,
    /// It is incomplete, and may still turn out to belong to the message.
    Undecided,
}

/// Judges the line at the start of `bytes`. `room` is the number of bytes by which the message may still grow.
#[inline]
fn judge_next_line(bytes: &[u8], room: usize) -> NextLine {
    // A priority begins the next message.
    if let [b'<', b'0'..=b'9', ..] = bytes {
        return NextLine::Separate;
    }
    match memchr::memchr2(b'\n', 0, &bytes[..bytes.len().min(room)]) {
        Some(len) if begins_message(&bytes[..len]) => NextLine::Separate,
        Some(len) => NextLine::Continues { len },
        None if bytes.len() > room || begins_with_length(bytes) => NextLine::Separate,
        None => NextLine::Undecided,
    }
}

/// Whether a line without a priority at its start is a message of its own.
fn begins_message(line: &[u8]) -> bool {
    begins_with_length(line)
        || logs::multiline::is_own_record(line)
        || [&b"\xef\xbb\xbf<"[..], b"CEF:", b"LEEF:"].iter().any(|start| line.starts_with(start))
}

/// Whether some bytes begin with a length and a priority.
#[inline]
fn begins_with_length(bytes: &[u8]) -> bool {
    matches!(prefix(bytes, false), Prefix::Length { .. })
}

/// A line of text may begin with a number too. A number is therefore a length only if a priority follows it, or if the
/// previous message had a length.
#[inline]
fn prefix(bytes: &[u8], is_counted: bool) -> Prefix {
    let digits = bytes.iter().take(LENGTH_DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    if digits == 0 || bytes[0] == b'0' {
        return Prefix::Absent;
    }
    let length = bytes[..digits].iter().fold(0, |length, digit| length * 10 + usize::from(digit - b'0'));
    match &bytes[digits..] {
        [b' ', b'<', b'0'..=b'9', ..] => Prefix::Length { message_len: length, prefix_len: digits + 1 },
        [b' ', ..] if is_counted => Prefix::Length { message_len: length, prefix_len: digits + 1 },
        [] | [b' '] | [b' ', b'<'] => Prefix::Incomplete,
        _ => Prefix::Absent,
    }
}

/// Removes the length that some senders write into a datagram too.
pub(super) fn without_length(datagram: &[u8]) -> &[u8] {
    let Prefix::Length { message_len, prefix_len } = prefix(datagram, false) else { return datagram };
    let message = &datagram[prefix_len..];
    // The length may omit a line end of up to two bytes.
    if (message_len..=message_len + 2).contains(&message.len()) { message } else { datagram }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the messages of a connection that delivers `chunks` and is then closed. A truncated one ends with `~`.
    fn messages<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
        let mut framer = Framer::new(10);
        let mut found = Vec::new();
        let mut take = |message: &[u8], is_cut: bool| {
            let message = &message[..message.iter().rposition(|byte| *byte != b'\n').map_or(0, |last| last + 1)];
            if !message.is_empty() {
                found.push(format!("{}{}", message.escape_ascii(), if is_cut { "~" } else { "" }));
            }
        };
        for chunk in chunks {
            framer.push(chunk, &mut take);
            assert!(framer.unfinished_bytes() <= 12, "the framer holds more than one message");
        }
        framer.flush(&mut take);
        found
    }

    #[test]
    fn both_framings_are_detected_however_the_bytes_are_split() {
        let table: [(&[u8], &[&str]); 11] = [
            (b"<1>a\n\tb\nc\0<2>d\n\ne", &["<1>a\\n\\tb\\nc", "<2>d\\n\\ne"]),
            (b"<1>a\nb\ntoo long\nc\n", &["<1>a\\nb", "too long", "c"]),
            (b"<1>a\n<2>b\r\n\n<3>c\0<4>d", &["<1>a", "<2>b\\r", "<3>c", "<4>d"]),
            (b"6 <1>a\nb4 <2>c\n4 <3>d", &["<1>a\\nb", "<2>c", "<3>d"]),
            (b"4 <1>a<2>b\n4 <3>c", &["<1>a", "<2>b", "<3>c"]),
            (b"4 <1>a5 plain", &["<1>a", "plain"]),
            (b"12 apples\n404 <html>\n7\n0 <1>\n", &["12 apples", "404 <html>", "7", "0 <1>"]),
            (b"<1>4567890\n<1>4567890abc\n<2>b\n", &["<1>4567890", "<1>4567890~", "<2>b"]),
            (b"13 <1>4567890a\nc4 <2>b", &["<1>4567890~", "<2>b"]),
            (b"9 <1>ab", &["<1>ab~"]),
            (b"99999999999 <1>a\n<2>b\n", &["9999999999~", "<2>b"]),
        ];
        for (bytes, expected) in table {
            for size in 1..=bytes.len() {
                assert_eq!(messages(bytes.chunks(size)), expected, "{} in chunks of {size}", bytes.escape_ascii());
            }
        }
    }

    #[test]
    fn a_flush_within_a_counted_message_keeps_the_framing() {
        let mut framer = Framer::new(100);
        let mut found = Vec::new();
        let mut take = |message: &[u8], _| found.push(message.escape_ascii().to_string());
        framer.push(b"8 <1>a", &mut take);
        framer.flush(&mut take);
        framer.push(b"b\ncd4 <2>e", &mut take);
        assert_eq!(found, ["<1>a", "b\\ncd", "<2>e"]);
    }

    #[test]
    fn the_messages_of_random_bytes_do_not_depend_on_the_chunks() {
        let mut random = fastrand::Rng::with_seed(31);
        for _ in 0..5_000 {
            let bytes: Vec<u8> = (0..random.usize(1..60)).map(|_| b"0129  <<>a\n\r\0"[random.usize(..13)]).collect();
            let whole = messages(std::iter::once(&bytes[..]));
            assert_eq!(messages(bytes.chunks(random.usize(1..20))), whole, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_datagram_loses_its_length_only_if_that_is_right() {
        assert_eq!([&b"4 <1>a\n"[..], b"9 <1>a", b""].map(without_length), [&b"<1>a\n"[..], b"9 <1>a", b""]);
    }
}
