//! Translates expressions of Go and RE2 for the crate `regex`.
//!
//! One pass over the text; whatever means the same is copied, the rest is spelled out:
//!
//! - `\d \w \s \b` and `[[:alpha:]]` know ASCII only, and `\s` has no vertical tab.
//! - `[a&&b]`, `[[a]`, `[a--b]` have no set operations: all characters are literals.
//! - `\Q...\E`, octal `\077`, `a{,5}` (plain text), `(?)`, `(?ii)` are taken, as are group names that begin with a digit.
//! - `a**`, `a{1001}` and `(a{100}){11}` are refused.
//!
//! Limitation: an expression must be whole on its own. Prometheus would take `a)|(b`, because it puts it between brackets first, and would then match
//! half of it without anchors.

use std::fmt::Write;

/// Most repetitions, nested ones multiplied.
const REPEAT_MAX: u32 = 1000;

/// Deepest nesting of groups; the `regex` compiler recurses for each.
const DEPTH_MAX: usize = 200;

/// An expression in the dialect of the crate `regex`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Translated {
    /// Not anchored; `.` follows the enclosing flags.
    pub(super) text: String,
    /// Names of the groups by number; the first is the whole match and has none.
    pub(super) names: Vec<Option<String>>,
}

/// What a repetition would repeat.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    Nothing,
    /// An atom, with the product of the repetitions within it.
    Atom(u32),
    /// The same, but it is a repetition itself.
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
    /// Most repetitions within each open group so far; the outermost is the expression itself.
    open: Vec<u32>,
}

type Done<T = ()> = Result<T, String>;

/// Translates an expression. The error is a sentence without its subject: `has ...`.
pub(super) fn translate(expression: &str) -> Done<Translated> {
    let out = Translated { text: String::with_capacity(expression.len() + 16), names: vec![None] };
    let mut interpreter = PatternTranslator { rest: expression, out, last: Last::Nothing, open: vec![1] };
    while let Some(c) = interpreter.next() {
        interpreter.take(c)?;
    }
    match interpreter.open.len() {
        1 => Ok(interpreter.out),
        _ => Err("has a ( that is never closed; close it, or write \\( for the character".to_owned()),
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

    fn take(&mut self, c: char) -> Done {
        match c {
            '(' => return self.group(),
            ')' => return self.close(),
            '|' => {
                self.out.text.push('|');
                self.note(Last::Nothing);
            }
            '*' | '+' | '?' => return self.repeat(&c.to_string(), 1),
            '{' => match self.counts() {
                Some((text, most)) => return self.repeat(&text, most?),
                None => self.literal('{'),
            },
            '[' => {
                self.class()?;
                self.note(Last::Atom(1));
            }
            '.' | '^' | '$' => {
                self.out.text.push(c);
                self.note(Last::Atom(1));
            }
            '\\' => return self.escape(),
            _ => self.literal(c),
        }
        Ok(())
    }

    /// Something new was written; what was before it counts for its group.
    fn note(&mut self, last: Last) {
        if let Some(most) = self.open.last_mut() {
            *most = (*most).max(self.last.repeats());
        }
        self.last = last;
    }

    fn literal(&mut self, c: char) {
        spell(c, &mut self.out.text);
        self.note(Last::Atom(1));
    }

    fn repeat(&mut self, operator: &str, most: u32) -> Done {
        let repeats = match self.last {
            Last::Atom(repeats) => repeats.saturating_mul(most),
            Last::Nothing => {
                return Err(format!(
                    "has `{operator}` where there is nothing to repeat; write \\{operator} for the character"
                ));
            }
            Last::Repeated(_) => {
                return Err(format!(
                    "repeats a repetition with `{operator}`; put what is repeated in brackets: (?:...)"
                ));
            }
        };
        if repeats > REPEAT_MAX {
            return Err(format!("repeats something more than {REPEAT_MAX} times; use * or +"));
        }
        self.out.text.push_str(operator);
        if self.skip("?") {
            self.out.text.push('?');
        }
        self.last = Last::Repeated(repeats);
        Ok(())
    }

    /// `{2}`, `{2,}`, `{2,5}` after the brace; none if it is plain text.
    fn counts(&mut self) -> Option<(String, Done<u32>)> {
        let (inside, after) = self.rest.split_once('}')?;
        let number = |text: &str| {
            let plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            (plain && (text == "0" || !text.starts_with('0'))).then(|| text.parse::<u32>().unwrap_or(u32::MAX))
        };
        let (least, most) = match inside.split_once(',') {
            None => (number(inside)?, Some(number(inside)?)),
            Some((least, "")) => (number(least)?, None),
            Some((least, most)) => (number(least)?, Some(number(most)?)),
        };
        self.rest = after;
        let most = match most {
            Some(most) if most < least => {
                Err(format!("has {{{inside}}}, whose first number is the greater; swap them"))
            }
            most => Ok(most.unwrap_or(least).max(1)),
        };
        Some((format!("{{{inside}}}"), most))
    }

    fn group(&mut self) -> Done {
        if self.open.len() > DEPTH_MAX {
            return Err(format!("has brackets in brackets more than {DEPTH_MAX} deep; write it flatter"));
        }
        if !self.skip("?") {
            self.out.names.push(None);
            self.out.text.push('(');
        } else if self.skip("P<") || self.skip("<") {
            let (name, rest) = self.rest.split_once('>').unwrap_or_default();
            let good = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
            if !good {
                return Err("has a group whose name is no word of letters, digits and _; rename it".to_owned());
            }
            self.rest = rest;
            self.out.names.push(Some(name.to_owned()));
            self.out.text.push('(');
        } else if !self.flags()? {
            // A repetition after the flags does not apply to what precedes them: Go allows that, but it is misleading.
            self.note(Last::Nothing);
            return Ok(());
        }
        self.note(Last::Nothing);
        self.open.push(1);
        Ok(())
    }

    /// The flags after `(?`; true if a group begins with them.
    fn flags(&mut self) -> Done<bool> {
        let (mut on, mut off, mut minus, mut fresh) = (Vec::new(), Vec::new(), false, true);
        let begins = loop {
            match self.next() {
                Some(flag @ ('i' | 'm' | 's' | 'U')) => {
                    on.retain(|known| *known != flag);
                    off.retain(|known| *known != flag);
                    if minus { &mut off } else { &mut on }.push(flag);
                    fresh = false;
                }
                Some('-') if !minus => (minus, fresh) = (true, true),
                Some(end @ (':' | ')')) if !minus || !fresh => break end == ':',
                _ => {
                    let known = "(?:...), (?P<name>...) and the flags i, m, s, U";
                    return Err(format!("has a (? that is not known; there are {known}, and no look-around"));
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

    fn close(&mut self) -> Done {
        self.note(Last::Nothing);
        match self.open.pop() {
            Some(repeats) if !self.open.is_empty() => {
                self.out.text.push(')');
                self.last = Last::Atom(repeats);
                Ok(())
            }
            _ => Err("has a ) that closes nothing; write \\) for the character".to_owned()),
        }
    }

    /// After a backslash, outside of a class.
    fn escape(&mut self) -> Done {
        if self.skip("Q") {
            let Some((plain, rest)) = self.rest.split_once("\\E") else {
                return Err("has a \\Q without its \\E; write it at the end of what is meant literally".to_owned());
            };
            plain.chars().for_each(|c| self.literal(c));
            self.rest = rest;
            return Ok(());
        }
        let (boundary, rest) = (self.rest.chars().next(), self.rest.get(1..).unwrap_or_default());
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
            spell(c, &mut self.out.text);
        }
        self.note(Last::Atom(1));
        Ok(())
    }

    /// `\d`, `\pL` and the like, after the backslash, as a class that may stand alone or in another.
    fn shorthand(&mut self) -> Done<bool> {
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
        let sound = name.starts_with(|c: char| c.is_ascii_uppercase());
        if !sound || !name.bytes().all(|b| b.is_ascii_alphabetic() || b == b'_') {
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

    /// One character after its backslash.
    fn escaped(&mut self) -> Done<char> {
        let bad = |what: &str| Err(format!("has `\\{what}`, which means nothing in RE2; write \\\\ for a backslash"));
        let Some(c) = self.next() else { return bad("") };
        Ok(match c {
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            'x' => return self.hexadecimal().map_or_else(|| bad("x"), Ok),
            '0' => self.octal(0, 2),
            '1'..='7' if self.rest.starts_with(|next| matches!(next, '0'..='7')) => self.octal(u32::from(c) - 48, 2),
            _ if c.is_ascii() && !c.is_ascii_alphanumeric() => c,
            _ => return bad(&c.to_string()),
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

    /// After `[`.
    fn class(&mut self) -> Done {
        let unclosed = || "has a [ that is never closed; close it, or write \\[ for the character".to_owned();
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
            spell(low, &mut self.out.text);
            if self.rest.starts_with('-') && !self.rest.starts_with("-]") && self.rest.len() > 1 {
                self.skip("-");
                let high = self.class_character()?.ok_or_else(unclosed)?;
                if high < low {
                    return Err(format!("has the range {low}-{high}, whose ends are the wrong way round; swap them"));
                }
                self.out.text.push('-');
                spell(high, &mut self.out.text);
            }
        }
    }

    fn class_character(&mut self) -> Done<Option<char>> {
        match self.next() {
            Some('\\') => self.escaped().map(Some),
            other => Ok(other),
        }
    }

    /// `[:alpha:]`; false if it is only a bracket and a colon.
    fn posix(&mut self) -> Done<bool> {
        let Some((name, rest)) = self.rest.get(2..).and_then(|rest| rest.split_once(":]")) else { return Ok(false) };
        let word = name.strip_prefix('^').unwrap_or(name);
        let known = ["alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space"];
        if !known.contains(&word) && !["upper", "word", "xdigit"].contains(&word) {
            return Err(
                "has a [:...:] that is not known; there are [:alpha:], [:digit:], [:alnum:] and others".to_owned()
            );
        }
        let _ = write!(self.out.text, "[:{name}:]");
        self.rest = rest;
        Ok(true)
    }
}

/// Writes a character so that it means itself everywhere.
fn spell(c: char, out: &mut String) {
    if c.is_alphanumeric() || c == '_' {
        out.push(c);
    } else {
        let _ = write!(out, "\\x{{{:X}}}", u32::from(c));
    }
}
