//! Tests the validation and the attributes of OTLP requests against generated decoders.

mod attributes;
mod otlp;
