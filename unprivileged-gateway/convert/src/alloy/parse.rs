//! The parser of Alloy's syntax.
//!
//! Constant expressions are evaluated, variables stay variables, and other calls are kept by name. It accepts more line
//! ends inside brackets than Alloy does. Limitation: after a syntax error nothing more of that file is read.

use super::evaluate;
use super::lex::{Lexer, Token};
use crate::source::{Position, SyntaxError};
use crate::value::{Body, Node, Setting, Text, Value};

/// The maximum nesting depth of blocks and brackets together.
const DEPTH_MAX: usize = 64;

/// The maximum number of settings and values in one file. The largest generated files have a few thousand.
const VALUES_MAX: usize = 50_000;

pub(super) fn parse(text: &str, file: usize) -> Result<Body, SyntaxError> {
    let mut lexer = Lexer::new(text, file);
    let (at, word) = lexer.next()?;
    let mut parser = Parser { lexer, at, word, depth: 0, values: 0 };
    parser.body(Token::End)
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    /// The current token, and its position.
    word: Token,
    at: Position,
    depth: usize,
    values: usize,
}

type Parsed<T> = Result<T, SyntaxError>;

impl Parser<'_> {
    /// Returns the current token and reads the next one.
    fn advance(&mut self) -> Parsed<(Position, Token)> {
        let (at, word) = self.lexer.next()?;
        Ok((std::mem::replace(&mut self.at, at), std::mem::replace(&mut self.word, word)))
    }

    fn is(&self, sign: &str) -> bool {
        matches!(self.word, Token::Sign(found) if found == sign)
    }

    /// Consumes this sign if it is the current token.
    fn eat(&mut self, sign: &str) -> Parsed<bool> {
        let found = self.is(sign);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn lines(&mut self) -> Parsed<()> {
        while self.word == Token::LineEnd {
            self.advance()?;
        }
        Ok(())
    }

    fn expect(&mut self, sign: &'static str, help: &str) -> Parsed<()> {
        match self.eat(sign)? {
            true => Ok(()),
            false => Err(self.unexpected(&format!("`{sign}`"), help)),
        }
    }

    fn unexpected(&self, wanted: &str, help: &str) -> SyntaxError {
        let found = match &self.word {
            Token::End => "the end of the file".to_owned(),
            Token::LineEnd => "the end of the line".to_owned(),
            Token::Sign(sign) => format!("`{sign}`"),
            Token::Name(_) => "a name".to_owned(),
            Token::Text(_) => "a string".to_owned(),
            Token::Number(_) => "a number".to_owned(),
        };
        SyntaxError::new(self.at, format!("expected {wanted}, found {found}"), help)
    }

    /// Runs `inner` one level deeper.
    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.values += 1;
        if self.values > VALUES_MAX {
            let message = format!("there are more than {VALUES_MAX} values");
            return Err(SyntaxError::new(self.at, message, "check that this is the right file"));
        }
        if self.depth == DEPTH_MAX {
            let message = format!("the nesting is deeper than {DEPTH_MAX} levels");
            return Err(SyntaxError::new(self.at, message, "check that this is the right file"));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    fn body(&mut self, end: Token) -> Parsed<Body> {
        let mut entries = Vec::new();
        loop {
            self.lines()?;
            if self.word == end {
                return Ok(Body(entries));
            }
            entries.push(self.entry()?);
            if self.word != end && self.word != Token::LineEnd && self.word != Token::End {
                return Err(
                    self.unexpected("the end of the line", "put each attribute and each block on a line of its own")
                );
            }
        }
    }

    /// Parses `name = value`, or `some.name "label" { ... }`.
    fn entry(&mut self) -> Parsed<Setting> {
        let at = self.at;
        let mut name = self.name("the name of an attribute or a block")?;
        while self.eat(".")? {
            name.push('.');
            name.push_str(&self.name("the next part of the block's name")?);
        }
        if !name.contains('.') && self.eat("=")? {
            self.lines()?;
            let value = self.expression()?.value;
            return Ok(Setting::new(name, String::new(), at, value));
        }
        let label = match &self.word {
            Token::Text(label) => label.clone(),
            _ => String::new(),
        };
        if matches!(self.word, Token::Text(_)) {
            self.advance()?;
        }
        self.expect("{", "write an attribute as `name = value`, and a block as `name \"label\" { ... }`")?;
        let body = self.nested(|parser| parser.body(Token::Sign("}")))?;
        self.advance()?;
        Ok(Setting::new(name, label, at, Value::Map(body)))
    }

    fn name(&mut self, wanted: &str) -> Parsed<String> {
        match &self.word {
            Token::Name(name) => {
                let name = name.clone();
                self.advance()?;
                Ok(name)
            }
            _ => Err(self.unexpected(wanted, "check for a missing brace, quote or comma on the line above")),
        }
    }

    fn expression(&mut self) -> Parsed<Node> {
        self.nested(|parser| parser.binary(0))
    }

    /// Parses operators whose precedence is at least `level`.
    fn binary(&mut self, level: u8) -> Parsed<Node> {
        let mut left = self.unary()?;
        while let Token::Sign(sign) = self.word {
            let Some(precedence) = evaluate::precedence(sign).filter(|precedence| *precedence >= level) else { break };
            self.advance()?;
            self.lines()?;
            // `^` groups to the right, all others to the left.
            let next = if sign == "^" { precedence } else { precedence + 1 };
            let right = self.nested(|parser| parser.binary(next))?;
            left = Node { at: left.at, value: evaluate::binary(sign, left.value, right.value) };
        }
        Ok(left)
    }

    fn unary(&mut self) -> Parsed<Node> {
        let at = self.at;
        for sign in ["!", "-"] {
            if self.eat(sign)? {
                let inner = self.nested(Self::unary)?;
                return Ok(Node { at, value: evaluate::unary(sign, inner.value) });
            }
        }
        self.primary()
    }

    fn primary(&mut self) -> Parsed<Node> {
        let (at, word) = (self.at, self.word.clone());
        let mut value = match word {
            Token::Number(number) => Value::Number(number),
            Token::Text(text) => Value::Text(Text::from(text)),
            Token::Name(name) => match name.as_str() {
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                "null" => Value::Null,
                _ => Value::Reference(vec![name]),
            },
            Token::Sign("[") => {
                self.advance()?;
                let items = self.nested(|parser| parser.list("]"))?;
                return self.accesses(at, Value::List(items));
            }
            Token::Sign("{") => {
                self.advance()?;
                let body = self.nested(Self::object)?;
                return self.accesses(at, Value::Map(body));
            }
            Token::Sign("(") => {
                self.advance()?;
                self.lines()?;
                let inner = self.expression()?;
                self.lines()?;
                self.expect(")", "close the bracket")?;
                return self.accesses(at, inner.value);
            }
            _ => {
                return Err(self.unexpected(
                    "a value",
                    "use a string, a number, true, false, a list or a reference to another component",
                ));
            }
        };
        self.advance()?;
        if let Value::Reference(_) = value {
            value = self.accesses(at, value)?.value;
        }
        Ok(Node { at, value })
    }

    /// Parses any `.field`, `["key"]` and `(arguments)` after a value.
    fn accesses(&mut self, at: Position, mut value: Value) -> Parsed<Node> {
        loop {
            if self.eat(".")? {
                let field = self.name("the name of a field")?;
                value = evaluate::field(value, field);
            } else if self.eat("[")? {
                self.lines()?;
                let key = self.expression()?;
                self.lines()?;
                self.expect("]", "close the bracket")?;
                value = match key.value {
                    Value::Text(text) if text.plain().is_some() => {
                        evaluate::field(value, text.plain().unwrap_or_default().to_owned())
                    }
                    Value::Number(number) => evaluate::field(value, number.to_string()),
                    _ => Value::Opaque("a computed index".to_owned()),
                };
            } else if self.is("(") {
                self.advance()?;
                let arguments = self.nested(|parser| parser.list(")"))?;
                value = match value {
                    Value::Reference(path) => evaluate::call(&path.join("."), arguments),
                    _ => Value::Opaque("the call of a computed function".to_owned()),
                };
            } else {
                return Ok(Node { at, value });
            }
        }
    }

    fn list(&mut self, end: &'static str) -> Parsed<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            self.lines()?;
            if self.eat(end)? {
                return Ok(items);
            }
            items.push(self.expression()?);
            self.lines()?;
            if !self.is(end) {
                self.expect(",", "separate values by commas, and close the bracket")?;
            }
        }
    }

    fn object(&mut self) -> Parsed<Body> {
        let mut entries = Vec::new();
        loop {
            self.lines()?;
            if self.eat("}")? {
                return Ok(Body(entries));
            }
            let at = self.at;
            let key = match &self.word {
                Token::Name(key) | Token::Text(key) => key.clone(),
                _ => return Err(self.unexpected("a key", "write { key = value, ... }")),
            };
            self.advance()?;
            self.lines()?;
            self.expect("=", "write { key = value, ... }")?;
            self.lines()?;
            let value = self.expression()?.value;
            entries.push(Setting::new(key, String::new(), at, value));
            self.lines()?;
            if !self.is("}") {
                self.expect(",", "separate fields by commas, and close the brace")?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Piece;

    fn value(text: &str) -> Value {
        let body = parse(&format!("a = {text}\n"), 0).unwrap_or_else(|error| panic!("{text}: {error:?}"));
        body.0[0].value.clone()
    }

    fn text(words: &str) -> Value {
        Value::Text(Text::from(words))
    }

    #[test]
    fn constant_expressions_are_evaluated() {
        let pairs = [
            ("1 + 2 * 3 ^ 2 - -1", Value::Number(20.0)),
            ("(1 + 2) * 3 % 4 == 1 && !false", Value::Bool(true)),
            ("\"a\" + `b` == \"ab\" || false", Value::Bool(true)),
            ("string.format(\"%s-%d%%\", \"x\", 5)", text("x-5%")),
            ("string.join([\"a\", \"b\"], \".\")", text("a.b")),
            ("coalesce(\"\", null, \"c\")", text("c")),
            ("{ k = { \"x-y\" = 7 } }.k[\"x-y\"]", Value::Number(7.0)),
            ("string.to_upper(\"a\")", text("A")),
        ];
        pairs.iter().for_each(|(from, wanted)| assert_eq!(value(from), *wanted, "{from}"));
    }

    #[test]
    fn variables_and_references_are_kept_and_other_calls_are_opaque() {
        let variable = |name: &str, default: Option<&str>| Piece::Variable {
            name: name.into(),
            default: default.map(str::to_owned),
        };
        assert_eq!(value("coalesce(env(\"A\"), \"b\")"), Value::Text(Text(vec![variable("A", Some("b"))])));
        assert_eq!(
            value("\"x\" + sys.env(\"A\")"),
            Value::Text(Text(vec![Piece::Words("x".into()), variable("A", None)]))
        );
        assert_eq!(value("a.b[\"c\"].d"), Value::Reference(["a", "b", "c", "d"].map(str::to_owned).to_vec()));
        let opaque = |what: &str| Value::Opaque(what.to_owned());
        assert_eq!(value("json_path(local.file.x.content, \"$.a\")[0]"), opaque("the function `json_path`"));
        assert_eq!(value("\"a\" + new_one(1)"), opaque("the function `new_one`"));
        assert_eq!(value("sys.env(\"A B\")"), opaque("the function `sys.env`"));
        let Value::List(items) = value("concat([1], x.y, [2,\n3,\n])") else { panic!("expected a list") };
        assert_eq!(items.len(), 4);
    }

    #[test]
    fn syntax_error_is_reported_at_its_position() {
        let cases = [
            ("a = \n}", 5),
            ("a = 1 b = 2", 6),
            ("b \"x\" y", 6),
            ("a.b = 1", 4),
            ("b {\n", 4),
            ("a = [1 2]", 7),
            ("a = {1 = 2}", 5),
            ("}", 0),
        ];
        for (text, byte) in cases {
            assert_eq!(parse(text, 0).map_err(|error| error.at.byte), Err(byte), "{text}");
        }
    }
}
