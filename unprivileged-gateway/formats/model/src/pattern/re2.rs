//! Translates Go and RE2 expressions to the syntax of the `regex` crate.
//!
//! The translation is a single pass. It copies syntax with the same meaning, and handles these differences:
//!
//! - `\d \w \s \b` and `[[:alpha:]]` match only ASCII, and `\s` excludes the vertical tab.
//! - `[a&&b]`, `[[a]` and `[a--b]` have no set operations; all their characters are literals.
//! - `\Q...\E`, octal `\077`, `a{,5}` (as plain text), `(?)`, `(?ii)` and group names that begin with a digit are
//!   accepted.
//! - `a**`, `a{1001}` and `(a{100}){11}` are rejected.
//!
//! Limitation: an expression must be valid on its own. Prometheus accepts `a)|(b`, because it wraps the expression in
//! parentheses first, and then matches each half with only one anchor.

use std::fmt::Write;

/// The maximum repetition count. The counts of nested repetitions are multiplied.
const REPEAT_MAX: u32 = 1000;

/// The maximum nesting depth of groups. The `regex` compiler recurses for each level.
const DEPTH_MAX: usize = 200;

/// An expression in the dialect of the crate `regex`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Translated {
    /// The unanchored expression. The meaning of `.` depends on the enclosing flags.
    pub(super) text: String,
    /// The group names by number. Group 0 is the whole match and has no name.
    pub(super) names: Vec<Option<String>>,
}

/// The last element, to which a following repetition operator would apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    Nothing,
    /// An atom, with the product of the repetitions within it.
    Atom(u32),
    /// A repetition, with the product of its count and the repetitions within it.
    Repeated(u32),
}

impl Last {
    fn repeats(self) -> u32 {
        match self {
            Last::Nothing => 1,
            Last::Atom(repeats) | Last::Repeated(repeats) => repeats,
        }
    }
}

struct PatternTranslator<'a> {
    rest: &'a str,
    out: Translated,
    last: Last,
    /// The highest repetition count so far in each open group. The first element is for the whole expression.
    open: Vec<u32>,
}

type TranslateResult<T = ()> = Result<T, String>;

/// Translates an expression. The error is phrased to follow the expression, as in `has ...`.
pub(super) fn translate(expression: &str) -> TranslateResult<Translated> {
    let out = Translated { text: String::with_capacity(expression.len() + 16), names: vec![None] };
    let mut translator = PatternTranslator { rest: expression, out, last: Last::Nothing, open: vec![1] };
    while let Some(c) = translator.next() {
        translator.take(c)?;
    }
    match translator.open.len() {
        1 => Ok(translator.out),
        _ => Err("has an unclosed (; close it, or write \\( to match it literally".to_owned()),
    }
}

impl PatternTranslator<'_> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        Some(c)
    }

    fn skip(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take(&mut self, c: char) -> TranslateResult {
        match c {
            '(' => return self.group(),
            ')' => return self.close(),
            '|' => {
                self.out.text.push('|');
                self.set_last(Last::Nothing);
            }
            '*' | '+' | '?' => return self.repeat(&c.to_string(), 1),
            '{' => match self.counts() {
                Some((text, max)) => return self.repeat(&text, max?),
                None => self.literal('{'),
            },
            '[' => {
                self.class()?;
                self.set_last(Last::Atom(1));
            }
            '.' | '^' | '$' => {
                self.out.text.push(c);
                self.set_last(Last::Atom(1));
            }
            '\\' => return self.escape(),
            _ => self.literal(c),
        }
        Ok(())
    }

    /// Records a new element, and folds the previous element's repetition count into its group.
    fn set_last(&mut self, last: Last) {
        if let Some(max) = self.open.last_mut() {
            *max = (*max).max(self.last.repeats());
        }
        self.last = last;
    }

    fn literal(&mut self, c: char) {
        put_literal(c, &mut self.out.text);
        self.set_last(Last::Atom(1));
    }

    fn repeat(&mut self, operator: &str, max: u32) -> TranslateResult {
        let repeats = match self.last {
            Last::Atom(repeats) => repeats.saturating_mul(max),
            Last::Nothing => {
                return Err(format!(
                    "has `{operator}` with nothing to repeat; write \\{operator} to match it literally"
                ));
            }
            Last::Repeated(_) => {
                return Err(format!(
                    "has `{operator}` directly after another repetition; wrap the first one in (?:...)"
                ));
            }
        };
        if repeats > REPEAT_MAX {
            return Err(format!("has a repetition count above {REPEAT_MAX}; use * or +"));
        }
        self.out.text.push_str(operator);
        if self.skip("?") {
            self.out.text.push('?');
        }
        self.last = Last::Repeated(repeats);
        Ok(())
    }

    /// Parses `{2}`, `{2,}` or `{2,5}` after the opening brace. Returns `None` if the brace is a literal.
    fn counts(&mut self) -> Option<(String, TranslateResult<u32>)> {
        let (inside, after) = self.rest.split_once('}')?;
        let number = |text: &str| {
            let plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            (plain && (text == "0" || !text.starts_with('0'))).then(|| text.parse::<u32>().unwrap_or(u32::MAX))
        };
        let (min, max) = match inside.split_once(',') {
            None => (number(inside)?, Some(number(inside)?)),
            Some((min, "")) => (number(min)?, None),
            Some((min, max)) => (number(min)?, Some(number(max)?)),
        };
        self.rest = after;
        let max = match max {
            Some(max) if max < min => {
                Err(format!("has {{{inside}}}, in which the minimum exceeds the maximum; swap them"))
            }
            max => Ok(max.unwrap_or(min).max(1)),
        };
        Some((format!("{{{inside}}}"), max))
    }

    fn group(&mut self) -> TranslateResult {
        if self.open.len() > DEPTH_MAX {
            return Err(format!("has groups nested more than {DEPTH_MAX} levels deep; reduce the nesting"));
        }
        if !self.skip("?") {
            self.out.names.push(None);
            self.out.text.push('(');
        } else if self.skip("P<") || self.skip("<") {
            let (name, rest) = self.rest.split_once('>').unwrap_or_default();
            let is_valid = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
            if !is_valid {
                return Err("has an invalid group name; use letters, digits and _".to_owned());
            }
            self.rest = rest;
            self.out.names.push(Some(name.to_owned()));
            self.out.text.push('(');
        } else if !self.flags()? {
            // Go applies a repetition after flags to the preceding element. That is misleading, so it is rejected.
            self.set_last(Last::Nothing);
            return Ok(());
        }
        self.set_last(Last::Nothing);
        self.open.push(1);
        Ok(())
    }

    /// Parses the flags after `(?`, and returns whether they open a group.
    fn flags(&mut self) -> TranslateResult<bool> {
        let mut on = Vec::new();
        let mut off = Vec::new();
        let mut minus = false;
        let mut fresh = true;
        let begins = loop {
            match self.next() {
                Some(flag @ ('i' | 'm' | 's' | 'U')) => {
                    on.retain(|other| *other != flag);
                    off.retain(|other| *other != flag);
                    if minus { &mut off } else { &mut on }.push(flag);
                    fresh = false;
                }
                Some('-') if !minus => {
                    minus = true;
                    fresh = true;
                }
                Some(end @ (':' | ')')) if !minus || !fresh => break end == ':',
                _ => {
                    let supported = "(?:...), (?P<name>...) and the flags i, m, s, U";
                    return Err(format!("has an unknown (? construct; RE2 supports {supported}, but no look-around"));
                }
            }
        };
        if begins || !on.is_empty() || !off.is_empty() {
            self.out.text.push_str("(?");
            self.out.text.extend(&on);
            if !off.is_empty() {
                self.out.text.push('-');
                self.out.text.extend(&off);
            }
            self.out.text.push(if begins { ':' } else { ')' });
        }
        Ok(begins)
    }

    fn close(&mut self) -> TranslateResult {
        self.set_last(Last::Nothing);
        match self.open.pop() {
            Some(repeats) if !self.open.is_empty() => {
                self.out.text.push(')');
                self.last = Last::Atom(repeats);
                Ok(())
            }
            _ => Err("has an unmatched ); write \\) to match it literally".to_owned()),
        }
    }

    /// Translates an escape outside a character class. The backslash is already consumed.
    fn escape(&mut self) -> TranslateResult {
        if self.skip("Q") {
            let Some((plain, rest)) = self.rest.split_once("\\E") else {
                return Err("has a \\Q without \\E; add \\E at the end of the literal text".to_owned());
            };
            for c in plain.chars() {
                self.literal(c);
            }
            self.rest = rest;
            return Ok(());
        }
        let boundary = self.rest.chars().next();
        let rest = self.rest.get(1..).unwrap_or_default();
        let written = match boundary {
            Some('A') => Some("\\A"),
            Some('z') => Some("\\z"),
            Some('b') => Some("(?-u:\\b)"),
            Some('B') => Some("(?-u:\\B)"),
            _ => None,
        };
        if let Some(written) = written {
            self.rest = rest;
            self.out.text.push_str(written);
        } else if !self.shorthand()? {
            let c = self.escaped()?;
            put_literal(c, &mut self.out.text);
        }
        self.set_last(Last::Atom(1));
        Ok(())
    }

    /// Translates a shorthand such as `\d` or `\pL` to a class that can stand alone or inside another class.
    fn shorthand(&mut self) -> TranslateResult<bool> {
        let known = [
            ("d", "[0-9]"),
            ("D", "[^0-9]"),
            ("s", "[\\t\\n\\x0C\\r ]"),
            ("S", "[^\\t\\n\\x0C\\r ]"),
            ("w", "[0-9A-Za-z_]"),
            ("W", "[^0-9A-Za-z_]"),
        ];
        if let Some((_, class)) = known.into_iter().find(|(letter, _)| self.skip(letter)) {
            self.out.text.push_str(class);
            return Ok(true);
        }
        let mut negated = self.skip("P");
        if !negated && !self.skip("p") {
            return Ok(false);
        }
        let name = if self.skip("{") {
            let (name, rest) = self.rest.split_once('}').unwrap_or_default();
            self.rest = rest;
            name.to_owned()
        } else {
            self.next().map(String::from).unwrap_or_default()
        };
        let plain = name.strip_prefix('^');
        negated ^= plain.is_some();
        let name = plain.unwrap_or(&name);
        let is_valid = name.starts_with(|c: char| c.is_ascii_uppercase());
        if !is_valid || !name.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_') {
            return Err("has a \\p without the name of a category or script, such as \\pL or \\p{Greek}".to_owned());
        }
        let kind = match name {
            "Any" => "any".to_owned(),
            _ if name.len() <= 2 => format!("gc={name}"),
            _ => format!("sc={name}"),
        };
        let _ = write!(self.out.text, "\\{}{{{kind}}}", if negated { 'P' } else { 'p' });
        Ok(true)
    }

    /// Parses an escaped character. The backslash is already consumed.
    fn escaped(&mut self) -> TranslateResult<char> {
        let invalid = |what: &str| {
            Err(format!("has the escape `\\{what}`, which RE2 does not support; write \\\\ for a backslash"))
        };
        let Some(c) = self.next() else { return invalid("") };
        Ok(match c {
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'x' => return self.hexadecimal().map_or_else(|| invalid("x"), Ok),
            '0' => self.octal(0, 2),
            '1'..='7' if self.rest.starts_with(|next| matches!(next, '0'..='7')) => self.octal(u32::from(c) - 48, 2),
            _ if c.is_ascii() && !c.is_ascii_alphanumeric() => c,
            _ => return invalid(&c.to_string()),
        })
    }

    fn octal(&mut self, mut code: u32, digits_max: usize) -> char {
        for _ in 0..digits_max {
            let Some(digit) = self.rest.chars().next().and_then(|c| c.to_digit(8)) else { break };
            self.next();
            code = code * 8 + digit;
        }
        // Three octal digits are at most 0o777.
        char::from_u32(code).unwrap_or_default()
    }

    fn hexadecimal(&mut self) -> Option<char> {
        let digits = if self.skip("{") {
            let (digits, rest) = self.rest.split_once('}')?;
            self.rest = rest;
            digits
        } else {
            let (digits, rest) = self.rest.split_at_checked(2)?;
            self.rest = rest;
            digits
        };
        let plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit());
        plain.then(|| u32::from_str_radix(digits, 16).ok().and_then(char::from_u32)).flatten()
    }

    /// Translates a character class. The `[` is already consumed.
    fn class(&mut self) -> TranslateResult {
        let unclosed = || "has an unclosed [; close it, or write \\[ to match it literally".to_owned();
        self.out.text.push('[');
        if self.skip("^") {
            self.out.text.push('^');
        }
        let mut first = true;
        loop {
            if !first && self.skip("]") {
                self.out.text.push(']');
                return Ok(());
            }
            first = false;
            if self.rest.starts_with("[:") && self.posix()? {
                continue;
            }
            let before = self.rest;
            if self.skip("\\") {
                if self.shorthand()? {
                    continue;
                }
                self.rest = before;
            }
            let low = self.class_character()?.ok_or_else(unclosed)?;
            put_literal(low, &mut self.out.text);
            if self.rest.starts_with('-') && !self.rest.starts_with("-]") && self.rest.len() > 1 {
                self.skip("-");
                let high = self.class_character()?.ok_or_else(unclosed)?;
                if high < low {
                    return Err(format!("has the reversed range {low}-{high}; swap its bounds"));
                }
                self.out.text.push('-');
                put_literal(high, &mut self.out.text);
            }
        }
    }

    fn class_character(&mut self) -> TranslateResult<Option<char>> {
        match self.next() {
            Some('\\') => self.escaped().map(Some),
            other => Ok(other),
        }
    }

    /// Translates a POSIX class such as `[:alpha:]`. Returns `false` if the `[:` is literal text.
    fn posix(&mut self) -> TranslateResult<bool> {
        let Some((name, rest)) = self.rest.get(2..).and_then(|rest| rest.split_once(":]")) else { return Ok(false) };
        let word = name.strip_prefix('^').unwrap_or(name);
        let known = ["alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space"];
        if !known.contains(&word) && !["upper", "word", "xdigit"].contains(&word) {
            return Err("has an unknown POSIX class; use one such as [:alpha:], [:digit:] or [:alnum:]".to_owned());
        }
        let _ = write!(self.out.text, "[:{name}:]");
        self.rest = rest;
        Ok(true)
    }
}

/// Writes a character so that it is a literal in any context.
fn put_literal(c: char, out: &mut String) {
    if c.is_alphanumeric() || c == '_' {
        out.push(c);
    } else {
        let _ = write!(out, "\\x{{{:X}}}", u32::from(c));
    }
}
