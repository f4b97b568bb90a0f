//! Serves `/metrics` for a destination `send.prometheus`. Delivery keeps the latest value of each series in a *table*,
//! and a *page* is that table encoded for one scrape.
//!
//! Invariant: no page is shown until delivery has passed the records that were stored before the listener began. It
//! would otherwise show older values again after a crash, which look like resets.
//!
//! One page is written at a time, and it counts against the memory budget until it has been sent.

use crate::listener::auth::Authorizer;
use crate::listener::errors::RequestError;
use crate::listener::http::{Handler, Http};
use crate::listener::{self, ListenerServices};
use bytes::Bytes;
use component::{Component, PrepareError, Prepared, Role};
use config::{Config, DestinationKind, OFFER_PATH, OfferSettings};
use flate2::write::GzEncoder;
use http::header::{ACCEPT, ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use metrics::offer::{Limits, PageOptions, negotiate};
use metrics::page::Format;
use model::signal::Signal;
use parking_lot::Mutex;
use std::io::{self, Write};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use store::budget::{Budget, BudgetShare, Permit};
use store::offers::SharedTable;
use store::{Storage, Store};
use telemetry::source::Source;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wal::DestinationId;

/// A scrape waits this long for delivery to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// The position of the cursor is polled, because a scrape waits for it only right after a start.
const CATCH_UP_POLL: Duration = Duration::from_millis(50);
/// A response is given up if its scraper reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A page is compressed, and its memory is reserved, in parts of this size.
const PART_BYTES: usize = 64 << 10;

/// A page, with the memory that is reserved for it.
struct Page {
    bytes: Vec<u8>,
    memory: Permit,
}

impl Write for Page {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        if !self.memory.try_grow(part.len() as u64) {
            return Err(io::Error::other(
                "the response does not fit; raise `memory.budget`, or let the scraper accept gzip",
            ));
        }
        self.bytes.write(part)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A page of which the bytes before `at` have been sent. `page` is `None` once the scraper has stalled.
struct Unsent {
    page: Option<Page>,
    at: usize,
}

/// Sends a page, and frees its memory if the scraper stops reading.
struct PageBody(Arc<Mutex<Unsent>>);

impl PageBody {
    fn new(page: Page) -> PageBody {
        let unsent = Arc::new(Mutex::new(Unsent { page: Some(page), at: 0 }));
        tokio::spawn(free_if_stalled(Arc::downgrade(&unsent)));
        PageBody(unsent)
    }
}

async fn free_if_stalled(unsent: Weak<Mutex<Unsent>>) {
    let mut last = 0;
    loop {
        tokio::time::sleep(STALL_TIMEOUT).await;
        let Some(unsent) = unsent.upgrade() else { return };
        let mut unsent = unsent.lock();
        if unsent.at == last {
            unsent.page = None;
            return;
        }
        last = unsent.at;
    }
}

impl Body for PageBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Unsent { page, at } = &mut *self.0.lock();
        let Some(page) = page else { return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into()))) };
        let part = page.bytes[*at..].chunks(PART_BYTES).next().map(Bytes::copy_from_slice);
        *at += part.as_ref().map_or(0, Bytes::len);
        Poll::Ready(part.map(|part| Ok(Frame::data(part))))
    }

    fn size_hint(&self) -> SizeHint {
        let Unsent { page, at } = &*self.0.lock();
        page.as_ref().map(|page| SizeHint::with_exact((page.bytes.len() - at) as u64)).unwrap_or_default()
    }
}

type ResponseBody = Either<Full<Bytes>, PageBody>;

#[derive(Clone)]
struct PageWriter {
    table: SharedTable,
    limits: Limits,
    options: PageOptions,
    budget: Budget,
    clock: telemetry::SteadyClock,
}

impl PageWriter {
    fn write_to(&self, format: Format, out: impl Write) -> io::Result<()> {
        let mut out = io::BufWriter::with_capacity(PART_BYTES, out);
        let mut table = self.table.lock();
        table.sweep(self.limits, self.clock.now_ms());
        table.write(format, &self.options, |part| out.write_all(part))?;
        out.flush()
    }

    /// Encodes the table. This blocks the thread.
    fn page(&self, format: Format, is_compressed: bool) -> io::Result<Page> {
        let mut page = Page { bytes: Vec::new(), memory: self.budget.permit(BudgetShare::Scrape) };
        if !is_compressed {
            return self.write_to(format, &mut page).map(|()| page);
        }
        let mut encoder = GzEncoder::new(page, flate2::Compression::fast());
        self.write_to(format, &mut encoder)?;
        encoder.finish()
    }
}

struct Offering {
    id: DestinationId,
    store: Store,
    authorizer: Authorizer,
    writer: PageWriter,
    /// Its single permit lets one scrape at a time write a page.
    turn: Arc<Semaphore>,
    /// The synced end of the WAL when the listener began.
    began_at: u64,
    /// This is set once the cursor of delivery has reached `began_at`.
    has_caught_up: OnceLock<()>,
}

fn plain(status: StatusCode, text: &str) -> Response<ResponseBody> {
    let mut response = Response::new(Either::Left(Full::from(format!("{text}\n"))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

impl Offering {
    async fn catch_up(&self) {
        let position = || self.store.log(Signal::Metrics)?.log.cursor(&self.id).map(|cursor| cursor.seq);
        while self.has_caught_up.get().is_none() && position().is_none_or(|seq| seq < self.began_at) {
            tokio::time::sleep(CATCH_UP_POLL).await;
        }
        self.has_caught_up.get_or_init(|| ());
    }

    async fn show(&self, request: &Request<()>) -> Result<Response<ResponseBody>, RequestError> {
        self.authorizer.admit(request.headers())?;
        if request.uri().path() != OFFER_PATH {
            return Ok(plain(StatusCode::NOT_FOUND, "the metrics are at /metrics"));
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "use GET");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Ok(response);
        }

        let unready = |why: &dyn ToString| RequestError::Unready(why.to_string());
        let caught_up = tokio::time::timeout(CATCH_UP_TIMEOUT, self.catch_up()).await;
        caught_up.map_err(|_| unready(&"the stored metrics are still being read"))?;

        let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let format = negotiate(header(ACCEPT));
        let is_compressed = header(ACCEPT_ENCODING).split(',').any(|coding| coding.trim() == "gzip");
        let turn = self.turn.clone().acquire_owned().await;
        let writer = self.writer.clone();
        let write = move || {
            // The thread holds the permit, because it keeps writing even if the scraper disconnects.
            let _turn = turn;
            writer.page(format, is_compressed)
        };
        let page = tokio::task::spawn_blocking(write).await.map_err(|error| unready(&error))?;
        let page = page.map_err(|error| unready(&error))?;

        let mut response = Response::new(Either::Right(PageBody::new(page)));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
        if is_compressed {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(response)
    }
}

impl Handler for Offering {
    type Body = ResponseBody;

    fn source(_: &str) -> Source {
        Source::Scrapers
    }

    async fn respond(&self, _: Source, _: IpAddr, request: Request<Incoming>) -> Response<ResponseBody> {
        let request = request.map(drop);
        self.show(&request)
            .await
            .unwrap_or_else(|error| error.text_response(self.authorizer.scheme()).map(Either::Left))
    }
}

/// The listener of one destination.
#[derive(PartialEq)]
pub(crate) struct OfferListener {
    name: String,
    settings: OfferSettings,
}

impl OfferListener {
    pub(crate) fn all(config: &Config) -> impl Iterator<Item = OfferListener> {
        config.send.offers().map(|(name, offer)| OfferListener { name: name.clone(), settings: offer.settings.clone() })
    }
}

impl Component for OfferListener {
    type Services = ListenerServices;
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        format!("send.prometheus.{}.listen", self.name)
    }

    fn prepare(&self, services: &ListenerServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let OfferListener { name, settings } = self;
        let ListenerServices { storage: Storage { store, offers, .. }, budget, context, .. } = services;
        let receiver = settings.receiver(name);
        let writer = PageWriter {
            table: offers.table(name),
            clock: store.telemetry().clock().clone(),
            limits: settings.limits(),
            options: settings.page_options(),
            budget: budget.clone(),
        };
        let offering = Offering {
            id: DestinationId::new(DestinationKind::Prometheus.name(), name),
            store: store.clone(),
            authorizer: Authorizer::new(&receiver, &context.refused_senders),
            writer,
            turn: Arc::new(Semaphore::new(1)),
            began_at: store.log(Signal::Metrics).map_or(0, |metrics| metrics.log.stats().synced_seq),
            has_caught_up: OnceLock::new(),
        };
        let key = self.name();
        let addresses = [(key.as_str(), settings.listen)];
        let max_age = Some(receiver.max_connection_age);
        let service = Http(Arc::new(offering));
        let bound =
            listener::bind_tcp(&receiver.access, &addresses, receiver.max_connections, max_age, context, service)?;
        Ok(services.serve(bound, stop, |local| component::Endpoint {
            remark: " (for scraping)",
            ..local.endpoint(local.url() + OFFER_PATH, "metrics")
        }))
    }
}
