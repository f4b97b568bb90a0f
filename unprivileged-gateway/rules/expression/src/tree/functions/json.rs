//! Parses JSON into values. Unlike the reader of log lines it is strict, and every number is a floating-point number,
//! as in the Collector. A string without escapes is not copied.

use crate::value::{DEPTH_MAX, MapBuilder};
use crate::{Arena, Fault, List, Value};
use std::borrow::Cow;

const INVALID: Fault = Fault::Invalid("the string is not a JSON object or array");

/// Whether a text is one valid JSON object or array of a size and depth that a value may have.
pub fn is_json(text: &[u8]) -> bool {
    parse(text, &Arena::default()).is_ok()
}

pub(super) fn parse<'a>(text: &'a [u8], arena: &'a Arena) -> Result<Value<'a>, Fault> {
    let mut reader = Reader { rest: text, arena };
    if !matches!(reader.peek()?, b'{' | b'[') {
        return Err(INVALID);
    }
    let value = reader.value(DEPTH_MAX - 1)?;
    if reader.rest.trim_ascii_start().is_empty() { Ok(value) } else { Err(INVALID) }
}

fn has_valid_escapes(mut text: &[u8]) -> bool {
    while let Some(at) = memchr::memchr(b'\\', text) {
        text = match &text[at + 1..] {
            [b'u', rest @ ..] if rest.get(..4).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) => rest,
            [letter, rest @ ..] if b"\"\\/bfnrt".contains(letter) => rest,
            _ => return false,
        };
    }
    true
}

struct Reader<'a> {
    rest: &'a [u8],
    arena: &'a Arena,
}

impl<'a> Reader<'a> {
    #[inline]
    fn peek(&mut self) -> Result<u8, Fault> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied().ok_or(INVALID)
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> Result<bool, Fault> {
        let is_next = self.peek()? == byte;
        self.rest = &self.rest[usize::from(is_next)..];
        Ok(is_next)
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Result<(), Fault> {
        if self.eat(byte)? { Ok(()) } else { Err(INVALID) }
    }

    #[inline]
    fn string(&mut self) -> Result<&'a [u8], Fault> {
        self.expect(b'"')?;
        let string = logs::json::string(&mut self.rest).ok_or(INVALID)?;
        match string.text() {
            Cow::Borrowed(text) => Ok(text),
            Cow::Owned(text) if has_valid_escapes(string.raw()) => self.arena.copy(&text),
            Cow::Owned(_) => Err(INVALID),
        }
    }

    /// Calls `item` for each element between two brackets.
    #[inline]
    fn items(&mut self, end: u8, mut item: impl FnMut(&mut Self) -> Result<(), Fault>) -> Result<(), Fault> {
        self.rest = &self.rest[1..];
        if self.eat(end)? {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.eat(b',')? {
                return self.expect(end);
            }
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value<'a>, Fault> {
        let arena = self.arena;
        let inner = || depth.checked_sub(1).ok_or(Fault::TooDeep);
        match self.peek()? {
            b'"' => self.string().map(Value::Text),
            b'{' => {
                let mut map = MapBuilder::new(arena);
                self.items(b'}', |reader| {
                    let key = reader.string()?;
                    reader.expect(b':')?;
                    map.put(key, reader.value(inner()?)?)
                })?;
                Ok(map.finish())
            }
            b'[' => {
                let mut items = arena.list();
                self.items(b']', |reader| arena.push(&mut items, reader.value(inner()?)?))?;
                Ok(Value::List(List::Items(items.into_bump_slice())))
            }
            _ => self.word(),
        }
    }

    fn word(&mut self) -> Result<Value<'a>, Fault> {
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let (word, rest) = self.rest.split_at(len);
        self.rest = rest;
        match word {
            b"null" => Ok(Value::Nil),
            b"true" | b"false" => Ok(Value::Bool(word == b"true")),
            [b'0', b'0'..=b'9', ..] => Err(INVALID),
            [b'0'..=b'9', ..] | [b'-', b'0'..=b'9', ..] => {
                let number = str::from_utf8(word).ok().and_then(|word| word.parse().ok());
                number.filter(|number: &f64| number.is_finite()).map(Value::Double).ok_or(INVALID)
            }
            _ => Err(INVALID),
        }
    }
}
