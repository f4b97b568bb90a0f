//! The table of routes, with their parameters, responses and errors.

use super::{Document, Operation, Parameter};
use crate::*;
use schemars::JsonSchema;

const TIME_RANGE: &[Parameter] =
    &[("from_ms", "integer", "The start of the time range."), ("to_ms", "integer", "The end of the time range.")];
const SEARCH: Parameter =
    ("q", "string", "A search, such as `timeout OR refused`, `status>=500` or `\"a phrase\" -health`.");
const LIMIT: Parameter = ("limit", "integer", "The maximum number of results.");
const CURSOR: Parameter = ("cursor", "string", "The `next` of the previous page.");
const CONTEXT: Parameter = ("context", "string", "`1` adds the other lines of the services, marked with `is_context`.");
const TRACE_ID: Parameter = ("trace_id", "string", "A trace ID of 32 hexadecimal digits.");
const LOG_FILTER: &[Parameter] = &[
    SEARCH,
    ("level", "string", "Levels, separated by commas."),
    ("service", "string", "Services, separated by commas."),
    TRACE_ID,
    NAMESPACE,
    POD,
    ("pattern", "string", "The `filter` of a pattern."),
    ("label.NAME", "string", "The exact value of the label or metadata NAME. There may be several such parameters."),
];
const TRACE_FILTER: &[Parameter] =
    &[SEARCH, ("service", "string", "The name of a service."), NAMESPACE, POD, STATUS, DURATION];
const PROFILE_FILTER: &[Parameter] = &[
    ("service", "string", "The service of the profile or of its process's records, or a program's or script's name."),
    ("pid", "integer", "A process ID."),
    ("pod", "string", "A pod as `NAMESPACE/POD`."),
    ("kind", "string", "`cpu` (the default) or `off_cpu`."),
];
const WIDER_SCOPE: Parameter =
    ("scope", "string", "`node` (the default), `edges` for this node and its edges, or `cluster`.");
const SCOPE: Parameter =
    ("scope", "string", "`cluster` (the default), `edges` for this node and its edges, or `node`.");
const LAST_HOUR: &[Parameter] = &[
    ("from_ms", "integer", "The start of the range of receive times. The default is an hour before its end."),
    ("to_ms", "integer", "The end of that range. The default is now."),
    SCOPE,
];
const NAMESPACE: Parameter = ("namespace", "string", "A Kubernetes namespace.");
const POD: Parameter = ("pod", "string", "The name of a pod.");
const STATUS: Parameter = ("status", "string", "`error` selects failed spans.");
const DURATION: Parameter = ("min_ms", "number", "The minimum duration of a span.");
const RECORDS: Parameter = (
    "records",
    "string",
    "`lines` (the default), `spans`, `requests` for the root, server and consumer spans, or \
    `listed` for the spans by which a search lists traces.",
);
const SERVICE_RANGE: &[Parameter] = &[
    ("from_ms", "integer", "The start of a time range, whose stored records are counted instead of the live figures."),
    TIME_RANGE[1],
    ("minutes", "integer", "The number of the last minutes that the live figures cover, from 2 to 15."),
    WAIT,
    WIDER_SCOPE,
];
const PAGING: &[Parameter] = &[("order", "string", "`newest` (the default) or `oldest`."), LIMIT, CURSOR, SCOPE];
const WAIT: Parameter =
    ("wait_ms", "integer", "The time after which the newest part of the range is returned. The default is 20,000.");
const TARGET: &[Parameter] =
    &[("scrapePool!", "string", "The target's job."), ("key!", "string", "The target's `key`.")];
const DESTINATION: &[Parameter] =
    &[("kind", "string", "The destination's kind, such as `loki`."), ("name", "string", "The destination's name.")];
const SELECTION: &[Parameter] = &[
    ("destination", "string", "Selects the items of one destination, as `KIND/NAME`."),
    ("id", "integer", "Selects one item."),
];

const NO_VIEW: (u16, &str) = (409, "The local view is disabled.");
const NOT_STORED: (u16, &str) = (404, "The gateway does not store this signal.");
const NO_TARGET: (u16, &str) = (404, "This gateway does not scrape the target.");
const NO_DESTINATION: (u16, &str) = (404, "The destination is unknown.");
const REPLAYING: (u16, &str) = (409, "A replay or a purge is in progress.");

/// The data of an event named `status`, `logs` or `traces`.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "only the schema is used")]
enum EventData {
    Status(Box<StatusResponse>),
    Logs(LogsEvent),
    Traces(TracesEvent),
}

pub(super) fn add_all(api: &mut Document) {
    health(api);
    gateway(api);
    cluster(api);
    queries(api);
    searches(api);
    counts(api);
    releases(api);
    sampling(api);
    wal(api);
}

fn health(api: &mut Document) {
    api.route("GET /-/ready", "Checks whether the gateway can accept traffic.")
        .open()
        .text(200, "The gateway is ready.")
        .text(503, "The reasons why it is not ready.");
    api.route("GET /-/healthy", "Checks whether every component works.")
        .open()
        .text(200, "The gateway is healthy.")
        .text(500, "The components that have failed.");
    api.route("GET /-/live", "Checks whether the process responds.")
        .open()
        .text(200, "The gateway is live.")
        .text(500, "The store does not respond.");
    api.route("GET /metrics", "Returns the gateway's own metrics.")
        .open()
        .text(200, "Prometheus text, OpenMetrics or protobuf, according to the Accept header.");
    api.route("POST /-/reload", "Reloads the configuration. A loopback client needs no credentials.")
        .text(200, "What the reload changed.")
        .text(400, "The errors. The previous configuration stays active.");
}

fn gateway(api: &mut Document) {
    api.route("GET /api/v1/status", "Returns the sources, WALs and destinations.")
        .parameters(&[("scope", "string", "`cluster` adds `nodes`.")])
        .json::<StatusResponse>();
    api.route("GET /api/v1/status/node", "Internal: returns a node's part of the status of all nodes.")
        .json::<NodeHealth>();
    api.route("GET /api/v1/events", "Streams the status every second, and new traces and log lines.")
        .parameters(&[("logs", "string", "`1` adds `logs` events for the lines that match the other parameters.")])
        .parameters(LOG_FILTER)
        .parameters(TIME_RANGE)
        .status(200, "Server-sent events. The schema describes the data of one event.")
        .content::<EventData>(200, "text/event-stream")
        .errors(&[(503, "Too many event streams are open.")]);
    api.route("GET /api/v1/history", "Returns the data of the overview's charts.")
        .parameters(&[("window_s", "integer", "The length of the history. The default and maximum is 900.")])
        .json::<HistoryResponse>();
    api.route("GET /api/v1/config", "Returns the active configuration.").json::<ConfigResponse>();
    api.route("POST /api/v1/config/diff", "Previews another configuration without applying it.")
        .body::<DiffRequest>()
        .json::<DiffResponse>()
        .errors(&[(422, "The configuration is invalid, or too large for a preview.")]);
    api.route("POST /api/v1/config/sample", "Shows the records that the active rules make of lines of a log.")
        .body::<SampleRequest>()
        .json::<SampleResponse>()
        .errors(&[(422, "The source or the settings are invalid, or the sample is too large.")]);
    api.route("GET /api/v1/probe", "Returns the probe's status.").json::<ProbeResponse>();
    api.route("GET /api/v1/log", "Returns the latest lines of the process log.").json::<ProcessLogResponse>();
    api.route("POST /api/v1/log", "Sets the log level until the gateway exits.")
        .parameters(&[("level!", "string", "A filter in the syntax of `gateway log-level`.")])
        .json::<LogLevelResponse>();
    api.route("GET /api/v1/usage", "Returns the volume of each sender.")
        .parameters(&[("grouped", "string", "`1` returns one row for all programs that the probe profiles.")])
        .parameters(&[("by", "string", "`service` (the default), `namespace` or `app`.")])
        .parameters(&[WIDER_SCOPE])
        .json::<UsageResponse>();
    api.route("GET /api/v1/usage/causes", "Returns what each destination gets, by sender and by cause.")
        .parameters(LAST_HOUR)
        .parameters(&[("earlier_to_ms", "integer", "The end of the range to compare with. The default is `from_ms`.")])
        .json::<UsageCauses>();
    api.route("GET /api/v1/usage/rule", "Writes a rule for one cause, and tries it on the stored records.")
        .parameters(&[
            ("action!", "string", "`hold`, `sample`, `count`, `merge`, `drop` or `sum`, or `delete` for an attribute."),
            ("destination!", "string", "The destination as `KIND/NAME`."),
            ("signal!", "string", "`logs`, `traces` or `metrics`."),
            ("name!", "string", "The name of the cause."),
            ("namespace", "string", "The namespace of the cause."),
            ("service", "string", "Its service."),
            ("level", "string", "Its level."),
            ("except", "string", "Its `except`, separated by line feeds."),
            ("percent", "number", "For `sample`, the percentage that is sent. The default is 10."),
            ("labels", "string", "For `sum`, the labels to remove, separated by commas."),
        ])
        .parameters(LAST_HOUR)
        .json::<RuleOffer>();
    api.route("GET /api/v1/search/usage", "Internal: returns a node's part of the causes or of the effect of a rule.")
        .status(200, "The sums, in MessagePack.");
    api.route("GET /api/v1/targets", "Lists the scrape jobs and targets.")
        .parameters(&[WIDER_SCOPE])
        .parameters(&[
            ("state", "string", "`active`, `dropped` or `any` (the default)."),
            ("scrapePool", "string", "The ID of a job."),
            ("health", "string", "`up`, `down` or `unknown`."),
            ("search", "string", "Words that must all occur in the labels, the URL or the error."),
            LIMIT,
            ("offset", "integer", "The number of active targets to skip."),
        ])
        .json::<TargetsResponse>();
    api.route("GET /api/v1/targets/relabeling", "Returns a target's labels after each relabelling rule.")
        .parameters(TARGET)
        .json::<RelabelingResponse>()
        .errors(&[NO_TARGET]);
    api.route("POST /api/v1/targets/response", "Fetches a target and returns its response.")
        .parameters(TARGET)
        .json::<TargetResponse>()
        .errors(&[NO_TARGET, (502, "The request to the target failed.")]);
}

fn cluster(api: &mut Document) {
    api.route("GET /api/v1/cluster", "Returns the members of the cluster.").json::<ClusterResponse>();
    api.route("GET /api/v0/web/cluster", "Equals `/api/v1/cluster`, but needs no credentials on loopback.")
        .json::<ClusterResponse>();
    api.route("GET /api/v0/web/peers", "Lists the members as Alloy does. It needs no credentials on loopback.")
        .json::<Vec<Peer>>();
    api.route("GET /api/v1/cluster/compare", "Compares the other members' views with this one's.")
        .json::<Vec<PeerViewDiff>>();
    api.route("GET /api/v1/cluster/owner", "Finds the members that scrape the matching targets.")
        .parameters(&[("labels!", "string", "A label set such as `{job=\"node\"}`.")])
        .json::<OwnersResponse>();
    let errors = [(404, "The cluster does not use this port."), (413, "The message is too large.")];
    api.route("POST /api/v1/cluster/packet", "Internal: receives a gossip packet, sealed with the cluster key.")
        .open()
        .status(204, "The packet was received.")
        .errors(&errors);
    api.route("POST /api/v1/cluster/exchange", "Internal: exchanges member lists, sealed with the cluster key.")
        .open()
        .status(200, "The sealed response.")
        .content::<String>(200, "application/octet-stream")
        .errors(&errors);
    api.route("POST /api/v1/leave", "Makes the gateway hand over its backlog and exit.")
        .status(202, "The handover has begun.")
        .content::<LeaveResponse>(202, "application/json")
        .errors(&[(409, "Clustering is disabled.")]);
    api.route("GET /api/v1/fleet", "Lists the nodes that report to this gateway.")
        .parameters(&[LIMIT])
        .json::<FleetResponse>();
    for (route, summary) in [
        ("POST /api/v1/edges/remove", "Removes an edge from the list, until it connects again."),
        ("POST /api/v1/edges/revoke", "Ends the connections of an edge, and refuses its certificates for good."),
    ] {
        api.route(route, summary)
            .parameters(&[
                ("name", "string", "The verified name of the edge."),
                ("force", "boolean", "Accept a name that no edge has used yet."),
            ])
            .json::<EdgeChange>()
            .errors(&[(404, "No edge has that name.")]);
    }
    api.route("POST /api/v1/fleet/{id}", "Receives the report of a node.")
        .parameters(&[("id", "string", "The node ID as 32 hexadecimal digits.")])
        .body::<NodeReport>()
        .status(204, "The report was recorded.")
        .status(101, "The request had `Upgrade: bulkhead-query/1`, and its connection now carries queries.")
        .errors(&[(413, "The report is larger than 16 KiB.")]);
}

fn queries(api: &mut Document) {
    api.route("GET /api/v1/logs", "Searches the log lines in the local view.")
        .parameters(LOG_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[
            LIMIT,
            ("before", "string", "Selects lines that arrived before the line with this ID."),
            ("sort", "string", "`time` sorts the returned lines by their timestamps instead of their arrival."),
        ])
        .json::<LogsResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/logs/around", "Returns a line of the local view with its neighbours in its file or stream.")
        .parameters(&[
            ("id!", "string", "The ID of the line."),
            ("lines", "integer", "The number of lines on each side. The default is 20, and the maximum is 500."),
        ])
        .json::<AroundResponse>()
        .errors(&[(404, "The line is not in the local view."), NO_VIEW]);
    api.route(
        "GET /api/v1/patterns",
        "Counts the lines of the local view by pattern. With `scope`, it equals `search/patterns`.",
    )
    .parameters(LOG_FILTER)
    .parameters(TIME_RANGE)
    .parameters(&[WIDER_SCOPE])
    .json::<PatternsResponse>()
    .errors(&[NO_VIEW]);
    api.route("GET /api/v1/services", "Returns the rates, errors and latency of each service.")
        .parameters(SERVICE_RANGE)
        .json::<ServicesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/service", "Returns the routes, calls, exceptions and statements of one service.")
        .parameters(&[
            ("name!", "string", "The name of the service."),
            ("route", "string", "The name of a route, to which the requests and what is found in them are limited."),
        ])
        .parameters(SERVICE_RANGE)
        .json::<ServiceResponse>()
        .errors(&[(404, "The service or the route has no records in that time."), NO_VIEW]);
    api.route("GET /api/v1/service/changes", "Compares two time ranges or two versions of a service.")
        .parameters(&[
            ("name!", "string", "The name of the service."),
            ("from_ms", "integer", "The start of the time range. The default is 15 minutes before its end."),
            TIME_RANGE[1],
            ("before_from_ms", "integer", "Compares the range with the one that begins at this time."),
            ("before_to_ms", "integer", "The end of that range. By default both are equally long."),
            ("version", "string", "The later `service.version`. The default is the newest one in the range."),
            ("before_version", "string", "The earlier version. The default is the last other one in the range."),
            WAIT,
            SCOPE,
        ])
        .json::<ChangesResponse>()
        .errors(&[(404, "The service or a version has no records in that time.")]);
    api.route("GET /api/v1/service/replicas", "Returns the cores, memory and restarts of each replica of a service.")
        .parameters(&[
            ("name!", "string", "The name of the service."),
            ("from_ms", "integer", "The start of the time range. The default is 15 minutes before its end."),
            TIME_RANGE[1],
            WAIT,
            SCOPE,
        ])
        .json::<ReplicasResponse>();
    api.route("GET /api/v1/service_map", "Returns who calls whom, and where errors and delays begin.")
        .parameters(SERVICE_RANGE)
        .json::<ServiceMapResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/traces", "Searches the traces in the local view.")
        .parameters(TRACE_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[
            LIMIT,
            ("overview", "string", "`1` adds a sample of all matching traces."),
            ("own", "string", "`0` omits the gateway's own traces."),
            ("sort", "string", "`newest` (the default) or `slowest`."),
        ])
        .json::<TracesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/traces/{id}", "Returns the spans of a trace in the local view.")
        .parameters(&[("id", "string", TRACE_ID.2)])
        .json::<TraceResponse>()
        .errors(&[(404, "The trace is not in the local view."), NO_VIEW]);
    api.route("GET /api/v1/series", "Lists the metrics in the local view.")
        .parameters(&[("q", "string", "Text that the name or the help text must contain."), LIMIT])
        .parameters(&[("service", "string", "Selects the series whose `job` is this service.")])
        .parameters(&[WIDER_SCOPE])
        .json::<SeriesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/query_range", "Returns the points of the matching series in the local view.")
        .parameters(&[
            ("query!", "string", "A selector such as `up{job=\"node\"}`."),
            ("rate", "string", "`1` returns the increase per second."),
            ("sum", "string", "`1` returns the sum of the series at regular times."),
            ("by", "string", "Labels, separated by commas. One sum is returned for each combination of their values."),
            ("quantiles", "string", "Numbers from 0 to 1, separated by commas. They are computed from summed buckets."),
            ("max_points", "integer", "The maximum number of points per series. The default is 300."),
        ])
        .parameters(TIME_RANGE)
        .parameters(&[WIDER_SCOPE])
        .json::<RangeResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/processes", "Lists the processes in the local view by CPU time.")
        .parameters(PROFILE_FILTER)
        .parameters(TIME_RANGE)
        .json::<ProcessesResponse>()
        .errors(&[NO_VIEW]);
    profile::<ProfileResponse>(api.route("GET /api/v1/profile", "Merges the matching profiles in the local view."))
        .parameters(&[("timeline", "string", "`1` adds the usage of the selected processes over time.")])
        .errors(&[(404, "No samples match, and the format is `folded` or `pprof`."), NO_VIEW]);
    profile::<ProfileResponse>(api.route("GET /api/v1/stored/profile", "Merges the matching profiles in the WAL."))
        .errors(&[(404, "The gateway stores no profiles, or no samples match and the format is not `json`.")]);
    api.route("GET /api/v1/stored/logs", "Returns the matching log lines of the WAL in order of arrival.")
        .parameters(&[CONTEXT])
        .parameters(LOG_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[CURSOR, WIDER_SCOPE])
        .json::<StoredPage<LogLine>>()
        .errors(&[NOT_STORED]);
    api.route("GET /api/v1/stored/spans", "Returns the matching spans of the WAL in order of arrival.")
        .parameters(TRACE_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[TRACE_ID, CURSOR, WIDER_SCOPE])
        .json::<StoredPage<Span>>()
        .errors(&[NOT_STORED]);
}

fn searches(api: &mut Document) {
    api.route("GET /api/v1/search/logs", "Searches the log lines in the WALs of all nodes.")
        .parameters(&[CONTEXT])
        .parameters(LOG_FILTER)
        .parameters(TIME_RANGE)
        .parameters(PAGING)
        .json::<SearchPage<LogLine>>();
    api.route("GET /api/v1/search/spans", "Searches the spans in the WALs of all nodes, or returns those of a trace.")
        .parameters(TRACE_FILTER)
        .parameters(&[TRACE_ID])
        .parameters(TIME_RANGE)
        .parameters(PAGING)
        .json::<SearchPage<Span>>();
    api.route(
        "GET /api/v1/search/traces",
        "Lists the traces of the matching spans. Two pages may list the same trace.",
    )
    .parameters(TRACE_FILTER)
    .parameters(TIME_RANGE)
    .parameters(PAGING)
    .json::<SearchPage<TraceSummary>>();
    api.route("GET /api/v1/search/part", "Internal: returns a node's part of a page to the node that merges it.")
        .status(200, "The records with their keys.");
    api.route("GET /api/v1/search/processes", "Lists the processes of all nodes by CPU time.")
        .parameters(PROFILE_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[WAIT, SCOPE])
        .json::<ProcessesSearch>();
    profile::<ProfileSearch>(api.route("GET /api/v1/search/profile", "Merges the matching profiles of all nodes."))
        .parameters(&[("timeline", "string", "`1` adds the usage of the selected processes in the time range.")])
        .parameters(&[WAIT, SCOPE])
        .errors(&[(404, "No samples match, and the format is `folded` or `pprof`.")]);
}

fn counts(api: &mut Document) {
    api.route("GET /api/v1/search/count", "Counts the matching lines or spans of all nodes, by fields and over time.")
        .parameters(&[
            RECORDS,
            ("by", "string", "Up to four fields, separated by commas, such as `service,level` or `customer.id`."),
            ("step_ms", "integer", "The length of a column of time."),
            ("columns", "integer", "The approximate maximum number of columns, from which a round length is chosen."),
            ("limit", "integer", "The maximum number of groups. The default is 100."),
        ])
        .parameters(LOG_FILTER)
        .parameters(&[STATUS, DURATION])
        .parameters(TIME_RANGE)
        .parameters(&[WAIT, SCOPE])
        .json::<CountResponse>();
    api.route("GET /api/v1/search/patterns", "Counts the matching lines of all nodes by pattern.")
        .parameters(LOG_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[WAIT, SCOPE])
        .json::<PatternsResponse>();
    api.route("GET /api/v1/search/terms", "Explains how the text of a search is understood.")
        .parameters(&[SEARCH, RECORDS])
        .json::<SearchTerms>();
    api.route("GET /api/v1/search/fields", "Lists the fields of the matching lines or spans with their top values.")
        .parameters(&[("records", "string", "`lines` (the default) or `spans`.")])
        .parameters(LOG_FILTER)
        .parameters(&[STATUS, DURATION])
        .parameters(TIME_RANGE)
        .parameters(&[SCOPE])
        .json::<FieldsResponse>();
    api.route("GET /api/v1/search/selection", "Compares the matching spans with the normal ones of the same names.")
        .parameters(TRACE_FILTER)
        .parameters(&[("max_ms", "number", "The duration that a span must stay below.")])
        .parameters(TIME_RANGE)
        .parameters(&[WAIT, SCOPE])
        .json::<SelectionResponse>();
    api.route("GET /api/v1/search/round", "Internal: returns what a node has counted in one round.")
        .status(200, "The sums, in MessagePack.");
}

fn profile<T: JsonSchema>(operation: Operation<'_>) -> Operation<'_> {
    operation
        .parameters(PROFILE_FILTER)
        .parameters(TIME_RANGE)
        .parameters(&[
            ("format", "string", "`json` (the default), `folded` or `pprof`."),
            ("lines", "string", "`1` keeps calls from different source lines separate."),
        ])
        .parameters(&[("condensed", "string", "`1` counts the frames of an interpreter as their caller's own time.")])
        .json::<T>()
        .content::<String>(200, "text/plain")
        .content::<String>(200, "application/octet-stream")
}

fn sampling(api: &mut Document) {
    api.route("GET /api/v1/sampling/trace", "Says whether tail sampling has sent a trace, and by which policy.")
        .parameters(&[
            TRACE_ID,
            ("ended_ms", "integer", "The end of the trace. Without it, only a kept trace is known."),
        ])
        .json::<TraceDecisions>();
    api.route("GET /api/v1/sampling/preview", "Tries policies of tail sampling on the stored traces.")
        .parameters(&[
            ("settings", "string", "The section `tail_sampling` as JSON."),
            ("from_ms", "integer", "The time from which spans count. The default is an hour ago."),
            ("part", "boolean", "Set by nodes, which ask each other for the summaries of their traces."),
            SCOPE,
        ])
        .json::<SamplingPreview>();
}

fn releases(api: &mut Document) {
    let options: &[Parameter] = &[
        ("destination", "string", "Restricts the release to one destination, as `KIND/NAME`."),
        ("dry_run", "boolean", "With `true`, the records are only counted."),
        SCOPE,
    ];
    let not_configured = (409, "No destination of any node holds records back.");
    api.route("POST /api/v1/release", "Sends held-back records of a trace or a rule, or others in a time range.")
        .parameters(&[TRACE_ID, ("service", "string", "The name of a service."), SEARCH])
        .parameters(&[("rule", "string", "The name of a rule of `hold_back`, which need not exist any more.")])
        .parameters(&[("selection", "string", "Set by nodes, in place of the other parameters.")])
        .parameters(TIME_RANGE)
        .parameters(options)
        .parameters(&[("job", "integer", "Set by nodes, which repeat a request with it until the release has ended.")])
        .json::<ReleaseResponse>()
        .errors(&[not_configured]);
    api.route("POST /api/v1/release/alertmanager", "Releases the records that the labels of firing alerts select.")
        .parameters(&[("window", "string", "The time before and after the start of an alert. The default is `5m`.")])
        .parameters(options)
        .body::<AlertNotification>()
        .json::<AlertReleaseResponse>()
        .errors(&[not_configured, (503, "A node has not finished, and an alert is under 15 minutes old.")]);
}

fn wal(api: &mut Document) {
    api.route("GET /api/v1/wal/stats", "Returns the sizes and backlogs of the WALs.").json::<WalStatsResponse>();
    api.route("POST /api/v1/wal/verify", "Reads every record and reports damage.").json::<VerifyResponse>();
    api.route("GET /api/v1/wal/export/{log}", "Returns about 1 MiB of a WAL's frames.")
        .parameters(&[("log", "string", "The name of the WAL."), ("from", "integer", "The first sequence number.")])
        .json::<ExportResponse>()
        .errors(&[(404, "There is no such WAL.")]);
    api.route("GET /api/v1/wal/quarantine", "Lists the quarantined items.")
        .parameters(&[LIMIT, ("before", "integer", "Selects items with a lower ID.")])
        .json::<QuarantineResponse>();
    api.route("GET /api/v1/wal/quarantine/{id}", "Returns a quarantined item with its payload.")
        .parameters(&[("id", "integer", "The item's ID.")])
        .json::<QuarantineItemResponse>()
        .errors(&[(404, "There is no such item.")]);
    api.route("POST /api/v1/wal/quarantine/replay", "Sends quarantined items to their destinations again.")
        .parameters(SELECTION)
        .json::<QuarantineReplayResponse>()
        .errors(&[REPLAYING]);
    api.route("POST /api/v1/wal/quarantine/purge", "Deletes quarantined items permanently.")
        .parameters(SELECTION)
        .parameters(&[("confirm", "boolean", "Without `true`, the items are only counted.")])
        .json::<PurgeResponse>()
        .errors(&[REPLAYING]);
    api.route("POST /api/v1/wal/replay/{kind}/{name}", "Sends retained records to a destination again.")
        .parameters(DESTINATION)
        .parameters(&[
            ("signal", "string", "Selects one signal."),
            ("from", "integer", "The earliest receive time, in Unix milliseconds."),
            ("to", "integer", "The end of the range of receive times, in Unix milliseconds."),
        ])
        .json::<ReplayResponse>()
        .errors(&[(404, "The destination is unknown, or its kind does not support replays."), REPLAYING]);
    api.route("POST /api/v1/wal/set-aside/{kind}/{name}", "Quarantines the records that a destination fails on.")
        .parameters(DESTINATION)
        .json::<SetAsideResponse>()
        .errors(&[NO_DESTINATION, (409, "The destination is not failing on any record.")]);
    api.route("POST /api/v1/wal/forget/{kind}/{name}", "Deletes the backlog of a removed destination.")
        .parameters(DESTINATION)
        .parameters(&[("scope", "string", "`node` (the default), `edges` for this node and its edges, or `cluster`.")])
        .parameters(&[("if_known", "boolean", "Whether it is no error that a node does not have the destination.")])
        .json::<ForgetResponse>()
        .errors(&[NO_DESTINATION, (409, "The destination is still configured, or its WAL is not open.")]);
}
