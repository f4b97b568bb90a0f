//! The query parameters of each route, as a struct that is decoded from a request, encoded for another node, and listed
//! in `docs/openapi.json`. The doc comments of the fields are the API reference.
//!
//! A field is a [`Value`] or another such struct, whose fields then count as its own. A name that several fields have
//! sets all of them. serde is not used, because it can neither parse numbers nor refuse names in flattened structs.
//!
//! A client's unknown parameter is refused unless it is empty or begins with `_`, because a misspelled filter would
//! select everything. That of another node is ignored, so that different versions work together.

/// Declares structs of parameters. `#[parameter(...)]` sets fields of the [`Declaration`].
///
/// It emits each struct as written, and implements [`Parameters::add_fields`] by calling that method on every field,
/// with the field's name and doc comment.
macro_rules! parameters {
    ($($(#[$meta:meta])* pub struct $name:ident {
        $($(#[doc = $doc:literal])* $(#[parameter($($key:ident = $value:literal),*)])? pub $field:ident: $type:ty,)*
    })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $name {
            $($(#[doc = $doc])* pub $field: $type,)*
        }

        impl super::Parameters for $name {
            fn add_fields<'a>(&'a mut self, _: super::Declaration, fields: &mut Vec<super::Field<'a>>) {
                $(
                    let plain = super::Declaration::new(stringify!($field), concat!($($doc),*));
                    self.$field.add_fields(super::Declaration { $($($key: $value,)*)? ..plain }, fields);
                )*
            }
        }
    )*};
}

/// Declares the enumerations of parameters that take one of some words.
macro_rules! choices {
    ($($(#[$meta:meta])* pub enum $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)* })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$doc])* $variant,)*
        }

        impl $name {
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }
        }

        impl super::value::Scalar for $name {
            const KIND: super::Kind = super::Kind::OneOf(&[$($word),*]);

            fn parse(text: &str) -> Option<Self> {
                [$(Self::$variant),*].into_iter().find(|choice| choice.word() == text)
            }

            fn print(&self) -> String {
                self.word().to_owned()
            }
        }
    )*};
}

mod operations;
mod records;
mod value;

pub use value::{Kind, LabelValues, Value};
pub use {operations::*, records::*};

/// The name of a parameter that stands for all names with the prefix `label.`.
const ANY_LABEL: &str = "label.NAME";
/// The web UI marks some of its requests with these parameters, which the gateway ignores.
const MARKS: [&str; 2] = ["held", "baseline"];
/// The maximum number of parameters with a value in one request.
pub const PARAMETERS_MAX: usize = 100;

/// What is known of a parameter apart from its type and value.
#[derive(Clone, Copy, Default)]
pub struct Declaration {
    pub name: &'static str,
    pub description: &'static str,
    pub is_required: bool,
    /// Whether only other nodes may send it.
    pub is_internal: bool,
}

impl Declaration {
    fn new(name: &'static str, description: &'static str) -> Declaration {
        Declaration { name, description: description.trim_start(), ..Declaration::default() }
    }
}

pub struct Field<'a> {
    pub declaration: Declaration,
    pub value: &'a mut dyn Value,
}

/// Who has sent a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    ReadingClient,
    /// A client whose request may change something.
    ChangingClient,
    Node,
}

#[derive(Debug, PartialEq)]
pub enum ParameterError {
    Unknown {
        name: String,
        known: Vec<&'static str>,
    },
    Invalid {
        name: String,
        text: String,
        expected: Kind,
    },
    Missing {
        name: &'static str,
        description: &'static str,
    },
    Repeated(String),
    /// A request that changes something has a name without a value, as an unset variable of a shell leaves it.
    WithoutValue(String),
    TooMany,
}

pub trait Parameters: Clone + Default {
    /// A single value adds itself under `declaration`. A struct ignores `declaration`, and adds each of its fields.
    fn add_fields<'a>(&'a mut self, declaration: Declaration, fields: &mut Vec<Field<'a>>);

    /// Returns the fields that a caller may set.
    fn fields(&mut self, caller: Caller) -> Vec<Field<'_>> {
        let mut fields = Vec::new();
        self.add_fields(Declaration::default(), &mut fields);
        fields.retain(|field| caller == Caller::Node || !field.declaration.is_internal);
        fields
    }

    /// Reads a query string. An invalid escape stays as it is, and invalid UTF-8 is replaced.
    fn decode(query: &str, caller: Caller) -> Result<Self, ParameterError> {
        let mut parameters = Self::default();
        decode(&mut parameters.fields(caller), query, caller)?;
        Ok(parameters)
    }

    fn encode(&self) -> String {
        encode(&self.clone().fields(Caller::Node))
    }
}

impl<T: Value + Clone + Default> Parameters for T {
    fn add_fields<'a>(&'a mut self, declaration: Declaration, fields: &mut Vec<Field<'a>>) {
        fields.push(Field { declaration, value: self });
    }
}

/// A route without parameters.
impl Parameters for () {
    fn add_fields<'a>(&'a mut self, _: Declaration, _: &mut Vec<Field<'a>>) {}
}

/// Whether it is no error if this parameter is unknown or repeated.
fn is_ignored(name: &str, caller: Caller) -> bool {
    let is_mark = caller == Caller::ReadingClient && MARKS.contains(&name);
    caller == Caller::Node || is_mark || name.starts_with('_')
}

/// Sets the fields from a query string, and checks that all required ones are given.
fn decode(fields: &mut [Field<'_>], query: &str, caller: Caller) -> Result<(), ParameterError> {
    if caller == Caller::ChangingClient
        && let Some(name) = query.split('&').find(|pair| !pair.is_empty() && !pair.contains('='))
    {
        return Err(ParameterError::WithoutValue(name.to_owned()));
    }

    let mut given: Vec<(String, String)> = Vec::new();
    for (name, text) in form_urlencoded::parse(query.as_bytes()).into_owned() {
        let declared_name = if name.starts_with(value::LABEL_PREFIX) { ANY_LABEL } else { &name };
        // An empty parameter counts as absent, except for a label, whose empty value is a filter too.
        if text.is_empty() && declared_name != ANY_LABEL {
            if caller == Caller::ChangingClient && fields.iter().any(|field| field.declaration.name == name) {
                return Err(ParameterError::WithoutValue(name));
            }
            continue;
        }
        if given.len() == PARAMETERS_MAX {
            return Err(ParameterError::TooMany);
        }

        // Check for a repeated name. Labels may repeat, and pass because `given` has them under their full names.
        match given.iter().find(|(earlier, _)| earlier == declared_name) {
            Some((_, first)) if *first == text || is_ignored(&name, caller) => continue,
            // `gateway logs --follow` repeats this name, and means the first value.
            Some(_) if name == "from_ms" && caller == Caller::ReadingClient => continue,
            Some(_) => return Err(ParameterError::Repeated(name)),
            None => {}
        }

        let is_known = set_fields(fields, declared_name, &name, &text)?;
        if !is_known && !text.is_empty() && !is_ignored(&name, caller) {
            let known = fields.iter().map(|field| field.declaration.name).collect();
            return Err(ParameterError::Unknown { name, known });
        }
        given.push((name, text));
    }

    for Declaration { name, description, is_required, .. } in fields.iter().map(|field| field.declaration) {
        if is_required && !given.iter().any(|(given, _)| given == name) {
            return Err(ParameterError::Missing { name, description });
        }
    }
    Ok(())
}

/// Sets all fields that are declared as `declared_name`, and returns whether there are any.
fn set_fields(fields: &mut [Field<'_>], declared_name: &str, name: &str, text: &str) -> Result<bool, ParameterError> {
    let mut is_known = false;
    for field in fields.iter_mut().filter(|field| field.declaration.name == declared_name) {
        is_known = true;
        if field.value.set(name, text).is_none() {
            let expected = field.value.kind();
            return Err(ParameterError::Invalid { name: name.to_owned(), text: text.to_owned(), expected });
        }
    }
    Ok(is_known)
}

fn encode(fields: &[Field<'_>]) -> String {
    let mut pairs = Vec::new();
    for Field { declaration, value } in fields {
        for pair in value.pairs(declaration.name) {
            if !pairs.contains(&pair) {
                pairs.push(pair);
            }
        }
    }
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_node_gets_the_filters_in_one_spelling() {
        let query = "q=a%20b+c%C3%A9%zz&label.a=1&label.b=2&level=warn,error&context=true&_=1&held=1&unknown=";
        let parameters = SearchLogsParameters::decode(query, Caller::ReadingClient).unwrap();
        assert_eq!(parameters.filter.q, "a b cé%zz");
        assert_eq!(parameters.encode(), "context=1&q=a+b+c%C3%A9%25zz&level=warn%2Cerror&label.a=1&label.b=2");
        assert_eq!(ForgetParameters { scope: None, if_known: true }.encode(), "if_known=1");
    }

    #[test]
    fn only_a_node_may_send_an_internal_or_unknown_parameter() {
        for query in ["counts=3", "of_a_later_version=1"] {
            assert!(ServicesParameters::decode(query, Caller::Node).is_ok());
            assert!(ServicesParameters::decode(query, Caller::ReadingClient).is_err());
        }
    }
}
