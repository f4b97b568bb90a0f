//! The table of the fields that a parser needs, in which every key of every record is looked up.

use crate::record::is_equal;

/// What a field becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// The settings name the field as the level or the time.
    Level,
    Time,
    /// The field is the usual key at this position of its list.
    UsualLevel(usize),
    UsualTime(usize),
    TraceId,
    SpanId,
    Line,
    Label(String),
    Metadata(String),
    /// A later stage refers to the field.
    Matched,
}

#[derive(Clone, Debug, Default)]
pub(super) struct WantedField {
    name: Box<[u8]>,
    pub(super) uses: Vec<Use>,
    /// Whether a field below this one is wanted.
    pub(super) is_parent: bool,
}

/// A hash table of fixed size. The names are fixed too, so the keys of a record cannot lengthen a bucket.
#[derive(Clone, Debug)]
pub(super) struct Wanted(Box<[Vec<WantedField>; BUCKETS]>);

const BUCKETS: usize = 256;

impl Wanted {
    pub(super) fn new<'a>(fields: impl Iterator<Item = (&'a str, Use)>) -> Wanted {
        let mut wanted = Wanted(Box::new(std::array::from_fn(|_| Vec::new())));
        for (name, used) in fields {
            for (dot, _) in name.match_indices('.') {
                wanted.entry(&name.as_bytes()[..dot]).is_parent = true;
            }
            let uses = &mut wanted.entry(name.as_bytes()).uses;
            if !uses.contains(&used) {
                uses.push(used);
            }
        }
        wanted
    }

    #[inline(always)]
    pub(super) fn get(&self, name: &[u8]) -> Option<&WantedField> {
        self.0[bucket(name)].iter().find(|field| is_equal(&field.name, name))
    }

    fn entry(&mut self, name: &[u8]) -> &mut WantedField {
        let bucket = &mut self.0[bucket(name)];
        let index = bucket.iter().position(|field| *field.name == *name).unwrap_or_else(|| {
            bucket.push(WantedField { name: name.into(), ..WantedField::default() });
            bucket.len() - 1
        });
        &mut bucket[index]
    }
}

#[inline]
fn bucket(name: &[u8]) -> usize {
    let byte = |byte: Option<&u8>| usize::from(byte.copied().unwrap_or(0));
    (name.len() * 37 + byte(name.first()) * 11 + byte(name.last())) % BUCKETS
}
