//! The parameters of the routes that search and count records.

use super::{LabelValues, Scope};

choices!(
    pub enum SpanStatus {
        Error = "error",
    }

    pub enum LineSort {
        Arrival = "arrival",
        Time = "time",
    }

    pub enum TraceSort {
        Newest = "newest",
        Slowest = "slowest",
    }

    pub enum PageOrder {
        Newest = "newest",
        Oldest = "oldest",
    }

    pub enum ProfileKind {
        Cpu = "cpu",
        OffCpu = "off_cpu",
    }

    pub enum ProfileFormat {
        Json = "json",
        Folded = "folded",
        Pprof = "pprof",
    }

    pub enum CountedRecords {
        Lines = "lines",
        Spans = "spans",
        Requests = "requests",
        Listed = "listed",
    }

    pub enum FieldRecords {
        Lines = "lines",
        Spans = "spans",
    }

    pub enum PartRecords {
        Lines = "lines",
        Spans = "spans",
        BriefSpans = "brief_spans",
        Outlines = "outlines",
        SpanOutlines = "span_outlines",
        Profiles = "profiles",
        Processes = "processes",
    }

    pub enum SumKind {
        Patterns = "patterns",
        Services = "services",
    }
);

parameters!(
    /// The filters that apply to lines and to spans.
    pub struct RecordFilter {
        /// A search, such as `timeout OR refused`, `status>=500` or `"a phrase" -health`.
        pub q: String,
        /// The name of a service. For lines there may be several, separated by commas.
        pub service: String,
        /// A Kubernetes namespace.
        pub namespace: String,
        /// The name of a pod.
        pub pod: String,
        /// The start of the time range.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
    }

    pub struct LineFilter {
        /// Levels, separated by commas.
        pub level: Vec<String>,
        /// A trace ID of 32 hexadecimal digits.
        pub trace_id: String,
        /// The `filter` of a pattern.
        pub pattern: String,
        /// The exact value of the label or metadata NAME. There may be several such parameters.
        #[parameter(name = "label.NAME")]
        pub labels: LabelValues,
    }

    pub struct SpanFilter {
        /// `error` selects failed spans.
        pub status: Option<SpanStatus>,
        /// The minimum duration of a span.
        pub min_ms: Option<f64>,
    }

    pub struct PageParameters {
        /// The default is `newest`.
        pub order: Option<PageOrder>,
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// The `next` of the previous page.
        pub cursor: String,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
        /// The name of an archive, which is searched instead of the nodes.
        pub archive: String,
    }

    pub struct EventsParameters {
        /// Adds `logs` events for the lines that match the other parameters.
        pub logs: bool,
        pub filter: RecordFilter,
        pub lines: LineFilter,
    }

    pub struct LogsParameters {
        pub filter: RecordFilter,
        pub lines: LineFilter,
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// Selects lines that arrived before the line with this ID.
        pub before: String,
        /// `time` sorts the returned lines by their timestamps instead of their arrival.
        pub sort: Option<LineSort>,
    }

    pub struct AroundParameters {
        /// The ID of a line from an earlier response.
        #[parameter(is_required = true)]
        pub id: String,
        /// The number of lines on each side. The default is 20, and the maximum is 500.
        pub lines: Option<usize>,
    }

    pub struct PatternsParameters {
        pub filter: RecordFilter,
        pub lines: LineFilter,
        /// The time after which the newest part of the range is returned. The default is 20,000.
        pub wait_ms: Option<u64>,
        /// The default is `node` for `patterns`, and `cluster` for `search/patterns`.
        pub scope: Option<Scope>,
    }

    pub struct TracesParameters {
        pub filter: RecordFilter,
        pub spans: SpanFilter,
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// Adds a sample of all matching traces.
        pub overview: bool,
        /// `false` omits the gateway's own traces.
        pub own: Option<bool>,
        /// The default is `newest`.
        pub sort: Option<TraceSort>,
    }

    pub struct ProfileParameters {
        /// The service of the profile or of its process's records, or a program's or script's name.
        pub service: String,
        /// A process ID.
        pub pid: Option<u32>,
        /// A pod as `NAMESPACE/POD`.
        pub pod: String,
        /// The default is `cpu`.
        pub kind: Option<ProfileKind>,
        /// The start of the time range.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
        /// The format of a merged profile. The default is `json`.
        pub format: Option<ProfileFormat>,
        /// Keeps calls from different source lines separate.
        pub lines: bool,
        /// Counts the frames of an interpreter as their caller's own time.
        pub condensed: bool,
        /// Adds the usage of the selected processes over time.
        pub timeline: bool,
        /// The time after which a search of all nodes returns the newest part of the range. The default is 20,000.
        pub wait_ms: Option<u64>,
    }

    pub struct SearchProfileParameters {
        pub profiles: ProfileParameters,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct SearchLogsParameters {
        /// Adds the other lines of the services, marked with `is_context`.
        pub context: bool,
        pub filter: RecordFilter,
        pub lines: LineFilter,
        pub page: PageParameters,
    }

    pub struct SearchSpansParameters {
        pub filter: RecordFilter,
        pub spans: SpanFilter,
        /// Trace IDs of 32 hexadecimal digits, separated by commas.
        #[parameter(name = "trace_id")]
        pub trace_ids: Vec<String>,
        pub page: PageParameters,
    }

    /// Any search, as one node asks another for its part of a page.
    pub struct PartParameters {
        /// The kind and the detail of the records.
        #[parameter(is_required = true)]
        pub records: Option<PartRecords>,
        pub page: PageParameters,
        /// Adds the other lines of the services, marked with `is_context`.
        pub context: bool,
        pub filter: RecordFilter,
        pub lines: LineFilter,
        pub spans: SpanFilter,
        /// Trace IDs of 32 hexadecimal digits, separated by commas.
        #[parameter(name = "trace_id")]
        pub trace_ids: Vec<String>,
        pub profiles: ProfileParameters,
        /// The pods of the service as `NAMESPACE/POD`, separated by commas.
        pub service_pods: Vec<String>,
    }

    pub struct ArrivalPage {
        /// The `next` of the previous page.
        pub cursor: String,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
        /// Makes `next` name this node.
        #[parameter(is_internal = true)]
        pub positions: bool,
    }

    pub struct StoredLogsParameters {
        /// Adds the other lines of the services, marked with `is_context`.
        pub context: bool,
        pub filter: RecordFilter,
        pub lines: LineFilter,
        pub page: ArrivalPage,
    }

    pub struct StoredSpansParameters {
        pub filter: RecordFilter,
        pub spans: SpanFilter,
        /// Trace IDs of 32 hexadecimal digits, separated by commas.
        #[parameter(name = "trace_id")]
        pub trace_ids: Vec<String>,
        pub page: ArrivalPage,
    }

    pub struct CountParameters {
        /// The default is `lines`. `requests` are the root, server and consumer spans, and `listed` are the spans by
        /// which a search lists traces.
        pub records: Option<CountedRecords>,
        /// Up to four fields, separated by commas, such as `service,level` or `customer.id`.
        pub by: Vec<String>,
        /// The length of a column of time.
        pub step_ms: Option<u64>,
        /// The approximate maximum number of columns, from which a round length is chosen.
        pub columns: Option<u64>,
        /// The maximum number of groups. The default is 100.
        pub limit: Option<usize>,
        pub filter: RecordFilter,
        pub lines: LineFilter,
        pub spans: SpanFilter,
        /// The time after which the newest part of the range is returned. The default is 20,000.
        pub wait_ms: Option<u64>,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    /// Any count, as one node asks another for a round.
    pub struct RoundParameters {
        /// The version of the response's format.
        pub version: String,
        /// The nodes that continue, each as `ID.CURSOR`. All nodes take part in the first round.
        pub cursors: Vec<String>,
        /// What is counted instead of groups.
        pub sums: Option<SumKind>,
        /// The start of the first column.
        pub start_ms: Option<u64>,
        /// The service whose details are counted.
        pub name: String,
        /// The route to which those details are limited.
        pub route: String,
        pub count: CountParameters,
    }

    pub struct TermsParameters {
        /// A search, such as `timeout OR refused`, `status>=500` or `"a phrase" -health`.
        pub q: String,
        /// The default is `lines`. `requests` are the root, server and consumer spans, and `listed` are the spans by
        /// which a search lists traces.
        pub records: Option<CountedRecords>,
    }

    pub struct FieldsParameters {
        /// The default is `lines`.
        pub records: Option<FieldRecords>,
        pub filter: RecordFilter,
        pub lines: LineFilter,
        pub spans: SpanFilter,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct SelectionParameters {
        pub filter: RecordFilter,
        pub spans: SpanFilter,
        /// The duration that a span must stay below.
        pub max_ms: Option<f64>,
        /// The time after which the newest part of the range is returned. The default is 20,000.
        pub wait_ms: Option<u64>,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct FiguresParameters {
        /// The start of a time range, whose stored records are counted instead of the live figures.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
        /// The number of the last minutes that the live figures cover, from 2 to 15.
        pub minutes: Option<u64>,
        /// The time after which the newest part of the range is returned. The default is 20,000.
        pub wait_ms: Option<u64>,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
    }

    pub struct ServicesParameters {
        pub figures: FiguresParameters,
        /// Asks for this node's live counts, in this version of their format.
        #[parameter(is_internal = true)]
        pub counts: String,
        /// The end of the curves in those counts.
        #[parameter(is_internal = true)]
        pub now_ms: Option<u64>,
        /// The service whose details they include.
        #[parameter(is_internal = true)]
        pub name: String,
        /// The route to which those details are limited.
        #[parameter(is_internal = true)]
        pub route: String,
    }

    pub struct ServiceParameters {
        /// The name of a service, as `/api/v1/services` lists it.
        #[parameter(is_required = true)]
        pub name: String,
        /// The name of a route, to which the requests and what is found in them are limited.
        pub route: String,
        pub figures: FiguresParameters,
    }

    pub struct ReplicasParameters {
        /// The name of a service, as `/api/v1/services` lists it.
        #[parameter(is_required = true)]
        pub name: String,
        /// The start of the time range. The default is 15 minutes before its end.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
        /// The time after which the newest part of the range is returned. The default is 20,000.
        pub wait_ms: Option<u64>,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct ChangesParameters {
        pub service: ReplicasParameters,
        /// Compares the range with the one that begins at this time.
        pub before_from_ms: Option<u64>,
        /// The end of that range. By default both are equally long.
        pub before_to_ms: Option<u64>,
        /// The later `service.version`. The default is the newest one in the range.
        pub version: String,
        /// The earlier version. The default is the last other one in the range.
        pub before_version: String,
    }

    pub struct SeriesParameters {
        /// Text that the name or the help text must contain.
        pub q: String,
        /// Selects the series whose `job` is this service.
        pub service: String,
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
    }

    pub struct RangeParameters {
        /// A selector such as `up{job="node"}`.
        #[parameter(is_required = true)]
        pub query: String,
        /// Returns the increase per second.
        pub rate: bool,
        /// Returns the sum of the series at regular times.
        pub sum: bool,
        /// Labels, separated by commas. One sum is returned for each combination of their values.
        pub by: Vec<String>,
        /// Numbers from 0 to 1, separated by commas. They are computed from summed buckets.
        pub quantiles: Vec<String>,
        /// The maximum number of points per series. The default is 300.
        pub max_points: Option<usize>,
        /// The start of the time range.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
        /// Asks for this node's samples, in this version of their format.
        #[parameter(is_internal = true)]
        pub samples: String,
    }
);

impl RecordFilter {
    pub fn between(from_ms: u64, to_ms: u64) -> RecordFilter {
        RecordFilter { from_ms: Some(from_ms), to_ms: Some(to_ms), ..RecordFilter::default() }
    }
}
