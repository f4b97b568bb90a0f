//! Builds the tree from tokens, by recursive descent. From the weakest, the operators are `or`, `and`, `not`, the
//! comparisons, `+` and `-`, and `*` and `/`.

use super::lexer::{Token, tokens};
use super::{Context, Problem};
use crate::tree::reads::AnyRecord;
use crate::tree::{Expr, Operation, Relation};
use crate::{Arena, Draft, Fault, Type, Value};

/// The maximum nesting of parentheses, calls, lists, maps and keys.
const NESTING_MAX: usize = 32;

const RELATIONS: [(&str, Relation); 6] = [
    ("==", Relation::Equal),
    ("!=", Relation::Unequal),
    ("<", Relation::Less),
    ("<=", Relation::AtMost),
    (">", Relation::Greater),
    (">=", Relation::AtLeast),
];

pub(super) struct Parser<'p, 'c> {
    tokens: Vec<(usize, Token<'p>)>,
    next: usize,
    nesting: usize,
    pub(super) context: &'p mut Context<'c>,
}

impl<'p, 'c> Parser<'p, 'c> {
    pub(super) fn new(text: &'p str, context: &'p mut Context<'c>) -> Result<Parser<'p, 'c>, Problem> {
        Ok(Parser { tokens: tokens(text)?, next: 0, nesting: 0, context })
    }

    /// Returns the token that is this far ahead.
    pub(super) fn peek(&self, ahead: usize) -> &Token<'p> {
        &self.tokens[(self.next + ahead).min(self.tokens.len() - 1)].1
    }

    pub(super) fn position(&self) -> usize {
        self.tokens[self.next].0
    }

    pub(super) fn advance(&mut self) -> Token<'p> {
        let token = self.peek(0).clone();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        token
    }

    fn eat_token(&mut self, token: &Token<'_>) -> bool {
        let is_next = self.peek(0) == token;
        self.next += usize::from(is_next);
        is_next
    }

    pub(super) fn eat(&mut self, symbol: &'static str) -> bool {
        self.eat_token(&Token::Symbol(symbol))
    }

    pub(super) fn eat_word(&mut self, word: &str) -> bool {
        self.eat_token(&Token::Word(word))
    }

    pub(super) fn unexpected(&self, expected: &str) -> Problem {
        let help = match self.peek(0) {
            Token::Symbol("=") => "write `==` to compare",
            Token::Symbol("=>") => "lambda expressions are not supported",
            _ => "check the quotes, commas and brackets before it",
        };
        Problem::new(self.position(), format!("expected {expected}"), help)
    }

    pub(super) fn expect(&mut self, symbol: &'static str) -> Result<(), Problem> {
        if self.eat(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    pub(super) fn end(&self) -> Result<(), Problem> {
        if *self.peek(0) == Token::End { Ok(()) } else { Err(self.unexpected("the end")) }
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, Problem>) -> Result<T, Problem> {
        if self.nesting >= NESTING_MAX {
            let why = format!("the expression is nested more than {NESTING_MAX} deep");
            return Err(Problem::new(self.position(), why, "keep a part of it in the cache"));
        }
        self.nesting += 1;
        let result = parse(self);
        self.nesting -= 1;
        result
    }

    pub(super) fn condition(&mut self) -> Result<Expr, Problem> {
        let at = self.position();
        let value = self.value()?;
        if *self.peek(0) == Token::Symbol("=") {
            return Err(self.unexpected("a comparison"));
        }
        as_condition(value, at)
    }

    pub(super) fn value(&mut self) -> Result<Expr, Problem> {
        self.nested(|parser| parser.joined("or", Expr::Or, |parser| parser.joined("and", Expr::All, Parser::negation)))
    }

    fn joined(
        &mut self,
        word: &str,
        join: fn(Vec<Expr>) -> Expr,
        operand: fn(&mut Self) -> Result<Expr, Problem>,
    ) -> Result<Expr, Problem> {
        let at = self.position();
        let first = operand(self)?;
        if *self.peek(0) != Token::Word(word) {
            return Ok(first);
        }
        let mut conditions = vec![as_condition(first, at)?];
        while self.eat_word(word) {
            let at = self.position();
            conditions.push(as_condition(operand(self)?, at)?);
        }
        if word == "and" && are_contradictory(&conditions) {
            let why = "this can never hold, because one field cannot have two values";
            self.context.warnings.push(Problem::new(at, why, "write `or` between the values"));
        }
        Ok(join(conditions))
    }

    fn negation(&mut self) -> Result<Expr, Problem> {
        if !self.eat_word("not") {
            return self.comparison();
        }
        let at = self.position();
        Ok(Expr::Not(Box::new(as_condition(self.nested(Parser::negation)?, at)?)))
    }

    fn comparison(&mut self) -> Result<Expr, Problem> {
        let at = self.position();
        let left = self.sum()?;
        let Some((_, relation)) = RELATIONS.into_iter().find(|(symbol, _)| self.eat(symbol)) else { return Ok(left) };
        let right = self.sum()?;
        if let Some((why, help)) = why_never_equal(&left, &right).or_else(|| why_never_equal(&right, &left)) {
            let result = if relation == Relation::Unequal { "always holds" } else { "can never hold" };
            self.context.warnings.push(Problem::new(at, format!("this {result}, because {why}"), help));
        }
        Ok(Expr::Compare(Box::new(left), relation, Box::new(right)))
    }

    fn sum(&mut self) -> Result<Expr, Problem> {
        self.operations([("+", Operation::Add), ("-", Operation::Subtract)], |parser| {
            parser.operations([("*", Operation::Multiply), ("/", Operation::Divide)], Parser::signed)
        })
    }

    fn operations(
        &mut self,
        symbols: [(&'static str, Operation); 2],
        operand: fn(&mut Self) -> Result<Expr, Problem>,
    ) -> Result<Expr, Problem> {
        let at = self.position();
        let first = operand(self)?;
        let mut rest = Vec::new();
        while let Some((_, operation)) = symbols.into_iter().find(|(symbol, _)| self.eat(symbol)) {
            rest.push((operation, operand(self)?));
        }
        if rest.is_empty() { Ok(first) } else { math(first, rest, at) }
    }

    fn signed(&mut self) -> Result<Expr, Problem> {
        let at = self.position();
        let is_negative = self.eat("-");
        if !is_negative {
            self.eat("+");
        }
        if let Token::Int(digits) = *self.peek(0) {
            self.advance();
            let number = format!("{}{digits}", if is_negative { "-" } else { "" }).parse();
            let too_large =
                |_| Problem::new(at, "the integer does not fit into 64 bits", "write it with a decimal point");
            return Ok(Expr::Scalar(Value::Int(number.map_err(too_large)?)));
        }
        let value = self.primary()?;
        if is_negative { math(value, vec![(Operation::Multiply, Expr::Scalar(Value::Int(-1)))], at) } else { Ok(value) }
    }

    fn primary(&mut self) -> Result<Expr, Problem> {
        let literal = match self.peek(0).clone() {
            Token::Double(number) => Expr::Scalar(Value::Double(number)),
            Token::Text(text) => Expr::Text(text.into()),
            Token::Bytes(bytes) => Expr::Bytes(bytes.into()),
            Token::Word("nil") => Expr::Scalar(Value::Nil),
            Token::Word(word @ ("true" | "false")) => Expr::Scalar(Value::Bool(word == "true")),
            Token::Word(_) if *self.peek(1) == Token::Symbol("(") => return self.converter(),
            Token::Word(word) if word.starts_with(|c: char| c.is_ascii_uppercase()) => self.constant(word)?,
            Token::Word(_) => return self.path(),
            Token::Symbol("(") => {
                self.advance();
                let value = self.value()?;
                return self.expect(")").map(|()| value);
            }
            Token::Symbol("[") => return self.list(),
            Token::Symbol("{") => return self.map(),
            _ => return Err(self.unexpected("a value")),
        };
        self.advance();
        Ok(literal)
    }

    fn list(&mut self) -> Result<Expr, Problem> {
        self.expect("[")?;
        let mut items = Vec::new();
        while !self.eat("]") {
            if !items.is_empty() && !self.eat(",") {
                return Err(self.unexpected("`,` or `]`"));
            }
            items.push(self.value()?);
        }
        Ok(Expr::List(items))
    }

    fn map(&mut self) -> Result<Expr, Problem> {
        self.expect("{")?;
        let mut pairs = Vec::new();
        while !self.eat("}") {
            let key = self.value()?;
            self.expect(":")?;
            pairs.push((key, self.value()?));
            self.eat(",");
        }
        Ok(Expr::Map(pairs))
    }

    pub(super) fn keys(&mut self) -> Result<Vec<Expr>, Problem> {
        let mut keys = Vec::new();
        while self.eat("[") {
            let at = self.position();
            let key = self.value()?;
            if !matches!(key.kind(), Type::Any | Type::Text | Type::Int) || keys.len() >= NESTING_MAX {
                return Err(Problem::new(
                    at,
                    "this cannot be a key",
                    "use a string for a map, or an integer for a list",
                ));
            }
            keys.push(key);
            self.expect("]")?;
        }
        Ok(keys)
    }
}

fn as_condition(expr: Expr, at: usize) -> Result<Expr, Problem> {
    match expr.kind() {
        Type::Bool => Ok(expr),
        _ => Err(Problem::new(at, "this is a value, not a condition", "compare it, as in `== \"a\"` or `!= nil`")),
    }
}

fn math(first: Expr, rest: Vec<(Operation, Expr)>, at: usize) -> Result<Expr, Problem> {
    let is_number = |kind| matches!(kind, Type::Any | Type::Int | Type::Double | Type::Time | Type::Duration);
    let mut kinds = rest.iter().map(|(_, operand)| operand.kind()).chain([first.kind()]);
    match kinds.find(|kind| !is_number(*kind)) {
        Some(kind) => Err(Problem::new(
            at,
            format!("{} cannot be calculated with", kind.described()),
            "join strings with `Concat`, or convert one with `Int` or `Double`",
        )),
        None => folded(Expr::Math(Box::new(first), rest), at),
    }
}

/// Evaluates an expression that reads no record, so that its fault is reported now and its result is computed once.
pub(super) fn folded(expr: Expr, at: usize) -> Result<Expr, Problem> {
    let arena = Arena::default();
    if reads_record(&expr) {
        return Ok(expr);
    }
    let constant = match expr.eval(&Draft::new(&AnyRecord, &arena)) {
        Ok(Value::Int(number)) => Expr::Scalar(Value::Int(number)),
        Ok(Value::Double(number)) => Expr::Scalar(Value::Double(number)),
        Ok(Value::Duration(ns)) => Expr::Scalar(Value::Duration(ns)),
        Ok(Value::Time(time)) => Expr::Scalar(Value::Time(time)),
        Ok(_) | Err(Fault::Unknown) => return Ok(expr),
        Err(fault) => return Err(Problem::new(at, format!("this always fails: {fault}"), "correct the arguments")),
    };
    Ok(constant)
}

fn reads_record(expr: &Expr) -> bool {
    matches!(expr, Expr::Path(_) | Expr::Name(_)) || expr.children().into_iter().any(reads_record)
}

/// Returns the reason and the cure if the value of `left` can never be compared with that of `right`.
fn why_never_equal(left: &Expr, right: &Expr) -> Option<(String, String)> {
    let is_open = |kind| matches!(kind, Type::Any | Type::Nil);
    let is_number = |kind| matches!(kind, Type::Int | Type::Double);
    let kinds = [left.kind(), right.kind()];
    if kinds[0] != kinds[1] && !kinds.into_iter().any(is_open) && !kinds.into_iter().all(is_number) {
        let help = match kinds {
            [Type::Id, _] | [_, Type::Id] => {
                "compare its `.string`, or convert the other side with `TraceID` or `SpanID`"
            }
            [Type::Int, Type::Text] => "use a number or a constant such as SEVERITY_NUMBER_ERROR, or convert one side",
            _ => "convert one side, with a function such as `Int`, `String` or `Duration`",
        };
        return Some((format!("it compares {} with {}", kinds[0].described(), kinds[1].described()), help.to_owned()));
    }
    let known = match left {
        Expr::Name(name) => name.known_values()?,
        Expr::Path(path) => path.known_values()?,
        _ => return None,
    };
    let Expr::Text(text) = right else { return None };
    let is_known = text.is_empty() || known.iter().any(|value| *value.as_bytes() == **text);
    (!is_known).then(|| ("the field never has that value".to_owned(), format!("use one of {}", known.join(", "))))
}

/// Whether two of the conditions require different strings of one path.
fn are_contradictory(conditions: &[Expr]) -> bool {
    let mut required = std::collections::HashMap::new();
    conditions.iter().any(|condition| {
        let Expr::Compare(left, Relation::Equal, right) = condition else { return false };
        let (Expr::Path(path), Expr::Text(text)) = (&**left, &**right) else { return false };
        required.insert(format!("{path:?}"), text).is_some_and(|other| other != text)
    })
}
