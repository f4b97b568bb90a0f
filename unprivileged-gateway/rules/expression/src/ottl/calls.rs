//! Parses the calls of editors and converters, and checks their arguments against the table of functions.

use super::Problem;
use super::lexer::Token;
use super::parser::{Parser, folded};
use crate::suggest::nearest;
use crate::tree::Expr;
use crate::tree::functions::{self, Call, Function, Kind, Parameter, Prepared, Template};
use crate::tree::path::Path;
use crate::{Field, Type, Value};

impl Parser<'_, '_> {
    pub(super) fn editor(&mut self) -> Result<Call, Problem> {
        let at = self.position();
        let help = "a statement begins with an editor, as in `set(log.attributes[\"a\"], 1) where ...`";
        if !matches!((self.peek(0), self.peek(1)), (Token::Word(_), Token::Symbol("("))) {
            return Err(Problem::new(at, "expected the call of an editor", help));
        }
        let call = self.call()?;
        if !call.function.is_editor() {
            return Err(Problem::new(
                at,
                format!("`{}` is a converter, which changes nothing", call.function.name),
                help,
            ));
        }
        if let ("set", [Some(Expr::Path(target)), Some(value)]) = (call.function.name, &call.arguments[..]) {
            check_assignment(target, value).map_err(|problem| Problem { at, ..problem })?;
        }
        if let ("replace_pattern", [_, regex, replacement, ..])
        | ("replace_all_patterns", [_, _, regex, replacement, ..]) = (call.function.name, &call.arguments[..])
            && let (Some(Expr::Prepared(prepared)), Some(Expr::Text(text))) = (regex, replacement)
            && let Prepared::Regex(regex) = &**prepared
            && let Some((reference, effect)) = Template::mistake(text, regex)
        {
            self.context.warnings.push(Problem::new(at, format!("`{reference:.60}` {effect}"), Template::HELP));
        }
        Ok(call)
    }

    pub(super) fn converter(&mut self) -> Result<Expr, Problem> {
        let at = self.position();
        let call = self.call()?;
        if call.function.is_editor() {
            let why = format!("`{}` is an editor, which has no value", call.function.name);
            return Err(Problem::new(at, why, "make it a statement of its own, in a stage `transform`"));
        }
        let call = folded(Expr::Call(Box::new(call)), at)?;
        let keys = self.keys()?;
        Ok(if keys.is_empty() { call } else { Expr::Index(Box::new(call), keys) })
    }

    fn function(&mut self) -> Result<&'static Function, Problem> {
        let at = self.position();
        let Token::Word(name) = *self.peek(0) else { return Err(self.unexpected("the name of a function")) };
        self.advance();
        if let Some(function) = functions::all().find(|function| function.name == name) {
            let why = format!("`{name}` does not apply to {}", self.context.signal);
            let other_signal =
                Problem { is_of_other_signal: true, ..Problem::new(at, why, "remove it, or change `signal`") };
            return if function.level.is_of(self.context.signal) { Ok(function) } else { Err(other_signal) };
        }
        if let Some((_, help)) = functions::UNSUPPORTED.iter().find(|(names, _)| names.contains(&name)) {
            return Err(Problem::new(at, format!("the function `{name}` is not supported"), *help));
        }
        let help = match nearest(name, functions::all().map(|function| function.name)) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "the manual's page on OTTL lists the functions".to_owned(),
        };
        Err(Problem::new(at, format!("there is no function `{name:.60}`"), help))
    }

    fn call(&mut self) -> Result<Call, Problem> {
        let function = self.function()?;
        let parameters = function.parameters;
        let usage = |at, why: String| Problem::new(at, why, format!("write `{}`", function.signature()));
        let mut arguments: Vec<Option<Expr>> = vec![None; parameters.len()];
        let mut count = 0;
        let mut has_named = false;
        self.expect("(")?;
        while *self.peek(0) != Token::Symbol(")") {
            if count > 0 && !self.eat(",") {
                return Err(self.unexpected("`,` or `)`"));
            }
            let at = self.position();
            let mut index = Some(count).filter(|count| *count < parameters.len() && !has_named);
            if let (Token::Word(name), Token::Symbol("=")) = (self.peek(0), self.peek(1)) {
                // The Collector accepts a name in snake case and in camel case.
                let folded = |name: &str| name.replace('_', "").to_ascii_lowercase();
                index = parameters.iter().position(|parameter| folded(parameter.name) == folded(name));
                has_named = true;
                self.advance();
                self.advance();
            }
            let index = index.filter(|index| arguments[*index].is_none());
            let index = index.ok_or_else(|| usage(at, format!("`{}` takes no such argument", function.name)))?;
            arguments[index] = Some(self.argument(function, &parameters[index])?);
            count += 1;
        }
        let mut missing =
            parameters.iter().zip(&arguments).filter(|(parameter, given)| !parameter.is_optional && given.is_none());
        if let Some((parameter, _)) = missing.next() {
            return Err(usage(self.position(), format!("`{}` needs the argument `{}`", function.name, parameter.name)));
        }
        let call = Call { function, arguments };
        (function.check)(&call).map_err(|why| usage(self.position(), why.to_owned()))?;
        self.advance();
        Ok(call)
    }

    fn argument(&mut self, function: &Function, parameter: &Parameter) -> Result<Expr, Problem> {
        let at = self.position();
        let problem = |why: &str| {
            let why = format!("the argument `{}` of `{}` {why}", parameter.name, function.name);
            Problem::new(at, why, format!("write `{}`", function.signature()))
        };
        if parameter.kind == Kind::Function {
            let converter = self.function()?;
            let takes_text = matches!(converter.parameters, [Parameter { kind: Kind::Of(Type::Text | Type::Any), .. }]);
            let prepared = (takes_text && converter.result == Type::Text).then_some(Prepared::Function(converter));
            return prepared
                .map(|it| Expr::Prepared(Box::new(it)))
                .ok_or_else(|| problem("must turn one string into another, as SHA256 does"));
        }
        let value = self.value()?;
        let expected = parameter.kind.accepted();
        let is_number = expected == Type::Double && value.kind() == Type::Int;
        if expected != Type::Any && value.kind() != Type::Any && value.kind() != expected && !is_number {
            return Err(problem(&format!("must be {}, and is {}", expected.described(), value.kind().described())));
        }
        match (parameter.kind, &value) {
            (Kind::Target(_), Expr::Path(path)) if path.field.is_read_only() => Err(problem("cannot be changed")),
            (Kind::Target(_), Expr::Path(_)) | (Kind::Of(_), _) => Ok(value),
            (Kind::Target(_), _) => Err(problem("must be a path, such as `log.attributes[\"a\"]`")),
            (Kind::Count, Expr::Scalar(Value::Int(0..))) => Ok(value),
            (Kind::Count, _) => Err(problem("must be a number that is not negative")),
            (Kind::Choice(choices), Expr::Text(text)) if choices.iter().any(|choice| *choice.as_bytes() == **text) => {
                Ok(value)
            }
            (Kind::Choice(choices), _) => Err(problem(&format!("must be one of \"{}\"", choices.join("\", \"")))),
            (kind, Expr::Text(text)) => match Prepared::new(kind, text, self.context.budget) {
                Ok(prepared) => Ok(Expr::Prepared(Box::new(prepared))),
                Err(why) => Err(problem(&why)),
            },
            _ => Ok(value),
        }
    }
}

/// Fails if a value can never be stored at a path. The position of the error is not set.
fn check_assignment(target: &Path, value: &Expr) -> Result<(), Problem> {
    let expected = target.kind();
    let is_possible = match (expected, value.kind()) {
        (Type::Any, Type::Id | Type::Time | Type::Duration | Type::Messages) => false,
        (Type::Any, _) | (_, Type::Any) | (Type::Map | Type::List | Type::Messages, Type::Nil) => true,
        (expected, found) => expected == found && found != Type::Messages,
    };
    let help = match value.kind() {
        _ if is_possible => return Ok(()),
        Type::Id => "use its `.string`",
        Type::Time => "convert it with `UnixNano` or `FormatTime`",
        Type::Duration => "convert it with a function such as `Milliseconds`",
        Type::Text if target.field == Field::SeverityNumber => "use a constant such as SEVERITY_NUMBER_ERROR",
        _ => "convert it, with a function such as `String`, `Int` or `Double`",
    };
    Err(Problem::new(
        0,
        format!("the target takes {}, and the value is {}", expected.described(), value.kind().described()),
        help,
    ))
}
