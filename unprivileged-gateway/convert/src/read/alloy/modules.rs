//! Expands Alloy's modules and loops, and evaluates all expressions.
//!
//! The result is a flat list of components. Each use of a module and each turn of a loop is a [`Scope`], whose
//! components get the ID that Alloy gives them, such as `program.cart/prometheus.scrape.it`. Arguments and exports are
//! evaluated where they are used, so the order of blocks does not matter. Depth and total size are limited. Modules are
//! read from files and strings only, never from the network.

use super::evaluate::{self, KERNEL_HOSTNAME};
use super::graph::Component;
use super::library::{self, VALUE_BYTES, size};
use super::parse::{self, Expression, Operand, Statement, Statements, Step};
use crate::report::{ItemStatus, Report};
use crate::source::{Files, Input, Position, ReadFiles, SyntaxError};
use crate::value::{Body, Node, Setting, Text, Value, as_text};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The maximum number of components. The largest generated configurations have a few hundred.
const COMPONENTS_MAX: usize = 1_000;

/// The maximum nesting of modules, imports and loops.
const SCOPES_DEPTH_MAX: usize = 16;
/// The maximum nesting of expressions, across arguments and exports.
const DEPTH_MAX: usize = 128;
/// The maximum size of all values that are computed, including intermediate ones. It also limits the time.
const WORK_BYTES_MAX: usize = 64 << 20;
/// The maximum number of names in a component's ID or an export's path.
const NAMES_MAX: usize = 8;

type Expanded<T> = Result<T, SyntaxError>;

/// A configuration without modules and loops.
#[derive(Default)]
pub(crate) struct Flat {
    pub(super) components: Vec<Component>,
    /// The blocks that are not components.
    pub(super) globals: Vec<Setting>,
    /// The arguments of modules and loops that could not be expanded. They may send data to any component named here.
    pub(super) unexpanded: Vec<Value>,
}

impl Flat {
    /// Replaces the variable HOSTNAME with `variable`. In the gateway, HOSTNAME is what `constants.hostname` was.
    pub(crate) fn name_host(&mut self, variable: &str) {
        let rename = |name: &mut String| match name.as_str() {
            "HOSTNAME" => *name = variable.to_owned(),
            KERNEL_HOSTNAME => *name = "HOSTNAME".to_owned(),
            _ => {}
        };
        let settings = self.components.iter_mut().flat_map(|component| &mut component.body.0);
        for setting in settings.chain(&mut self.globals) {
            setting.value.rename_variables(&rename);
        }
    }
}

/// The main files, an imported file, one use of a module, or one turn of a loop.
#[derive(Default)]
struct Scope {
    statements: Statements,
    by_id: BTreeMap<String, Rc<Statement>>,
    /// The start of its components' IDs.
    prefix: String,
    /// The label that tells its components from those of other uses.
    label: String,
    /// The file index of its positions, if its text is used several times.
    alias: Option<usize>,
    /// The value of `module_path`.
    dir: PathBuf,
    /// The scope around its text, whose modules it can use.
    outer: Option<usize>,
    /// The scope that created it, and the block there.
    creator: Option<(usize, Rc<Statement>)>,
    /// The variable of a loop, and its value.
    variable: Option<(String, Value)>,
    /// The scopes of its imports and uses of modules, by ID. `None` stands for one that could not be read.
    inner: BTreeMap<String, Option<usize>>,
    depth: usize,
}

/// What the name of a block refers to.
enum Definition {
    BuiltIn,
    /// A `declare` block, and the scope that contains it.
    Declared(usize, Rc<Statement>),
    Unread,
}

struct Expander<'a> {
    files: &'a mut Files,
    read: ReadFiles<'a>,
    report: &'a mut Report,
    /// The working directory.
    dir: &'a Path,
    /// The main files, each with its name or its key in a ConfigMap.
    given: &'a [(String, usize)],
    scopes: Vec<Scope>,
    flat: Flat,
    /// The label of each component's scope.
    labels: Vec<String>,
    depth: usize,
    work: usize,
}

/// Reads the `given` files as one configuration, as Alloy reads a directory.
pub(crate) fn expand(
    files: &mut Files,
    given: &[(String, usize)],
    dir: &Path,
    read: ReadFiles<'_>,
    report: &mut Report,
) -> Result<Flat, Vec<SyntaxError>> {
    let mut statements = Vec::new();
    let mut errors = Vec::new();
    for (_, file) in given {
        parse::parse(files.text(*file), *file).map_or_else(|error| errors.push(error), |all| statements.extend(all));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let main = given.first().map_or_else(PathBuf::new, |(_, file)| parent(&dir.join(files.name(*file))));
    let (scopes, flat, labels) = Default::default();
    let mut expander = Expander { files, read, report, dir, given, scopes, flat, labels, depth: 0, work: 0 };
    let root = expander.add(Scope { statements, dir: main, ..Scope::default() });
    root.and_then(|root| expander.emit(root)).map_err(|error| vec![error])?;
    let Expander { mut flat, labels, .. } = expander;
    // Labels become the names of jobs and destinations, so those that several scopes have are qualified.
    let mut uses = BTreeMap::<_, usize>::new();
    for one in &flat.components {
        *uses.entry((one.kind.clone(), one.label.clone())).or_default() += 1;
    }
    for (one, label) in flat.components.iter_mut().zip(labels) {
        if uses[&(one.kind.clone(), one.label.clone())] > 1 {
            one.label.insert_str(0, &label);
        }
    }
    Ok(flat)
}

fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_owned()
}

impl Expander<'_> {
    fn charge(&mut self, at: Position, bytes: usize) -> Expanded<()> {
        self.work = self.work.saturating_add(bytes);
        if self.work <= WORK_BYTES_MAX {
            return Ok(());
        }
        let message = format!("modules, loops and functions expand to more than {} MiB", WORK_BYTES_MAX >> 20);
        Err(SyntaxError::new(at, message, "convert a part of the configuration at a time"))
    }

    fn add(&mut self, mut scope: Scope) -> Expanded<usize> {
        if let Some((creator, block)) = &scope.creator {
            scope.depth = self.scopes[*creator].depth + 1;
            if scope.depth > SCOPES_DEPTH_MAX {
                let message = format!("modules and loops are nested deeper than {SCOPES_DEPTH_MAX} levels");
                return Err(SyntaxError::new(block.at, message, "check whether a module uses or imports itself"));
            }
            self.charge(block.at, 8 * VALUE_BYTES + scope.prefix.len() + scope.dir.as_os_str().len())?;
        }
        for statement in &scope.statements {
            let id = statement.id();
            self.charge(statement.at, VALUE_BYTES + id.len() + scope.prefix.len())?;
            if scope.by_id.insert(id, statement.clone()).is_some() && (statement.id().contains('.')) {
                let message = format!("duplicate component `{}`", statement.id());
                return Err(SyntaxError::new(statement.at, message, "convert one configuration at a time"));
            }
        }
        self.scopes.push(scope);
        Ok(self.scopes.len() - 1)
    }

    fn place(&self, scope: usize, at: Position) -> Position {
        Position { file: self.scopes[scope].alias.unwrap_or(at.file), ..at }
    }

    fn note(&mut self, status: ItemStatus, scope: usize, block: &Statement, what: impl Into<String>, fix: &str) {
        let id = format!("{}{}", self.scopes[scope].prefix, block.id());
        self.report.add(status, self.place(scope, block.at), &id, what, fix);
    }

    /// Adds the components of a scope to the result.
    fn emit(&mut self, scope: usize) -> Expanded<()> {
        for block in self.scopes[scope].statements.clone() {
            let is_block = matches!(block.value.operand, Operand::Block(_));
            match block.name.as_str() {
                "declare" => {}
                "argument" | "export" if scope != 0 => {}
                "argument" | "export" => {
                    let fix = "convert the file that uses this module";
                    self.note(ItemStatus::Lost, scope, &block, "it has no effect outside of `declare`", fix);
                }
                "foreach" => self.repeat(scope, &block)?,
                name if name.starts_with("import.") => drop(self.import(scope, &block)?),
                name => match self.definition(scope, name)? {
                    Definition::BuiltIn => self.built_in(scope, &block, is_block && name.contains('.'))?,
                    _ => self.emit_module(scope, &block)?,
                },
            }
        }
        Ok(())
    }

    fn built_in(&mut self, scope: usize, block: &Statement, is_component: bool) -> Expanded<()> {
        let kind = block.name.clone();
        let label = block.label.clone();
        let at = self.place(scope, block.at);
        match self.value(scope, &block.value)? {
            Value::Map(_) if is_component && self.flat.components.len() == COMPONENTS_MAX => {
                let message = format!("there are more than {COMPONENTS_MAX} components");
                return Err(SyntaxError::new(at, message, "convert a part of the configuration at a time"));
            }
            Value::Map(body) if is_component => {
                let id = format!("{}{}", self.scopes[scope].prefix, block.id());
                self.flat.components.push(Component { kind, label, id, at, body });
                self.labels.push(self.scopes[scope].label.clone());
            }
            value if label.is_empty() => self.flat.globals.push(Setting::new(kind, label, at, value)),
            value => {
                let fix = "also pass the file that contains its `declare` block";
                self.note(ItemStatus::Lost, scope, block, format!("the module `{kind}` is not declared"), fix);
                self.flat.unexpanded.push(value);
            }
        }
        Ok(())
    }

    fn emit_module(&mut self, scope: usize, block: &Rc<Statement>) -> Expanded<()> {
        if let Some(inner) = self.instance(scope, block)? {
            self.note(ItemStatus::Kept, scope, block, "was replaced by the components of its module", "");
            return self.emit(inner);
        }
        let fix = "make the import readable, and convert again";
        self.note(ItemStatus::Lost, scope, block, "its module was not read, so its components are missing", fix);
        let arguments = self.value(scope, &block.value)?;
        self.flat.unexpanded.push(arguments);
        Ok(())
    }

    /// Returns a scope and those around its text, from the inside out.
    fn around(&self, scope: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(scope), |scope| self.scopes[*scope].outer)
    }

    fn definition(&mut self, scope: usize, name: &str) -> Expanded<Definition> {
        let find = |id: String| self.around(scope).find_map(|at| Some((at, self.scopes[at].by_id.get(&id)?.clone())));
        let Some((namespace, name)) = name.split_once('.') else {
            return Ok(
                find(format!("declare.{name}")).map_or(Definition::BuiltIn, |(at, it)| Definition::Declared(at, it))
            );
        };
        let imports = ["file", "string", "git", "http"].map(|kind| find(format!("import.{kind}.{namespace}")));
        let Some((at, import)) = imports.into_iter().flatten().max_by_key(|(at, _)| *at) else {
            return Ok(Definition::BuiltIn);
        };
        let Some(library) = self.import(at, &import)? else { return Ok(Definition::Unread) };
        match self.scopes[library].by_id.get(&format!("declare.{name}")) {
            Some(declare) => Ok(Definition::Declared(library, declare.clone())),
            None => {
                let message = format!("this import does not declare `{name}`");
                Err(SyntaxError::new(import.at, message, "check the name of the module and the imported file"))
            }
        }
    }

    /// Returns the scope of one use of a module, or `None` if the module could not be read.
    fn instance(&mut self, scope: usize, block: &Rc<Statement>) -> Expanded<Option<usize>> {
        if let Some(known) = self.scopes[scope].inner.get(&block.id()) {
            return Ok(*known);
        }
        let Definition::Declared(outer, declare) = self.definition(scope, &block.name)? else { return Ok(None) };
        let inner = Scope {
            statements: declare.body().to_vec(),
            prefix: format!("{}{}/", self.scopes[scope].prefix, block.id()),
            label: format!("{}{}-", self.scopes[scope].label, block.label),
            alias: Some(self.files.alias(declare.at.file)),
            dir: self.scopes[outer].dir.clone(),
            outer: Some(outer),
            creator: Some((scope, block.clone())),
            ..Scope::default()
        };
        let inner = self.add(inner)?;
        self.charge(block.at, declare.body().len().saturating_mul(block.body().len()))?;
        let is_declared = |name: &str| self.scopes[inner].by_id.contains_key(&format!("argument.{name}"));
        if let Some(unknown) = block.body().iter().find(|given| !is_declared(&given.name)) {
            let message = format!("the module `{}` has no argument `{}`", block.name, unknown.name);
            return Err(SyntaxError::new(unknown.at, message, "remove it, or add an `argument` block to the module"));
        }
        for argument in declare.body().iter().filter(|one| one.name == "argument" && block.get(&one.label).is_none()) {
            if self.attribute(inner, argument, "optional")? != Value::Bool(true) {
                let message = format!("the module `{}` needs the argument `{}`", block.name, argument.label);
                return Err(SyntaxError::new(block.at, message, "set it in this block"));
            }
        }
        self.scopes[scope].inner.insert(block.id(), Some(inner));
        Ok(Some(inner))
    }

    /// Returns the scope of an import, or reports why it has none.
    fn import(&mut self, scope: usize, block: &Rc<Statement>) -> Expanded<Option<usize>> {
        if let Some(known) = self.scopes[scope].inner.get(&block.id()) {
            return Ok(*known);
        }
        // Its own attributes cannot use it.
        self.scopes[scope].inner.insert(block.id(), None);
        let mut dir = self.scopes[scope].dir.clone();
        let local = "save the module beside this file, and import it with `import.file` under the same label";
        let found = match block.name.as_str() {
            "import.file" => {
                let name = self.attribute(scope, block, "filename")?;
                self.load(scope, block, &name)?.inspect(|files| {
                    for file in files.iter().take(1) {
                        dir = parent(&self.dir.join(self.files.name(*file)));
                    }
                })
            }
            "import.string" => match (self.attribute(scope, block, "content")?, block.get("content")) {
                (Value::Text(text), Some(content)) if text.plain().is_some() => {
                    Ok(vec![self.files.embed(content.at, text.opening())])
                }
                (content, _) => match self.local_file(scope, &content)? {
                    Some(name) => self.load(scope, block, &name)?,
                    None => Err("its content is known only when Alloy runs".to_owned()),
                },
            },
            _ => Err("modules are not fetched from the network".to_owned()),
        };
        let mut statements = Vec::new();
        match found {
            Ok(files) => {
                for file in files {
                    statements.extend(parse::parse(self.files.text(file), file)?);
                }
            }
            Err(why) => {
                self.note(ItemStatus::Lost, scope, block, why, local);
                return Ok(None);
            }
        }
        if let Some(other) = statements.iter().find(|one| one.name != "declare" && !one.name.starts_with("import.")) {
            let help = "an imported file may contain only `declare` and `import` blocks";
            return Err(SyntaxError::new(other.at, format!("`{}` is outside of a module", other.name), help));
        }
        let library = self.add(Scope { statements, dir, creator: Some((scope, block.clone())), ..Scope::default() })?;
        self.scopes[scope].inner.insert(block.id(), Some(library));
        Ok(Some(library))
    }

    /// Returns the file name of the `local.file` of this scope whose content a value is.
    fn local_file(&mut self, scope: usize, content: &Value) -> Expanded<Option<Value>> {
        let Value::Reference(path) = content else { return Ok(None) };
        let path = path.join(".");
        let own = &self.scopes[scope];
        let id = path.strip_prefix(&own.prefix).and_then(|path| path.strip_suffix(".content"));
        let file = id.and_then(|id| own.by_id.get(id)).filter(|block| block.name == "local.file").cloned();
        file.map(|file| self.attribute(scope, &file, "filename")).transpose()
    }

    /// Reads the file or directory of an import. Alloy's working directory and mounts are unknown, so the path is also
    /// tried beside the main file, without more and more of its leading directories.
    fn load(&mut self, scope: usize, block: &Statement, name: &Value) -> Expanded<Result<Vec<usize>, String>> {
        let Some(name) = as_text(name).and_then(|name| name.plain().map(PathBuf::from)) else {
            return Ok(Err("its file name is known only when Alloy runs".to_owned()));
        };
        let main = &self.scopes[0].dir;
        let parts = name.iter().collect::<Vec<_>>();
        let tails = (parts.len().saturating_sub(NAMES_MAX).max(1)..parts.len()).map(|at| parts[at..].iter().collect());
        let mut paths =
            [main.join(&name), self.dir.join(&name)].into_iter().chain(tails.map(|tail: PathBuf| main.join(tail)));
        let given = self.given.iter().find(|(key, _)| Path::new(key).file_name() == name.file_name());
        let (path, inputs) = match (paths.find_map(|path| (self.read)(&path).map(|found| (path, found))), given) {
            (Some((path, Ok(inputs))), _) => (path, inputs),
            (Some((_, Err(why))), _) => return Ok(Err(why)),
            (None, Some((key, file))) => {
                self.note(ItemStatus::Kept, scope, block, format!("its modules were read from `{key}`"), "");
                return Ok(Ok(vec![*file]));
            }
            (None, None) => return Ok(Err(format!("`{}` was not found", name.display()))),
        };
        let short = |path: &Path| path.strip_prefix(self.dir).unwrap_or(path).display().to_string();
        let what = format!("its modules were read from `{}`", short(&path));
        let inputs: Vec<_> = inputs.into_iter().map(|one| Input { name: short(one.name.as_ref()), ..one }).collect();
        if path.ends_with(name.strip_prefix(".").unwrap_or(&name)) {
            self.note(ItemStatus::Kept, scope, block, what, "");
        } else {
            let fix = format!("check that this is what Alloy had as `{}`", name.display());
            self.note(ItemStatus::Changed, scope, block, what, &fix);
        }
        // A syntax tree is many times larger than its text.
        self.charge(block.at, inputs.iter().map(|input| VALUE_BYTES + 16 * input.text.len()).sum())?;
        Ok(Ok(inputs.into_iter().map(|input| self.files.add(input)).collect()))
    }

    /// Expands `foreach`.
    fn repeat(&mut self, scope: usize, block: &Rc<Statement>) -> Expanded<()> {
        let text = |value: Value| as_text(&value).and_then(|text| text.plain().map(str::to_owned));
        let (Some(template), Some(name)) = (block.get("template"), text(self.attribute(scope, block, "var")?)) else {
            return Err(SyntaxError::new(block.at, "this loop is incomplete", "give it `var` and a `template` block"));
        };
        let turn = |expander: &mut Self, id: &str, label: &str, item: Value| {
            let outer = &expander.scopes[scope];
            let inner = Scope {
                statements: template.body().to_vec(),
                prefix: format!("{}{}/foreach_{id}/", outer.prefix, block.id()),
                label: format!("{}{label}-", outer.label),
                alias: Some(expander.files.alias(block.at.file)),
                dir: outer.dir.clone(),
                outer: Some(scope),
                creator: Some((scope, block.clone())),
                variable: Some((name.clone(), item)),
                ..Scope::default()
            };
            expander.add(inner)
        };
        let items = match self.attribute(scope, block, "collection")? {
            Value::List(items) if !items.iter().any(|item| evaluate::is_spliced(&item.value)) => items,
            collection => {
                let what = "its collection is known only when Alloy runs, so its components are missing";
                let fix = "list the items in `collection`, or pass the discovered targets to one `prometheus.scrape`";
                self.note(ItemStatus::Lost, scope, block, what, fix);
                let inner = turn(self, "", "", Value::Opaque("a loop".to_owned()))?;
                let used = self.value(inner, &template.value)?;
                self.flat.unexpanded.extend([collection, used]);
                return Ok(());
            }
        };
        let what = format!("its components were repeated for {} items", items.len());
        self.note(ItemStatus::Kept, scope, block, what, "");
        let key = text(self.attribute(scope, block, "id")?);
        let is_hashed = self.attribute(scope, block, "hash_string_id")? == Value::Bool(true);
        let mut counts = BTreeMap::<String, usize>::new();
        for (at, Node { value: item, .. }) in items.into_iter().enumerate() {
            let field = key.as_ref().and_then(|key| item.body()?.peek(key));
            // An item may be a connection string, whose password must not become part of a name.
            let is_shown = |id: &String| !is_hashed && !id.contains(['@', '=']);
            let id = text(field.map_or(&item, |field| &field.value).clone()).filter(is_shown);
            if id.is_none() {
                let what = "its items are numbered in the IDs of its components";
                let fix = "check queries for the `job` of a component without `job_name`";
                self.note(ItemStatus::Changed, scope, block, what, fix);
            }
            let id = id.map_or_else(|| (at + 1).to_string(), |id| id.replace(|c: char| !c.is_alphanumeric(), "_"));
            let count = counts.entry(id.clone()).and_modify(|count| *count += 1).or_insert(1);
            let inner = turn(self, &format!("{id}_{count}"), &id, item)?;
            self.emit(inner)?;
        }
        Ok(())
    }

    fn attribute(&mut self, scope: usize, block: &Statement, name: &str) -> Expanded<Value> {
        self.charge(block.at, block.body().len())?;
        block.get(name).map_or(Ok(Value::Null), |attribute| self.value(scope, &attribute.value))
    }

    fn value(&mut self, scope: usize, expression: &Expression) -> Expanded<Value> {
        if self.depth == DEPTH_MAX {
            let message = format!("this value depends on more than {DEPTH_MAX} levels of others");
            return Err(SyntaxError::new(
                expression.at,
                message,
                "check whether an argument or export refers to itself",
            ));
        }
        self.depth += 1;
        let value = self.evaluate(scope, expression);
        self.depth -= 1;
        value
    }

    fn evaluate(&mut self, scope: usize, Expression { at, operand, steps }: &Expression) -> Expanded<Value> {
        self.charge(*at, VALUE_BYTES)?;
        let (mut value, steps) = match (operand, steps.as_slice()) {
            (Operand::Path(path), [Step::Call(arguments), steps @ ..]) => {
                let arguments = self.list(scope, arguments)?;
                (library::call(&path.join("."), self.place(scope, *at), arguments), steps)
            }
            (Operand::Path(path), steps) => (self.resolve(scope, *at, path)?, steps),
            (Operand::Literal(value), steps) => (value.clone(), steps),
            (Operand::List(items), steps) => (Value::List(self.list(scope, items)?), steps),
            (Operand::Object(entries) | Operand::Block(entries), steps) => {
                let mut body = Body::default();
                for entry in entries {
                    self.charge(entry.at, entry.name.len() + entry.label.len())?;
                    let at = self.place(scope, entry.at);
                    let value = self.value(scope, &entry.value)?;
                    // An optional argument without a default leaves the attribute unset.
                    if value != Value::Null || matches!(operand, Operand::Object(_)) {
                        body.0.push(Setting::new(entry.name.clone(), entry.label.clone(), at, value));
                    }
                }
                (Value::Map(body), steps)
            }
        };
        if matches!(operand, Operand::Path(_) | Operand::Literal(_)) {
            self.charge(*at, size(&value) - VALUE_BYTES)?;
        }
        for step in steps {
            self.charge(*at, 1)?;
            value = match step {
                Step::Unary(sign) => evaluate::unary(sign, value),
                Step::Binary(sign, right) => evaluate::binary(sign, value, self.value(scope, right)?),
                Step::Index(key) => evaluate::index(value, self.value(scope, key)?),
                Step::Call(_) => Value::Opaque("the call of a computed function".to_owned()),
            };
        }
        Ok(value)
    }

    fn list(&mut self, scope: usize, items: &[Expression]) -> Expanded<Vec<Node>> {
        items.iter().map(|item| Ok(Node { at: self.place(scope, item.at), value: self.value(scope, item)? })).collect()
    }

    /// Returns the value of a name and its fields. A loop sees the names around it, and a module does not.
    fn resolve(&mut self, scope: usize, at: Position, path: &[String]) -> Expanded<Value> {
        let fields = |value, from: usize| path.iter().skip(from).cloned().fold(value, evaluate::field);
        self.charge(at, NAMES_MAX * path.iter().map(|name| name.len() + 1).sum::<usize>())?;
        let own = &self.scopes[scope];
        match &own.variable {
            Some((name, value)) if *name == path[0] => {
                let value = value.clone();
                self.charge(at, size(&value))?;
                return Ok(fields(value, 1));
            }
            _ if path[0] == "module_path" => return Ok(Value::Text(Text::from(own.dir.display().to_string()))),
            _ if path[0] == "constants" => return Ok(fields(Value::Reference(path[..1].to_vec()), 1)),
            _ => {}
        }
        let block = |end: usize| Some((end, own.by_id.get(&path[..end].join("."))?.clone()));
        let mut reference = path.to_vec();
        reference[0].insert_str(0, &own.prefix);
        let Some((end, block)) = (1..=path.len().min(NAMES_MAX)).rev().find_map(block) else {
            return match own.outer.filter(|_| own.variable.is_some()) {
                Some(outer) => self.resolve(outer, at, path),
                None => Ok(Value::Reference(reference)),
            };
        };
        if let Some((creator, given)) = own.creator.clone().filter(|_| block.name == "argument") {
            let value = match given.get(&block.label) {
                Some(_) => self.attribute(creator, &given, &block.label)?,
                None => self.attribute(scope, &block, "default")?,
            };
            return Ok(fields(value, end + 1));
        }
        if matches!(self.definition(scope, &block.name)?, Definition::BuiltIn) {
            return Ok(Value::Reference(reference));
        }
        let (Some(inner), Some(name)) = (self.instance(scope, &block)?, path.get(end)) else {
            return Ok(Value::Opaque(format!("the module `{}`", block.id())));
        };
        let Some(export) = self.scopes[inner].by_id.get(&format!("export.{name}")).cloned() else {
            let message = format!("the module `{}` has no export `{name}`", block.name);
            return Err(SyntaxError::new(at, message, "check the `export` blocks of the module"));
        };
        Ok(fields(self.attribute(inner, &export, "value")?, end + 1))
    }
}
