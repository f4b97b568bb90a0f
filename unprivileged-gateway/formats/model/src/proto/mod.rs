//! Names the field numbers of the protobuf messages that the codecs read and write with [`crate::wire`].
//!
//! Each protocol has a file, each message a module, and each field a constant with the name that it has in the
//! protocol's `.proto` file, so `otlp::log_record::BODY` is the field `body` of `LogRecord`.

macro_rules! field_numbers {
    ($($(#[$doc:meta])* $message:ident { $($(#[$field_doc:meta])* $field:ident = $number:expr,)* })*) => {
        $(
            $(#[$doc])*
            pub mod $message {
                $($(#[$field_doc])* pub const $field: u32 = $number;)*
            }
        )*
    };
}

pub mod client_model;
pub mod google;
pub mod loki;
pub mod otlp;
pub mod pprof;
pub mod pyroscope;
pub mod remote_write;
pub mod remote_write_v2;
