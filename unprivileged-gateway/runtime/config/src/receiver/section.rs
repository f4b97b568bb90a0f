//! Declares the keys that all receivers over HTTP have, with their types and defaults.
//!
//! This is a macro because serde does not support `flatten` together with `deny_unknown_fields`.

/// Defines a section from its own keys with their defaults, followed by its descriptions of those common keys that the
/// reference describes differently for each protocol. The caller imports the derive macros.
macro_rules! receiver_section {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $($(#[$attribute:meta])* pub $key:ident: $type:ty = $default:expr,)+
        }
        $(#[$max_request:meta])+ max_request,
        $(#[$max_connection_age:meta])+ max_connection_age,
        $(#[$max_connections:meta])+ max_connections,
        $(#[$tls:meta])+ tls,
        $(#[$auth:meta])+ auth,
        $(#[$shutdown_delay:meta])+ shutdown_delay,
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$attribute])* pub $key: $type,)+
            $(#[$max_request])+
            #[serde(with = "crate::unit::size")]
            #[schemars(with = "crate::unit::SizeText")]
            pub max_request: u64,
            $(#[$max_connection_age])+
            #[serde(with = "crate::unit::duration")]
            #[schemars(with = "crate::unit::DurationText")]
            pub max_connection_age: std::time::Duration,
            $(#[$max_connections])+
            pub max_connections: u32,
            $(#[$tls])+
            #[serde(skip_serializing_if = "Option::is_none")]
            pub tls: Option<crate::ServerTls>,
            $(#[$auth])+
            #[serde(skip_serializing_if = "crate::Auth::is_unset")]
            pub auth: crate::Auth,
            // A second line of a doc comment would put a line break into the schema.
            #[doc = "The header in which a sender names its tenant, usually `X-Scope-OrgID`. That is the default \
                if a destination uses `sender_tenant` and nothing else supplies it. Otherwise the header is ignored."]
            #[serde(skip_serializing_if = "Option::is_none")]
            pub tenant_header: Option<String>,
            /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            pub allow_cleartext: bool,
            $(#[$shutdown_delay])+
            #[serde(with = "crate::unit::duration")]
            #[schemars(with = "crate::unit::DurationText")]
            pub shutdown_delay: std::time::Duration,
        }

        impl Default for $name {
            fn default() -> $name {
                $name {
                    $($key: $default,)+
                    max_request: crate::REQUEST_BYTES_DEFAULT,
                    max_connection_age: std::time::Duration::from_secs(600),
                    max_connections: 4096,
                    tls: None,
                    auth: crate::Auth::Unset,
                    tenant_header: None,
                    allow_cleartext: false,
                    shutdown_delay: std::time::Duration::ZERO,
                }
            }
        }

        impl $name {
            fn receiver_at(
                &self,
                section: &'static str,
                addresses: Vec<(&'static str, std::net::SocketAddr)>,
            ) -> crate::Receiver<'_> {
                crate::Receiver {
                    access: crate::Access::of_http(section, &self.auth, self.tls.as_ref(), self.allow_cleartext),
                    addresses,
                    max_request: self.max_request,
                    max_connection_age: self.max_connection_age,
                    max_connections: self.max_connections,
                    shutdown_delay: self.shutdown_delay,
                    tenant_header: self.tenant_header.as_deref(),
                }
            }
        }
    };
}

pub(crate) use receiver_section;
