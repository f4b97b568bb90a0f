//! Gives an edge its certificate in exchange for a token (ADR 50).
//!
//! The core's [`Authority`] is derived from one secret, and signs each [`Token`] and certificate. The edge keeps its
//! key, its certificate and the core's public key as its [`Identity`].
//!
//! Invariants: a private key never leaves its machine, the token decides the name, and the edge shows its token only to
//! the core that the token names.

mod authority;
mod identity;
mod token;

pub use authority::{Authority, AuthorityError};
pub(crate) use authority::{Joined, SECRET_CHARS_MIN, derived_key};
pub(crate) use identity::NewKey;
pub use identity::{Identity, IdentityError};
pub use token::{InvalidName, InvalidToken, Token};

/// The name that a joined edge sends in its handshake, so that a core with its own certificate can tell it apart.
pub(crate) const CORE_NAME: &str = "core.bulkhead.invalid";
