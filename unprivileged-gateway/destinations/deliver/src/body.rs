//! The body of a request to a backend. It knows whether it is compressed, so that it is never compressed twice.

use bytes::Bytes;

/// The body of a request.
pub(crate) enum Body {
    Plain(Bytes),
    /// An OTLP request that already has the destination's compression.
    Compressed(Bytes),
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Body {
        Body::Plain(bytes)
    }
}

impl Body {
    pub(crate) fn bytes(&self) -> &Bytes {
        let (Body::Plain(bytes) | Body::Compressed(bytes)) = self;
        bytes
    }
}
