//! Parses statements and conditions of the OpenTelemetry Transformation Language, version 1.
//!
//! Everything that does not depend on a record is checked here: paths, functions, the types of arguments, and regular
//! expressions. Limitation: lambda expressions, which are experimental in the Collector, are refused.

mod calls;
mod lexer;
mod parser;
mod paths;

use crate::{Condition, Level, Statement};
use model::pattern::Budget;
use model::signal::Signal;
use parser::Parser;

/// The number of characters that a message shows before and after the place of a problem.
const EXCERPT_CHARS: usize = 30;

pub struct Context<'a> {
    pub signal: Signal,
    /// The context of the paths that name none. The default is that of the signal's records.
    pub level: Option<Level>,
    pub budget: &'a mut Budget,
    pub warnings: Vec<Problem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The position in the text, in bytes.
    pub at: usize,
    pub why: String,
    pub help: String,
    /// Whether the text is valid for another signal, as far as it was read.
    pub is_of_other_signal: bool,
}

impl Problem {
    fn new(at: usize, why: impl Into<String>, help: impl Into<String>) -> Problem {
        Problem { at, why: why.into(), help: help.into(), is_of_other_signal: false }
    }

    /// Returns the column, the text from there on, and the reason.
    pub fn describe(&self, text: &str) -> String {
        let (before, after) = text.split_at(text.floor_char_boundary(self.at));
        let column = before.chars().count() + 1;
        match after.lines().next() {
            Some(after) => format!("in column {column}, at `{after:.EXCERPT_CHARS$}`: {}", self.why),
            None => format!("in column {column}, at its end: {}", self.why),
        }
    }
}

pub fn condition(text: &str, context: &mut Context<'_>) -> Result<Condition, Problem> {
    let mut parser = Parser::new(text, context)?;
    let condition = parser.condition()?;
    parser.end()?;
    Ok(Condition(condition))
}

pub fn statement(text: &str, context: &mut Context<'_>) -> Result<Statement, Problem> {
    let mut parser = Parser::new(text, context)?;
    let editor = parser.editor()?;
    let condition = if parser.eat_word("where") { Condition(parser.condition()?) } else { Condition::default() };
    parser.end()?;
    Ok(Statement { editor, condition, text: text.trim().to_owned() })
}
