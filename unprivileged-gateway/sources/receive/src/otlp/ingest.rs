//! Receives the profiles that Pyroscope's SDKs push to `POST /ingest`.
//!
//! The body is stored unparsed with its query and content type, and is forwarded unchanged. Every format therefore
//! works, and series keep their names, apart from the labels of `kubernetes.metadata`. An invalid body is rejected by
//! the backend and quarantined.

use super::http::{admit, body_of, refused_as_json};
use super::request::ReceiverContext;
use super::via;
use crate::listener::call::Call;
use crate::listener::errors::RequestError;
use crate::listener::http::response;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body::Body;
use http_body_util::Full;
use model::envelope::{CONTENT_TYPE, FrameKind, IntakeMetadata, QUERY};
use model::pod_metadata::MetadataTarget;
use model::signal::Signal;
use std::fmt::Display;
use std::net::IpAddr;
use store::enrich::profiles::{missing_labels, split_name};
use store::enrich::{PodFinder, Sender};
use store::intake::{FrameSink, IncomingFrame};
use telemetry::now_ns;
use telemetry::source::Source;

pub(super) const PATH: &str = "/ingest";

/// Handles one request. It returns 200 after the sync, because SDKs treat no other status as success.
pub(super) async fn respond<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    request: Request<B>,
) -> Response<Full<Bytes>>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let mut call = Call::start(&*shared.counters, Source::OtlpHttp, Some(Signal::Profiles));
    let response = match admit(shared, &request, Some(Signal::Profiles), &call) {
        Err(response) => *response,
        Ok((_, tenant)) => match store_profile(shared, peer, tenant, request, &mut call).await {
            Ok(()) => response(StatusCode::OK, "text/plain", Bytes::new()),
            Err(error) => {
                call.refused(&error);
                refused_as_json(&error)
            }
        },
    };
    call.responded(response.status().as_u16());
    response
}

async fn store_profile<I, B>(
    shared: &ReceiverContext<I>,
    peer: IpAddr,
    tenant: String,
    request: Request<B>,
    call: &mut Call<'_>,
) -> Result<(), RequestError>
where
    I: FrameSink,
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let sender = Sender::new(peer, via::of(request.headers()));
    let mut query = request.uri().query().unwrap_or_default().to_owned();
    if !query.split('&').any(|pair| pair.strip_prefix("name=").is_some_and(|name| !name.is_empty())) {
        return Err(RequestError::Malformed(
            "the query parameter `name` is missing; it must hold the application's name and labels".into(),
        ));
    }

    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.to_owned();
    let (body, mut memory) = body_of(shared, request, call).await?;
    if body.is_empty() {
        return Ok(());
    }
    let length = body.len() as u64;
    memory.shrink_to(length);

    let received_at = now_ns();
    if shared.labels_profiles().await {
        let find = |finder: &mut PodFinder<'_>| with_chosen_labels(finder, &query);
        let labelled = shared.attribute(MetadataTarget::Profiles, sender, body.len(), find).await;
        query = labelled.map_err(|refusal| RequestError::Refused(refusal, 1))?.unwrap_or(query);
    }

    let intake_meta = IntakeMetadata {
        received_at,
        peer: sender.address.to_string(),
        enrichment: vec![(QUERY.to_owned(), query), (CONTENT_TYPE.to_owned(), kind)],
        tenant,
        ..IntakeMetadata::default()
    };
    let signal = Signal::Profiles;
    let source = Source::OtlpHttp;
    let frame = IncomingFrame {
        signal,
        kind: FrameKind::PyroscopeIngest,
        items: 1,
        intake_meta,
        body: vec![body],
        source,
        origin: None,
    };
    shared.intake.accept(frame).await.map_err(|refusal| RequestError::Refused(refusal, 1))?;
    shared.counters.accepted(source, signal, 1, length);
    Ok(())
}

/// Adds the chosen labels of the sender's pod to the parameter `name=APP{LABEL=VALUE,...}`. `None` means no change.
fn with_chosen_labels(finder: &mut PodFinder<'_>, query: &str) -> Option<String> {
    let parameters = form_urlencoded::parse(query.as_bytes());
    let (_, name) = parameters.clone().find(|(parameter, _)| parameter == "name")?;
    let (application, own) = split_name(&name);
    let missing = missing_labels(finder, &own);
    if missing.is_empty() {
        return None;
    }

    // The syntax has no escapes.
    let added = missing.iter().map(|(label, value)| format!("{label}={}", value.replace([',', '{', '}', '='], "_")));
    let labels: Vec<String> = own.iter().map(|(label, value)| format!("{label}={value}")).chain(added).collect();
    let name = format!("{application}{{{}}}", labels.join(","));
    let mut labelled = form_urlencoded::Serializer::new(String::new());
    for (parameter, value) in parameters {
        labelled.append_pair(&parameter, if parameter == "name" { &name } else { &value });
    }
    Some(labelled.finish())
}
