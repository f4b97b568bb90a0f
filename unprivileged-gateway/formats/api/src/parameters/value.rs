//! The types that a single parameter can have.

pub(super) const LABEL_PREFIX: &str = "label.";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Text,
    Integer,
    Number,
    Boolean,
    OneOf(&'static [&'static str]),
}

pub trait Value {
    fn kind(&self) -> Kind;
    /// Returns `None` if the text is invalid.
    fn set(&mut self, name: &str, text: &str) -> Option<()>;
    /// Returns the names and texts in a query string. An absent value has none.
    fn pairs(&self, name: &str) -> Vec<(String, String)>;
}

/// A type that is written as one text.
pub trait Scalar: Sized {
    const KIND: Kind;
    fn parse(text: &str) -> Option<Self>;
    fn print(&self) -> String;
}

impl<T: Scalar> Value for T {
    fn kind(&self) -> Kind {
        T::KIND
    }

    fn set(&mut self, _: &str, text: &str) -> Option<()> {
        *self = T::parse(text)?;
        Some(())
    }

    fn pairs(&self, name: &str) -> Vec<(String, String)> {
        let text = self.print();
        if text.is_empty() { Vec::new() } else { vec![(name.to_owned(), text)] }
    }
}

/// Implements [`Scalar`] from a table of types, kinds, parsers and printers.
macro_rules! scalars {
    ($($type:ty: $kind:ident, $parse:expr, $print:expr;)*) => {$(
        impl Scalar for $type {
            const KIND: Kind = Kind::$kind;

            fn parse(text: &str) -> Option<Self> {
                $parse(text)
            }

            fn print(&self) -> String {
                $print(self)
            }
        }
    )*};
}

scalars! {
    String: Text, from_str, String::clone;
    Vec<String>: Text, parse_list, print_list;
    u32: Integer, from_str, u32::to_string;
    u64: Integer, from_str, u64::to_string;
    usize: Integer, from_str, usize::to_string;
    f64: Number, parse_finite, f64::to_string;
    bool: Boolean, parse_boolean, print_flag;
}

fn from_str<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn parse_finite(text: &str) -> Option<f64> {
    from_str::<f64>(text).filter(|number| number.is_finite())
}

fn parse_list(text: &str) -> Option<Vec<String>> {
    Some(text.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect())
}

fn print_list(items: &[String]) -> String {
    items.join(",")
}

fn parse_boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "true" => Some(true),
        "0" | "false" => Some(false),
        _ => None,
    }
}

fn print_flag(is_set: &bool) -> String {
    if *is_set { "1".to_owned() } else { String::new() }
}

impl<T: Scalar> Scalar for Option<T> {
    const KIND: Kind = T::KIND;

    fn parse(text: &str) -> Option<Self> {
        T::parse(text).map(Some)
    }

    fn print(&self) -> String {
        self.as_ref().map(T::print).unwrap_or_default()
    }
}

/// The names and values of the parameters `label.NAME`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LabelValues(pub Vec<(String, String)>);

impl Value for LabelValues {
    fn kind(&self) -> Kind {
        Kind::Text
    }

    fn set(&mut self, name: &str, text: &str) -> Option<()> {
        self.0.push((name.strip_prefix(LABEL_PREFIX)?.to_owned(), text.to_owned()));
        Some(())
    }

    fn pairs(&self, _: &str) -> Vec<(String, String)> {
        self.0.iter().map(|(name, text)| (format!("{LABEL_PREFIX}{name}"), text.clone())).collect()
    }
}
