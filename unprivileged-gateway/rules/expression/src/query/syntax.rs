//! Reads the text of a search into a tree of words.
//!
//! No text is an error. A quote or a bracket without a partner, and an operator without an operand, are plain text.

use crate::tree::term::{Exact, ExactTest, Key, Operator, Subject, Text};

/// A text with more words or brackets is searched for as it is.
pub(crate) const WORDS_MAX: usize = 64;
/// So is one with more quotes, because the partner of each is looked for in the rest of the text.
const QUOTES_MAX: usize = 4 * WORDS_MAX;
/// Deeper brackets are plain text.
const DEPTH_MAX: usize = 16;

/// An operator comes before those that it begins with.
pub(super) const OPERATORS: [(&str, Operator); 11] = [
    (":>=", Operator::AtLeast),
    (":<=", Operator::AtMost),
    (":>", Operator::Greater),
    (":<", Operator::Less),
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    (">=", Operator::AtLeast),
    ("<=", Operator::AtMost),
    (">", Operator::Greater),
    ("<", Operator::Less),
    ("=", Operator::Equal),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Syntax<'a> {
    All(Vec<Syntax<'a>>),
    Any(Vec<Syntax<'a>>),
    Not(Box<Syntax<'a>>),
    Text(Text),
    Field(Key<'a>, Text),
    Exact(Exact),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    /// The key applies to every word within the brackets, as in `level:(warn OR error)`.
    Open(Option<Key<'a>>),
    Close,
    Minus,
    Word(&'a str),
}

pub(crate) fn is_too_long(text: &str) -> bool {
    text.matches(['"', '\'']).count() > QUOTES_MAX
        || text.matches('(').count() > WORDS_MAX
        || words(text).nth(WORDS_MAX).is_some()
}

/// Returns the tree of a search, and its number of words.
pub(super) fn parse(text: &str) -> (Syntax<'_>, usize) {
    if is_too_long(text) {
        return (Syntax::Text(Text { text: text.trim().to_owned(), is_quoted: true }), 1);
    }
    let words: Vec<&str> = words(text).collect();
    let mut tokens = tokens_of(&words, true);
    if !are_balanced(&tokens) {
        tokens = tokens_of(&words, false);
    }
    (Parser { rest: &tokens, key: None }.any(), words.len())
}

/// Splits a text at white space that is not within quotes.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        let mut end = expression_length(rest).unwrap_or(0);
        while let Some(next) = rest[end..].chars().next().filter(|next| !next.is_whitespace()) {
            end += quoted_length(&rest[..end], &rest[end..]).unwrap_or(next.len_utf8());
        }
        let (word, after) = rest.split_at(end);
        rest = after;
        Some(word).filter(|word| !word.is_empty())
    })
}

/// Returns the length of a regular expression with spaces, such as `/order \d+ failed/`, with which a text begins.
///
/// Two paths with other words between them have no character that is special in an expression, or further slashes.
fn expression_length(text: &str) -> Option<usize> {
    let inner = text.strip_prefix('-').unwrap_or(text).strip_prefix('/')?;
    let (end, _) = inner.match_indices('/').find(|(at, _)| !inner[..*at].ends_with('\\'))?;
    let (expression, after) = (&inner[..end], &inner[end + 1..]);

    let is_expression = expression.contains(['\\', '[', '+', '|']) || expression.contains(".*");
    let ends_word = after.chars().next().is_none_or(|next| next.is_whitespace() || next == ')');
    (is_expression && ends_word && expression.trim() == expression).then_some(text.len() - after.len())
}

/// Returns the length of the quoted text with which `rest` begins. An apostrophe within a word is no quote.
fn quoted_length(before: &str, rest: &str) -> Option<usize> {
    let ends_word = |at: &usize| rest[at + 1..].chars().next().is_none_or(|next| next.is_whitespace() || next == ')');
    let ends = |quote: char| rest.match_indices(quote).map(|(at, _)| at).skip(1);
    let end = match rest.as_bytes().first()? {
        b'"' => ends('"').find(|at| !rest[..*at].ends_with('\\')).or_else(|| ends('"').next()),
        b'\'' if before.is_empty() || before.ends_with(['(', '-', '=', ':']) => ends('\'').find(ends_word),
        _ => None,
    };
    Some(end? + 1)
}

fn tokens_of<'a>(words: &[&'a str], with_brackets: bool) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    for mut word in words.iter().copied() {
        loop {
            // A flag such as `--verbose` is text.
            if let Some(rest) = word.strip_prefix('-').filter(|rest| !rest.is_empty() && !rest.starts_with('-')) {
                tokens.push(Token::Minus);
                word = rest;
            }
            if let Some(rest) = word.strip_prefix("NOT").filter(|it| with_brackets && it.starts_with('(')) {
                tokens.push(Token::Word("NOT"));
                word = rest;
            }
            let (key, value) = split_key(word).map_or((None, word), |(key, value)| (Some(key), value));
            let Some(rest) = value.strip_prefix('(').filter(|_| with_brackets && opens_group(value)) else { break };
            tokens.push(Token::Open(key));
            word = rest;
        }
        let closing = if with_brackets { unmatched_closing(word) } else { 0 };
        let word = &word[..word.len() - closing];
        tokens.extend((!word.is_empty()).then_some(Token::Word(word)));
        tokens.extend(std::iter::repeat_n(Token::Close, closing));
    }
    tokens
}

/// Whether the bracket at the start of a word is not closed in its middle, as that of `(x).y` is.
fn opens_group(word: &str) -> bool {
    let rest = &word[1..];
    let inner = &rest[..rest.len() - unmatched_closing(rest)];
    rest != ")" && depths(inner).all(|depth| depth >= 0)
}

/// Returns the depth of brackets after each character of a word that is not within quotes.
fn depths(word: &str) -> impl Iterator<Item = isize> {
    let mut at = 0;
    let mut depth = 0;
    std::iter::from_fn(move || {
        let next = word[at..].chars().next()?;
        at += quoted_length(&word[..at], &word[at..]).unwrap_or(next.len_utf8());
        depth += isize::from(next == '(') - isize::from(next == ')');
        Some(depth)
    })
}

/// Returns the number of brackets at the end of a word that it has not opened itself.
fn unmatched_closing(word: &str) -> usize {
    let unmatched = depths(word).last().map_or(0, |depth| (-depth).max(0) as usize);
    unmatched.min(word.len() - word.trim_end_matches(')').len())
}

fn are_balanced(tokens: &[Token<'_>]) -> bool {
    let step = |depth: usize, token: &Token<'_>| match token {
        Token::Open(_) => Some(depth + 1).filter(|depth| *depth <= DEPTH_MAX),
        Token::Close => depth.checked_sub(1),
        _ => Some(depth),
    };
    let is_empty_group = |pair: &[Token<'_>]| matches!(pair, [Token::Open(_) | Token::Minus, Token::Close]);
    tokens.iter().try_fold(0, step) == Some(0) && !tokens.windows(2).any(is_empty_group)
}

fn is_of_name(c: char) -> bool {
    c.is_alphanumeric() || "_.-@/".contains(c)
}

pub(super) fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_alphabetic() || "_@".contains(c))
        && !word.ends_with('-')
        && word.chars().all(is_of_name)
}

/// Splits `key=value`. A time, a URL and a word that ends with its colon have no key.
pub(super) fn split_key(word: &str) -> Option<(Key<'_>, &str)> {
    let (name, rest) = word.split_at(word.find(|c| !is_of_name(c))?);
    let (sign, operator) = OPERATORS.into_iter().chain([(":", Operator::Equal)]).find(|it| rest.starts_with(it.0))?;
    let value = &rest[sign.len()..];
    let is_value = !value.is_empty() && !value.starts_with([':', '=', '>', '<']) && !rest.starts_with("://");
    (is_name(name) && is_value).then_some((Key { name, operator, sign }, value))
}

fn unquoted(word: &str) -> Text {
    if quoted_length("", word) != Some(word.len()) {
        return Text { text: word.to_owned(), is_quoted: false };
    }
    let text = &word[1..word.len() - 1];
    Text { text: if word.starts_with('"') { text.replace("\\\"", "\"") } else { text.to_owned() }, is_quoted: true }
}

/// `NOT` binds most tightly, then `AND`, which may be omitted, and then `OR`.
struct Parser<'t, 'a> {
    rest: &'t [Token<'a>],
    key: Option<Key<'a>>,
}

impl<'a> Parser<'_, 'a> {
    /// Consumes an operator if an operand follows it.
    fn eat(&mut self, operator: &str) -> bool {
        let is_next = matches!(self.rest, [Token::Word(word), next, ..] if *word == operator && *next != Token::Close);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }

    fn any(&mut self) -> Syntax<'a> {
        let mut alternatives = Vec::new();
        let mut all = Vec::new();
        while !matches!(self.rest, [] | [Token::Close, ..]) {
            if !all.is_empty() && !self.eat("AND") && self.eat("OR") {
                alternatives.push(joined(std::mem::take(&mut all), Syntax::All));
            }
            all.push(self.operand());
        }
        alternatives.push(joined(all, Syntax::All));
        joined(alternatives, Syntax::Any)
    }

    fn operand(&mut self) -> Syntax<'a> {
        if self.eat("NOT") {
            return Syntax::Not(Box::new(self.operand()));
        }
        if let [Token::Word(name), Token::Word(sign), Token::Word(value), rest @ ..] = self.rest
            && let Some((sign, operator)) = OPERATORS.into_iter().find(|(known, _)| known == sign)
            && is_name(name)
        {
            self.rest = rest;
            return field(Key { name, operator, sign }, unquoted(value));
        }
        let Some((token, rest)) = self.rest.split_first() else { return Syntax::All(Vec::new()) };
        self.rest = rest;
        match *token {
            Token::Minus => Syntax::Not(Box::new(self.operand())),
            Token::Open(key) => self.group(key),
            Token::Close => Syntax::All(Vec::new()),
            Token::Word(word) => match self.key {
                Some(key) => field(key, unquoted(word)),
                None => expression_term(word)
                    .or_else(|| split_key(word).map(|(key, value)| field(key, unquoted(value))))
                    .unwrap_or_else(|| Syntax::Text(unquoted(word))),
            },
        }
    }

    fn group(&mut self, key: Option<Key<'a>>) -> Syntax<'a> {
        let outer = self.key;
        let is_negated = key.is_some_and(|key| key.operator == Operator::Unequal);
        self.key = key.map(|key| if is_negated { equal(key) } else { key }).or(outer);
        let inner = self.any();
        self.key = outer;
        self.rest = self.rest.get(1..).unwrap_or_default();
        if is_negated { Syntax::Not(Box::new(inner)) } else { inner }
    }
}

pub(super) fn field(key: Key<'_>, value: Text) -> Syntax<'_> {
    match key.operator {
        Operator::Unequal => Syntax::Not(Box::new(Syntax::Field(equal(key), value))),
        _ => Syntax::Field(key, value),
    }
}

/// Returns the term for an operator of LogQL, such as `!~`, and its value.
pub(super) fn exact<'a>(subject: Subject, operator: &str, value: String) -> Syntax<'a> {
    let test = if operator.ends_with('~') { ExactTest::Expression } else { ExactTest::Text };
    let term = Syntax::Exact(Exact { subject, test, value });

    if operator.starts_with('!') { Syntax::Not(Box::new(term)) } else { term }
}

/// Reads `key=~"expression"`. It needs the quotes, because a value such as `~/.ssh` may begin with a tilde.
fn expression_term(word: &str) -> Option<Syntax<'_>> {
    let (name, rest) = word.split_at(word.find(|c| !is_of_name(c))?);
    let operator = ["=~", "!~"].into_iter().find(|operator| rest.starts_with(operator))?;
    let (value, after) = lenient_string(&rest[operator.len()..])?;

    (is_name(name) && after.is_empty()).then(|| exact(Subject::Field(name.to_owned()), operator, value))
}

/// Returns the value of the string with which a text begins, and the rest of the text.
pub(super) fn lenient_string(text: &str) -> Option<(String, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        return raw.split_once('`').map(|(value, rest)| (value.to_owned(), rest));
    }

    let mut value = String::new();
    let mut characters = text.strip_prefix('"')?.chars();
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => match characters.next()? {
                'n' => value.push('\n'),
                't' => value.push('\t'),
                'r' => value.push('\r'),
                escaped @ ('"' | '\\') => value.push(escaped),
                // An escape of a regular expression, such as `\d`, stays as it is.
                other => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
}

fn equal(key: Key<'_>) -> Key<'_> {
    Key { operator: Operator::Equal, sign: "=", ..key }
}

pub(super) fn joined<'a>(parts: Vec<Syntax<'a>>, join: fn(Vec<Syntax<'a>>) -> Syntax<'a>) -> Syntax<'a> {
    <[Syntax<'a>; 1]>::try_from(parts).map_or_else(join, |[only]| only)
}
