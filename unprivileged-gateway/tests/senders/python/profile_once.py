"""Sends a profile with 7 samples of 10 ms over gRPC and again over HTTP, using OpenTelemetry's generated messages.

Usage: profile_once.py HOST:PORT
"""

import http.client
import sys
import time

import grpc
from opentelemetry.proto.collector.profiles.v1development import profiles_service_pb2, profiles_service_pb2_grpc

now = time.time_ns()
resource = {"attributes": [{"key": "service.name", "value": {"string_value": "shop"}}]}
profile = {
    "sample_type": {"type_strindex": 1, "unit_strindex": 2},
    "period_type": {"type_strindex": 3, "unit_strindex": 4},
    "period": 10_000_000,
    "time_unix_nano": now,
    "duration_nano": 10**9,
    "samples": [{"stack_index": 1, "values": [5]}, {"stack_index": 1, "timestamps_unix_nano": [now, now + 1]}],
}
request = profiles_service_pb2.ExportProfilesServiceRequest(
    dictionary={
        "string_table": ["", "samples", "count", "cpu", "nanoseconds", "main", "work"],
        "mapping_table": [{}],
        "function_table": [{}, {"name_strindex": 5}, {"name_strindex": 6}],
        "location_table": [{}, {"lines": [{"function_index": 1}]}, {"lines": [{"function_index": 2, "line": 3}]}],
        "stack_table": [{}, {"location_indices": [2, 1]}],
    },
    resource_profiles=[{"resource": resource, "scope_profiles": [{"profiles": [profile]}]}],
)
profiles_service_pb2_grpc.ProfilesServiceStub(
    grpc.insecure_channel(sys.argv[1], [("grpc.enable_http_proxy", 0)])
).Export(request, timeout=60)
request.resource_profiles[0].scope_profiles[0].profiles[0].time_unix_nano += 10**9
connection = http.client.HTTPConnection(sys.argv[1])
connection.request(
    "POST", "/v1development/profiles", request.SerializeToString(), {"Content-Type": "application/x-protobuf"}
)
response = connection.getresponse()
assert response.status == 200, response.read()
