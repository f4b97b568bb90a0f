//! The messages of Pyroscope's `push.v1`, whose JSON is read like that of OTLP.

use model::otlp::schema::{MessageSchema, Type, many, message, one};
use model::proto::pyroscope::{label_pair, push_request, raw_profile_series, raw_sample};

pub(super) static REQUEST: MessageSchema =
    message("PushRequest", &[many("series", push_request::SERIES, Type::Message(&SERIES))]);
static SERIES: MessageSchema = message(
    "RawProfileSeries",
    &[
        many("labels", raw_profile_series::LABELS, Type::Message(&LABEL_PAIR)),
        many("samples", raw_profile_series::SAMPLES, Type::Message(&SAMPLE)),
    ],
);
static LABEL_PAIR: MessageSchema =
    message("LabelPair", &[one("name", label_pair::NAME, Type::Text), one("value", label_pair::VALUE, Type::Text)]);
static SAMPLE: MessageSchema = message("RawSample", &[one("rawProfile", raw_sample::RAW_PROFILE, Type::Base64)]);
