"""Metrics pages and target lists of unusual size or form. The parsers have their own comparison in e2e/compare."""

from dataclasses import replace
from pathlib import Path

from testkit.messages import MetricFamily, encode_with_length, to_labels
from testkit.net import Json

from .case import Case, response, scraping, serve

UTF8_PAGE = '{"http.requests", "peer.name"="Köln"} 1\nplain{"größe"="2"} 2\n'
CREATED_PAGE = """# TYPE "http.größe" counter
{"http.größe_total","peer.name"="Köln"} 3
{"http.größe_created","peer.name"="Köln"} 1.7e9
# TYPE wait histogram
wait_bucket{le="+Inf"} 2
wait_count 2
wait_sum 1
wait_created 1.7e9
# EOF
"""
OPENMETRICS = b"Content-Type: application/openmetrics-text; version=1.0.0; escaping=allow-utf-8\r\n"
PROTOBUF = (
    b"Content-Type: application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited\r\n"
)


def with_start_time() -> bytes:
    """Returns a counter with UTF-8 names and a start time, in protobuf."""
    counter = {"value": 3, "created_timestamp": {"seconds": 1_700_000_000}}
    metric = {"label": to_labels({"peer.name": "Köln"}), "counter": counter}
    return encode_with_length(MetricFamily, name="http.größe_total", type=MetricFamily.COUNTER, metric=[metric])


def page(name: str, content: str, is_up: bool = True, **settings: Json) -> Case:
    return scraping(f"page-{name}", serve(response(body=content.encode())), is_up=is_up, **settings)


def wide(labels: int) -> str:
    return "x 1\nkube_node_labels{" + ",".join(f'label_{n}="true"' for n in range(labels)) + "} 1\n"


def listed(directory: Path, name: str, content: str) -> Case:
    (directory / name).write_text(content.replace("TARGET", serve(response())))
    return Case(f"file-{name}", {"file_sd_configs": [{"files": [str(directory / name)]}]})


def cases(directory: Path) -> list[Case]:
    proxy = serve(lambda request: response() if b"dTpwQHNz" in request else response(status=b"HTTP/1.1 407 No"))
    return [
        page("130-labels", wide(130)),
        page("2000-labels", wide(2000)),
        page("label-limit", wide(130), False, label_limit=100),
        page("long-value", f'x 1\ny{{a="{"v" * 200_000}"}} 1\n'),
        page("long-name", f"{'n' * 20_000} 1\n"),
        page("long-help", f"# HELP x {'h' * 200_000}\nx 1\n"),
        page("utf-8-names", UTF8_PAGE, metric_name_validation_scheme="utf8"),
        scraping("page-created", serve(response(body=CREATED_PAGE.encode(), kind=OPENMETRICS))),
        scraping("page-start-time", serve(response(body=with_start_time(), kind=PROTOBUF))),
        page("openmetrics-types", '# TYPE a_info info\na_info 1\n# TYPE b stateset\nb{b="on"} 1\n', False),
        scraping("page-text-as-protobuf", serve(response(body=b"# TYPE x gauge\nx 1\n", kind=PROTOBUF)), is_up=False),
        page("every-100-ms", "x 1\n", scrape_interval="100ms", scrape_timeout="100ms"),
        listed(
            directory,
            "nulls.json",
            '[{"targets": ["TARGET"], "labels": {"site": null, "rack": ""}}, {"targets": null}]',
        ),
        listed(directory, "empty.yaml", "- targets: [ TARGET ]\n  labels:\n- targets:\n- labels: { site: a }\n"),
        replace(
            scraping("proxy-with-password", "meter.invalid:9100", proxy_url=f"http://u:p%40ss@{proxy}"),
            proxy_password="p@ss",
        ),
    ]
