//! The parser of Alloy's syntax.
//!
//! It builds a syntax tree, which [`super::modules`] evaluates. It accepts more line ends inside brackets than Alloy
//! does. Limitation: after a syntax error nothing more of that file is read.

use super::evaluate;
use super::lex::{Lexer, Token};
use crate::source::{Position, SyntaxError};
use crate::value::{Text, Value};
use std::rc::Rc;

/// An attribute, a block, or a field of an object.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) at: Position,
    pub(super) value: Expression,
}

pub(super) type Statements = Vec<Rc<Statement>>;

/// An operand and what is applied to it from left to right, so that a long sum is not a deep tree.
#[derive(Debug)]
pub(super) struct Expression {
    pub(super) at: Position,
    pub(super) operand: Operand,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug)]
pub(super) enum Operand {
    Literal(Value),
    /// Names that are joined by dots.
    Path(Vec<String>),
    List(Vec<Expression>),
    Object(Statements),
    Block(Statements),
}

#[derive(Debug)]
pub(super) enum Step {
    Unary(&'static str),
    Binary(&'static str, Expression),
    Index(Expression),
    Call(Vec<Expression>),
}

impl Statement {
    /// Returns the name by which other blocks refer to it.
    pub(super) fn id(&self) -> String {
        if self.label.is_empty() { self.name.clone() } else { format!("{}.{}", self.name, self.label) }
    }

    /// Returns the content of a block.
    pub(super) fn body(&self) -> &[Rc<Statement>] {
        if let Operand::Block(body) = &self.value.operand { body } else { &[] }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Rc<Statement>> {
        self.body().iter().find(|inner| inner.name == name)
    }
}

impl Expression {
    fn new(at: Position, operand: Operand) -> Expression {
        Expression { at, operand, steps: Vec::new() }
    }
}

/// The maximum nesting depth of blocks and brackets together.
const DEPTH_MAX: usize = 64;

/// The maximum number of settings and values in one file. The largest generated files have a few thousand.
const VALUES_MAX: usize = 50_000;

pub(super) fn parse(text: &str, file: usize) -> Result<Statements, SyntaxError> {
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
        if self.eat(sign)? { Ok(()) } else { Err(self.unexpected(&format!("`{sign}`"), help)) }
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

    fn body(&mut self, end: Token) -> Parsed<Statements> {
        let mut entries = Vec::new();
        loop {
            self.lines()?;
            if self.word == end {
                return Ok(entries);
            }
            entries.push(Rc::new(self.entry()?));
            if self.word != end && self.word != Token::LineEnd && self.word != Token::End {
                return Err(
                    self.unexpected("the end of the line", "put each attribute and each block on a line of its own")
                );
            }
        }
    }

    /// Parses `name = value`, or `some.name "label" { ... }`.
    fn entry(&mut self) -> Parsed<Statement> {
        let at = self.at;
        let mut name = self.name("the name of an attribute or a block")?;
        while self.eat(".")? {
            name.push('.');
            name.push_str(&self.name("the next part of the block's name")?);
        }
        if !name.contains('.') && self.eat("=")? {
            self.lines()?;
            return Ok(Statement { name, label: String::new(), at, value: self.expression()? });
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
        Ok(Statement { name, label, at, value: Expression::new(at, Operand::Block(body)) })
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

    fn expression(&mut self) -> Parsed<Expression> {
        self.nested(|parser| parser.binary(0))
    }

    /// Parses operators whose precedence is at least `level`.
    fn binary(&mut self, level: u8) -> Parsed<Expression> {
        let mut left = self.unary()?;
        while let Token::Sign(sign) = self.word {
            let Some(precedence) = evaluate::precedence(sign).filter(|precedence| *precedence >= level) else { break };
            self.advance()?;
            self.lines()?;
            // `^` groups to the right, all others to the left.
            let next = if sign == "^" { precedence } else { precedence + 1 };
            let right = self.nested(|parser| parser.binary(next))?;
            left.steps.push(Step::Binary(sign, right));
        }
        Ok(left)
    }

    fn unary(&mut self) -> Parsed<Expression> {
        for sign in ["!", "-"] {
            if self.eat(sign)? {
                let mut inner = self.nested(Self::unary)?;
                inner.steps.push(Step::Unary(sign));
                return Ok(inner);
            }
        }
        let primary = self.primary()?;
        self.accesses(primary)
    }

    fn primary(&mut self) -> Parsed<Expression> {
        if !matches!(self.word, Token::Number(_) | Token::Text(_) | Token::Name(_) | Token::Sign("[" | "{" | "(")) {
            let help = "use a string, a number, true, false, a list or a reference to another component";
            return Err(self.unexpected("a value", help));
        }
        let (at, word) = self.advance()?;
        let operand = match word {
            Token::Number(number) => Operand::Literal(Value::Number(number)),
            Token::Text(text) => Operand::Literal(Value::Text(Text::from(text))),
            Token::Name(name) => match name.as_str() {
                "true" | "false" => Operand::Literal(Value::Bool(name == "true")),
                "null" => Operand::Literal(Value::Null),
                _ => Operand::Path(vec![name]),
            },
            Token::Sign("[") => Operand::List(self.nested(|parser| parser.list("]"))?),
            Token::Sign("{") => Operand::Object(self.nested(Self::object)?),
            _ => return self.enclosed(")"),
        };
        Ok(Expression::new(at, operand))
    }

    /// Parses an expression and the bracket that closes it.
    fn enclosed(&mut self, end: &'static str) -> Parsed<Expression> {
        self.lines()?;
        let inner = self.expression()?;
        self.lines()?;
        self.expect(end, "close the bracket")?;
        Ok(inner)
    }

    /// Parses any `.field`, `["key"]` and `(arguments)` after a value.
    fn accesses(&mut self, mut value: Expression) -> Parsed<Expression> {
        loop {
            let step = if self.eat(".")? {
                let at = self.at;
                let field = self.name("the name of a field")?;
                if let (Operand::Path(path), []) = (&mut value.operand, value.steps.as_slice()) {
                    path.push(field);
                    continue;
                }
                Step::Index(Expression::new(at, Operand::Literal(Value::Text(Text::from(field)))))
            } else if self.eat("[")? {
                Step::Index(self.enclosed("]")?)
            } else if self.eat("(")? {
                Step::Call(self.nested(|parser| parser.list(")"))?)
            } else {
                return Ok(value);
            };
            value.steps.push(step);
        }
    }

    fn list(&mut self, end: &'static str) -> Parsed<Vec<Expression>> {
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

    fn object(&mut self) -> Parsed<Statements> {
        let mut entries = Vec::new();
        loop {
            self.lines()?;
            if self.eat("}")? {
                return Ok(entries);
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
            entries.push(Rc::new(Statement { name: key, label: String::new(), at, value: self.expression()? }));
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
            assert_eq!(parse(text, 0).err().map(|error| error.at.byte), Some(byte), "{text}");
        }
    }
}
