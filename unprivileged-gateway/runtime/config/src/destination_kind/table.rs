//! Generates the types that list every kind of destination, so that none of them can omit one.

macro_rules! destination_kinds {
    ($($(#[$doc:meta])* $key:ident: $variant:ident($settings:ty),)+) => {
        /// The protocol of a destination, which is its key below `send`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum DestinationKind {
            $($variant,)+
        }

        impl DestinationKind {
            pub const ALL: &[DestinationKind] = &[$(Self::$variant,)+];

            pub fn facts(self) -> KindFacts {
                match self {
                    $(Self::$variant => <$settings>::kind_facts(),)+
                }
            }

            /// The key below `send`, which is also the first part of a destination's id in the WAL.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($key),)+
                }
            }

            /// Returns `None` for readers of the WAL that are not configured below `send`, such as the local view.
            pub fn from_name(name: &str) -> Option<DestinationKind> {
                Self::ALL.iter().copied().find(|kind| kind.name() == name)
            }
        }

        /// The settings of one destination.
        #[derive(Clone, Copy, Debug, PartialEq)]
        pub enum DestinationRef<'a> {
            $($variant(&'a $settings),)+
        }

        impl<'a> DestinationRef<'a> {
            pub fn kind(self) -> DestinationKind {
                match self {
                    $(Self::$variant(_) => DestinationKind::$variant,)+
                }
            }

            pub fn to_settings(self) -> DestinationSettings {
                match self {
                    $(Self::$variant(to) => DestinationSettings::$variant(Box::new(to.clone())),)+
                }
            }

            fn settings(self) -> &'a dyn KindSettings {
                match self {
                    $(Self::$variant(to) => to,)+
                }
            }
        }

        /// Owns the settings of one destination.
        #[derive(Clone, Debug, PartialEq)]
        pub enum DestinationSettings {
            $($variant(Box<$settings>),)+
        }

        impl DestinationSettings {
            pub fn as_ref(&self) -> DestinationRef<'_> {
                match self {
                    $(Self::$variant(to) => DestinationRef::$variant(to),)+
                }
            }
        }

        /// The destinations that records are delivered to, by kind and name.
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        pub struct Destinations {
            $(
                $(#[$doc])*
                #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
                pub $key: std::collections::BTreeMap<String, $settings>,
            )+
        }

        impl Destinations {
            /// Returns every destination with its name.
            pub fn all(&self) -> impl Iterator<Item = (&String, DestinationRef<'_>)> {
                std::iter::empty()$(.chain(self.$key.iter().map(|(name, to)| (name, DestinationRef::$variant(to)))))+
            }

            /// Returns the addresses and the common settings of every destination, in order to mask their secrets.
            pub(crate) fn secret_parts(&mut self) -> impl Iterator<Item = (Vec<&mut String>, &mut Common)> {
                std::iter::empty()$(.chain(self.$key.values_mut().map(KindSettings::secret_parts)))+
            }
        }
    };
}

pub(super) use destination_kinds;
