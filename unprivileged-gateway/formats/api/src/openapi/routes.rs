//! The table of routes, with their parameters, responses and errors.

use super::{Document, Operation};
use crate::parameters::*;
use crate::*;
use schemars::JsonSchema;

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
        .parameters::<StatusParameters>()
        .json::<StatusResponse>();
    api.route("GET /api/v1/problems", "Lists what is not collected or delivered, on all nodes.")
        .parameters::<ProblemsParameters>()
        .json::<ProblemsResponse>();
    api.route("GET /api/v1/why", "Says what has become of the records of a pod, service, file, target or trace.")
        .parameters::<WhyParameters>()
        .json::<WhyResponse>();
    api.route("GET /api/v1/search/why", "Internal: returns what a node knows about such records.")
        .parameters::<WhyParameters>()
        .json::<WhyFacts>();
    api.route("GET /api/v1/search/activity", "Internal: returns what a member's listeners have received.")
        .json::<ActivityResponse>();
    api.route("GET /api/v1/status/node", "Internal: returns a node's part of the status of all nodes.")
        .json::<NodeHealth>();
    api.route("GET /api/v1/events", "Streams the status every second, and new traces and log lines.")
        .parameters::<EventsParameters>()
        .status(200, "Server-sent events. The schema describes the data of one event.")
        .content::<EventData>(200, "text/event-stream")
        .errors(&[(503, "Too many event streams are open.")]);
    api.route("GET /api/v1/history", "Returns the data of the overview's charts.")
        .parameters::<HistoryParameters>()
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
        .parameters::<LogLevelParameters>()
        .json::<LogLevelResponse>();
    api.route("GET /api/v1/usage", "Returns the volume of each sender.")
        .parameters::<UsageParameters>()
        .json::<UsageResponse>();
    api.route("GET /api/v1/usage/causes", "Returns what each destination gets, by sender and by cause.")
        .parameters::<CausesParameters>()
        .json::<UsageCauses>();
    api.route("GET /api/v1/usage/rule", "Writes a rule for one cause, and tries it on the stored records.")
        .parameters::<RuleParameters>()
        .json::<RuleOffer>();
    api.route("GET /api/v1/search/usage", "Internal: returns a node's part of the causes or of the effect of a rule.")
        .parameters::<SurveyParameters>()
        .status(200, "The sums, in MessagePack.");
    api.route("GET /api/v1/targets", "Lists the scrape jobs and targets.")
        .parameters::<TargetsParameters>()
        .json::<TargetsResponse>();
    api.route("GET /api/v1/targets/relabeling", "Returns a target's labels after each relabelling rule.")
        .parameters::<TargetParameters>()
        .json::<RelabelingResponse>()
        .errors(&[NO_TARGET]);
    api.route("POST /api/v1/targets/response", "Fetches a target and returns its response.")
        .parameters::<TargetParameters>()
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
        .parameters::<OwnerParameters>()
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
        .parameters::<FleetParameters>()
        .json::<FleetResponse>();
    for (route, summary) in [
        ("POST /api/v1/edges/remove", "Removes an edge from the list, until it connects again."),
        ("POST /api/v1/edges/revoke", "Ends the connections of an edge, and refuses its certificates for good."),
    ] {
        api.route(route, summary)
            .parameters::<EdgeParameters>()
            .json::<EdgeChange>()
            .errors(&[(404, "No edge has that name.")]);
    }
    api.route("POST /api/v1/fleet/{id}", "Receives the report of a node.")
        .in_path("id", Kind::Text, "The node ID as 32 hexadecimal digits.")
        .body::<NodeReport>()
        .status(204, "The report was recorded.")
        .status(101, "The connection now carries TLS (`Upgrade: bulkhead-fleet/1`) or queries (`bulkhead-query/1`).")
        .errors(&[(413, "The report is larger than 16 KiB.")]);
}

fn queries(api: &mut Document) {
    api.route("GET /api/v1/logs", "Searches the log lines in the local view.")
        .parameters::<LogsParameters>()
        .json::<LogsResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/logs/around", "Returns a line of the local view with its neighbours in its file or stream.")
        .parameters::<AroundParameters>()
        .json::<AroundResponse>()
        .errors(&[(404, "The line is not in the local view."), NO_VIEW]);
    api.route(
        "GET /api/v1/patterns",
        "Counts the lines of the local view by pattern. With `scope`, it equals `search/patterns`.",
    )
    .parameters::<PatternsParameters>()
    .json::<PatternsResponse>()
    .errors(&[NO_VIEW]);
    api.route("GET /api/v1/services", "Returns the rates, errors and latency of each service.")
        .parameters::<ServicesParameters>()
        .json::<ServicesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/service", "Returns the routes, calls, exceptions and statements of one service.")
        .parameters::<ServiceParameters>()
        .json::<ServiceResponse>()
        .errors(&[(404, "The service or the route has no records in that time."), NO_VIEW]);
    api.route("GET /api/v1/service/changes", "Compares two time ranges or two versions of a service.")
        .parameters::<ChangesParameters>()
        .json::<ChangesResponse>()
        .errors(&[(404, "The service or a version has no records in that time.")]);
    api.route("GET /api/v1/service/replicas", "Returns the cores, memory and restarts of each replica of a service.")
        .parameters::<ReplicasParameters>()
        .json::<ReplicasResponse>();
    api.route("GET /api/v1/service_map", "Returns who calls whom, and where errors and delays begin.")
        .parameters::<FiguresParameters>()
        .json::<ServiceMapResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/traces", "Searches the traces in the local view.")
        .parameters::<TracesParameters>()
        .json::<TracesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/traces/{id}", "Returns the spans of a trace in the local view.")
        .in_path("id", Kind::Text, "A trace ID of 32 hexadecimal digits.")
        .json::<TraceResponse>()
        .errors(&[(404, "The trace is not in the local view."), NO_VIEW]);
    api.route("GET /api/v1/series", "Lists the metrics in the local view.")
        .parameters::<SeriesParameters>()
        .json::<SeriesResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/query_range", "Returns the points of the matching series in the local view.")
        .parameters::<RangeParameters>()
        .json::<RangeResponse>()
        .errors(&[NO_VIEW]);
    api.route("GET /api/v1/processes", "Lists the processes in the local view by CPU time.")
        .parameters::<ProfileParameters>()
        .json::<ProcessesResponse>()
        .errors(&[NO_VIEW]);
    profile::<ProfileResponse>(api.route("GET /api/v1/profile", "Merges the matching profiles in the local view."))
        .parameters::<ProfileParameters>()
        .errors(&[(404, "No samples match, and the format is `folded` or `pprof`."), NO_VIEW]);
    profile::<ProfileResponse>(api.route("GET /api/v1/stored/profile", "Merges the matching profiles in the WAL."))
        .parameters::<ProfileParameters>()
        .errors(&[(404, "The gateway stores no profiles, or no samples match and the format is not `json`.")]);
    api.route("GET /api/v1/stored/logs", "Returns the matching log lines of the WAL in order of arrival.")
        .parameters::<StoredLogsParameters>()
        .json::<StoredPage<LogLine>>()
        .errors(&[NOT_STORED]);
    api.route("GET /api/v1/stored/spans", "Returns the matching spans of the WAL in order of arrival.")
        .parameters::<StoredSpansParameters>()
        .json::<StoredPage<Span>>()
        .errors(&[NOT_STORED]);
}

fn searches(api: &mut Document) {
    api.route("GET /api/v1/search/logs", "Searches the log lines in the WALs of all nodes.")
        .parameters::<SearchLogsParameters>()
        .json::<SearchPage<LogLine>>();
    api.route("GET /api/v1/search/spans", "Searches the spans in the WALs of all nodes, or returns those of a trace.")
        .parameters::<SearchSpansParameters>()
        .json::<SearchPage<Span>>();
    api.route(
        "GET /api/v1/search/traces",
        "Lists the traces of the matching spans. Two pages may list the same trace.",
    )
    .parameters::<SearchSpansParameters>()
    .json::<SearchPage<TraceSummary>>();
    api.route("GET /api/v1/search/part", "Internal: returns a node's part of a page to the node that merges it.")
        .parameters::<PartParameters>()
        .status(200, "The records with their keys.");
    api.route("GET /api/v1/search/processes", "Lists the processes of all nodes by CPU time.")
        .parameters::<SearchProfileParameters>()
        .json::<ProcessesSearch>();
    profile::<ProfileSearch>(api.route("GET /api/v1/search/profile", "Merges the matching profiles of all nodes."))
        .parameters::<SearchProfileParameters>()
        .errors(&[(404, "No samples match, and the format is `folded` or `pprof`.")]);
}

fn counts(api: &mut Document) {
    api.route("GET /api/v1/search/count", "Counts the matching lines or spans of all nodes, by fields and over time.")
        .parameters::<CountParameters>()
        .json::<CountResponse>();
    api.route("GET /api/v1/search/patterns", "Counts the matching lines of all nodes by pattern.")
        .parameters::<PatternsParameters>()
        .json::<PatternsResponse>();
    api.route("GET /api/v1/search/terms", "Explains how the text of a search is understood.")
        .parameters::<TermsParameters>()
        .json::<SearchTerms>();
    api.route("GET /api/v1/search/fields", "Lists the fields of the matching lines or spans with their top values.")
        .parameters::<FieldsParameters>()
        .json::<FieldsResponse>();
    api.route("GET /api/v1/search/selection", "Compares the matching spans with the normal ones of the same names.")
        .parameters::<SelectionParameters>()
        .json::<SelectionResponse>();
    api.route("GET /api/v1/search/round", "Internal: returns what a node has counted in one round.")
        .parameters::<RoundParameters>()
        .status(200, "The sums, in MessagePack.");
}

fn profile<T: JsonSchema>(operation: Operation<'_>) -> Operation<'_> {
    operation.json::<T>().content::<String>(200, "text/plain").content::<String>(200, "application/octet-stream")
}

fn sampling(api: &mut Document) {
    api.route("GET /api/v1/sampling/trace", "Says whether tail sampling has sent a trace, and by which policy.")
        .parameters::<DecisionParameters>()
        .json::<TraceDecisions>();
    api.route("GET /api/v1/sampling/preview", "Tries policies of tail sampling on the stored traces.")
        .parameters::<PreviewParameters>()
        .json::<SamplingPreview>();
}

fn releases(api: &mut Document) {
    let not_configured = (409, "No destination of any node holds records back.");
    api.route("POST /api/v1/release", "Sends held-back records of a trace or a rule, or others in a time range.")
        .parameters::<ReleaseParameters>()
        .json::<ReleaseResponse>()
        .errors(&[not_configured]);
    api.route("POST /api/v1/release/archive", "Sends the records of a time range from an archive to backends.")
        .parameters::<ArchiveReleaseParameters>()
        .json::<ReleaseResponse>()
        .errors(&[
            (404, "There is no such archive."),
            (409, "No destination can get them, or another release is running."),
        ]);
    api.route("POST /api/v1/release/archive/cancel", "Ends the release from an archive that this gateway runs.")
        .json::<ReleaseResponse>()
        .errors(&[(404, "None is running.")]);
    api.route("POST /api/v1/release/alertmanager", "Releases the records that the labels of firing alerts select.")
        .parameters::<AlertParameters>()
        .body::<AlertNotification>()
        .json::<AlertReleaseResponse>()
        .errors(&[not_configured, (503, "A node has not finished, and an alert is under 15 minutes old.")]);
}

fn wal(api: &mut Document) {
    api.route("GET /api/v1/wal/stats", "Returns the sizes and backlogs of the WALs.").json::<WalStatsResponse>();
    api.route("POST /api/v1/wal/verify", "Reads every record and reports damage.").json::<VerifyResponse>();
    api.route("GET /api/v1/wal/export/{log}", "Returns about 1 MiB of a WAL's frames.")
        .parameters::<ExportParameters>()
        .in_path("log", Kind::Text, "The name of the WAL.")
        .json::<ExportResponse>()
        .errors(&[(404, "There is no such WAL.")]);
    api.route("GET /api/v1/wal/quarantine", "Lists the quarantined items.")
        .parameters::<QuarantineParameters>()
        .json::<QuarantineResponse>();
    api.route("GET /api/v1/wal/quarantine/{id}", "Returns a quarantined item with its payload.")
        .in_path("id", Kind::Integer, "The item's ID.")
        .json::<QuarantineItemResponse>()
        .errors(&[(404, "There is no such item.")]);
    api.route("POST /api/v1/wal/quarantine/replay", "Sends quarantined items to their destinations again.")
        .parameters::<QuarantineSelection>()
        .json::<QuarantineReplayResponse>()
        .errors(&[REPLAYING]);
    api.route("POST /api/v1/wal/quarantine/purge", "Deletes quarantined items permanently.")
        .parameters::<PurgeParameters>()
        .json::<PurgeResponse>()
        .errors(&[REPLAYING]);
    api.route("POST /api/v1/wal/replay/{kind}/{name}", "Sends retained records to a destination again.")
        .parameters::<ReplayParameters>()
        .destination_in_path()
        .json::<ReplayResponse>()
        .errors(&[(404, "The destination is unknown, or its kind does not support replays."), REPLAYING]);
    api.route("POST /api/v1/wal/set-aside/{kind}/{name}", "Quarantines the records that a destination fails on.")
        .destination_in_path()
        .json::<SetAsideResponse>()
        .errors(&[NO_DESTINATION, (409, "The destination is not failing on any record.")]);
    api.route("POST /api/v1/wal/purge", "Deletes the delivered records of a signal, and their indexes.")
        .parameters::<SignalPurgeParameters>()
        .json::<SignalPurgeResponse>()
        .errors(&[REPLAYING]);
    api.route("POST /api/v1/wal/forget/{kind}/{name}", "Deletes the backlog of a removed destination.")
        .parameters::<ForgetParameters>()
        .destination_in_path()
        .json::<ForgetResponse>()
        .errors(&[NO_DESTINATION, (409, "The destination is still configured, or its WAL is not open.")]);
}
