//! Reads a log query of Loki's LogQL into the tree of a search.
//!
//! It knows stream selectors, line filters, `| json`, `| logfmt` and label filters. Invariant: a query without a
//! [`Doubt`] selects what Loki selects, except as `docs/guides/search.md` says. One with a doubt is still read for
//! a search. Limitation: stages that change a line or its labels, and metric queries, are errors.

use super::syntax::{OPERATORS, Syntax, WORDS_MAX, exact, field, joined, lenient_string};
use crate::Name;
use crate::text_test::Quantity;
use crate::tree::term::{Exact, ExactTest, Key, Subject, Text};
use logs::loki::extracted::LineParser;

const LINE_FILTERS: [&str; 4] = ["|=", "|~", "!=", "!~"];
const LABEL_MATCHERS: [&str; 4] = ["=~", "!~", "!=", "="];
const PARSERS: [(&str, LineParser); 2] = [("json", LineParser::Json), ("logfmt", LineParser::Logfmt)];
const DEPTH_MAX: usize = 16;

/// What is wrong with a query, phrased to follow `has`.
pub(super) type Error = String;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Loki,
    /// A label filter is a term of a search, which finds a field in any format.
    Search,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// Only [`Reading::Search`] can read the query.
    Unsupported(Error),
    /// The author may have meant either reading. The advice says how to choose.
    Ambiguous { what: Error, advice: &'static str },
}

pub(super) struct LogQuery<'a> {
    pub(super) syntax: Syntax<'a>,
    pub(super) doubt: Option<Doubt>,
}

/// Returns `None` if the text does not begin as a query does. JSON that someone has pasted does not.
pub(super) fn parse(text: &str, reading: Reading) -> Option<Result<LogQuery<'_>, Error>> {
    let mut start = Parser::new(text, reading);
    let is_query = if start.eat("{") {
        start.name().is_some() && start.one_of(&LABEL_MATCHERS).is_some() || text.trim() != "{}" && start.eat("}")
    } else {
        start.one_of(&LINE_FILTERS).is_some() && start.rest.trim_start().starts_with(['"', '`'])
    };

    is_query.then(|| Parser::new(text, reading).query())
}

struct Parser<'a> {
    rest: &'a str,
    terms: usize,
    reading: Reading,
    /// The parsers before this place of the query.
    parsers: Vec<LineParser>,
    doubt: Option<Doubt>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, reading: Reading) -> Parser<'a> {
        Parser { rest: text, terms: 0, reading, parsers: Vec::new(), doubt: None }
    }

    fn note_unsupported(&mut self, what: &str) {
        self.doubt = Some(Doubt::Unsupported(format!("{what}, which is not supported")));
    }

    fn note_ambiguous(&mut self, what: Error, advice: &'static str) {
        self.doubt.get_or_insert(Doubt::Ambiguous { what, advice });
    }

    fn eat(&mut self, sign: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn one_of(&mut self, signs: &[&'static str]) -> Option<&'static str> {
        signs.iter().copied().find(|sign| self.eat(sign))
    }

    fn word(&mut self) -> &'a str {
        let rest = self.rest.trim_start();
        let end = rest.find(|c: char| !c.is_alphanumeric() && !"_.-".contains(c)).unwrap_or(rest.len());
        let word;
        (word, self.rest) = rest.split_at(end);
        word
    }

    fn name(&mut self) -> Option<&'a str> {
        let is_name = self.rest.trim_start().starts_with(|c: char| c.is_alphabetic() || c == '_');
        is_name.then(|| self.word())
    }

    fn label(&mut self) -> Result<&'a str, Error> {
        let name = self.name().ok_or_else(|| self.expected("label"))?;
        if name.starts_with("__") && name.ends_with("__") && name != model::labels::NAME {
            self.note_unsupported(&format!("Loki's own label `{name:.30}`"));
        }
        Ok(name)
    }

    fn eat_word(&mut self, wanted: &str) -> bool {
        let before = self.rest;
        let is_next = self.word() == wanted;
        if !is_next {
            self.rest = before;
        }
        is_next
    }

    fn expected(&self, what: &str) -> Error {
        match self.rest.trim() {
            "" => format!("an early end, where a {what} must follow"),
            rest => format!("`{rest:.30}` in place of a {what}"),
        }
    }

    fn count_term(&mut self) -> Result<(), Error> {
        self.terms += 1;
        if self.terms > WORDS_MAX { Err(format!("more than {WORDS_MAX} terms")) } else { Ok(()) }
    }

    fn string(&mut self, operator: &str) -> Result<String, Error> {
        self.count_term()?;
        let start = self.rest.trim_start();
        let (lenient, rest) = lenient_string(start).ok_or_else(|| self.expected("string in double quotes"))?;
        self.rest = rest;

        let written = &start[..start.len() - rest.len() - 1];
        // Loki rejects a string such as `"\d"`, but its meaning is clear.
        let Some(bytes) = written.strip_prefix('"').and_then(go_unescaped) else { return Ok(lenient) };
        let Ok(value) = String::from_utf8(bytes) else {
            self.note_unsupported("a string of invalid UTF-8");
            return Ok(lenient);
        };
        if operator.ends_with('~') && value.contains('\u{8}') && written.contains(r"\b") {
            let advice = r"write `\\b` for the boundary of a word";
            self.note_ambiguous(r"`\b` in double quotes, which is a backspace in Loki".to_owned(), advice);
            if self.reading == Reading::Search {
                return Ok(lenient);
            }
        }
        Ok(value)
    }

    fn query(mut self) -> Result<LogQuery<'a>, Error> {
        let mut terms = if self.eat("{") { self.selector()? } else { Vec::new() };

        while !self.rest.trim().is_empty() {
            if let Some(operator) = self.one_of(&LINE_FILTERS) {
                terms.push(self.line_filter(operator)?);
            } else if !self.eat("|") {
                return Err(self.expected("filter such as `|= \"text\"`"));
            } else if let Some((_, parser)) = PARSERS.into_iter().find(|(name, _)| self.eat_word(name)) {
                if !self.parsers.contains(&parser) {
                    self.parsers.push(parser);
                }
            } else {
                terms.push(self.alternatives(0)?);
            }
        }
        Ok(LogQuery { syntax: joined(terms, Syntax::All), doubt: self.doubt })
    }

    fn selector(&mut self) -> Result<Vec<Syntax<'a>>, Error> {
        let mut matchers = Vec::new();

        while !self.eat("}") {
            if !matchers.is_empty() && !self.eat(",") {
                return Err(self.expected("`,` or `}`"));
            }
            let name = self.label()?;
            let operator = self.one_of(&LABEL_MATCHERS).ok_or_else(|| self.expected("`=`, `!=`, `=~` or `!~`"))?;
            matchers.push(exact(Subject::Label(name.to_owned()), operator, self.string(operator)?));
        }
        Ok(matchers)
    }

    /// Reads `"a" or "b"`. After a negative operator, a line may have none of them.
    fn line_filter(&mut self, operator: &str) -> Result<Syntax<'a>, Error> {
        let mut terms = vec![exact(Subject::Line, operator, self.string(operator)?)];
        while self.eat_word("or") {
            terms.push(exact(Subject::Line, operator, self.string(operator)?));
        }
        Ok(joined(terms, if operator.starts_with('!') { Syntax::All } else { Syntax::Any }))
    }

    fn alternatives(&mut self, depth: usize) -> Result<Syntax<'a>, Error> {
        let mut alternatives = Vec::new();
        loop {
            let mut terms = vec![self.label_filter(depth)?];
            let mut has_comma = false;
            loop {
                if self.eat(",") {
                    has_comma = true;
                } else if !self.eat_word("and") {
                    break;
                }
                terms.push(self.label_filter(depth)?);
            }
            alternatives.push(joined(terms, Syntax::All));

            if !self.eat_word("or") {
                return Ok(joined(alternatives, Syntax::Any));
            }
            // In Loki's grammar, a comma applies to all that follows it.
            if has_comma {
                self.note_unsupported("a comma before `or` without brackets");
            }
        }
    }

    fn label_filter(&mut self, depth: usize) -> Result<Syntax<'a>, Error> {
        if depth < DEPTH_MAX && self.eat("(") {
            let inner = self.alternatives(depth + 1)?;
            return if self.eat(")") { Ok(inner) } else { Err(self.expected("`)`")) };
        }

        let name = self.label()?;
        let subject = self.subject(name);
        if let Some(operator) = self.one_of(&["=~", "!~"]) {
            return Ok(exact(subject, operator, self.string(operator)?));
        }
        let Some((sign, operator)) = OPERATORS.into_iter().find(|(sign, _)| self.eat(sign)) else {
            return Err(format!("the stage `{name:.30}`, which is not supported"));
        };
        if matches!(sign, "=" | "!=") && self.rest.trim_start().starts_with(['"', '`']) {
            return Ok(exact(subject, sign, self.string(sign)?));
        }

        self.count_term()?;
        let value = self.word().to_owned();
        if value.is_empty() {
            return Err(self.expected("value"));
        }
        if Quantity::read(&value).is_none() {
            self.note_unsupported(&format!("a comparison with `{value:.30}`"));
        } else if self.reading == Reading::Loki {
            return Ok(Syntax::Exact(Exact { subject, test: ExactTest::Quantity(operator), value }));
        }
        Ok(field(Key { name, operator, sign }, Text { text: value, is_quoted: true }))
    }

    /// Returns what a label filter tests at this place of the query.
    fn subject(&mut self, name: &str) -> Subject {
        if self.parsers.is_empty() && !Name::in_loki(name).is_label_in_loki() {
            let what = format!("a filter on `{name:.30}` without a parser, for which Loki does not read the line");
            self.note_ambiguous(what, "put `| json` or `| logfmt` before it, or move it into the braces");
        }
        match self.reading {
            Reading::Loki => Subject::Parsed(name.to_owned(), self.parsers.clone()),
            Reading::Search => Subject::Field(name.to_owned()),
        }
    }
}

/// Decodes the text between the double quotes of a string of Go. Returns `None` for an escape that Go does not have.
fn go_unescaped(mut rest: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let letter = escape.chars().next()?;
        let (digits, radix) = match letter {
            '0'..='7' => (0..3, 8),
            'x' => (1..3, 16),
            'u' => (1..5, 16),
            'U' => (1..9, 16),
            _ => {
                bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]);
                rest = &escape[1..];
                continue;
            }
        };

        rest = escape.get(digits.end..)?;
        let code = u32::from_str_radix(&escape[digits], radix).ok()?;
        if matches!(letter, 'u' | 'U') {
            bytes.extend(char::from_u32(code)?.to_string().bytes());
        } else {
            bytes.push(code.try_into().ok()?);
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    Some(bytes)
}
