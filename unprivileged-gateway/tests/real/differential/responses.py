"""Unusual HTTP responses of embedded devices. Each carries the sample `x 1`."""

import gzip

from .case import PAGE, TYPE, Case, response, scraping, serve

GZIPPED = gzip.compress(PAGE, mtime=0)
CHUNKED = b"HTTP/1.1 200 OK\r\n" + TYPE + b"Transfer-Encoding: chunked\r\n\r\n"


def moved(location: bytes, status: bytes = b"302 Found") -> bytes:
    return response(b"Location: " + location + b"\r\n", b"HTTP/1.1 " + status, b"<a>moved</a>")


PLAIN = response()

# Prometheus scrapes these.
ACCEPTED: dict[str, bytes] = {
    "blank-before-colon": response(b"Server : meter\r\n"),
    "blank-in-name": response(b"Device Name: meter\r\n"),
    "blank-before-colon-of-length": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length : 2\r\n\r\n" + PAGE,
    "blank-before-colon-of-encoding": response(b"Content-Encoding : gzip\r\n"),
    "no-blank-after-colon": b"HTTP/1.1 200 OK\r\nContent-Type:text/plain\r\nContent-Length:4\r\n\r\n" + PAGE,
    "blanks-around-length": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length: \t 004 \t\r\n\r\n" + PAGE,
    "upper-case-names": b"HTTP/1.1 200 OK\r\nCONTENT-TYPE: TEXT/PLAIN\r\nCONTENT-LENGTH: 4\r\n\r\n" + PAGE,
    "empty-value": response(b"Server:\r\n"),
    "folded": response(b"Server: power\r\n meter\r\n\tand more\r\n"),
    "folded-length": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length:\r\n 4\r\n\r\n" + PAGE + b"rest",
    "folded-type": response(kind=b"Content-Type: text/plain;\r\n version=0.0.4\r\n"),
    "line-of-blanks": response(b"Server: meter\r\n \r\n"),
    "two-blanks-in-status": response(status=b"HTTP/1.1  200  OK"),
    "no-reason": response(status=b"HTTP/1.1 200"),
    "empty-reason": response(status=b"HTTP/1.1 200 "),
    "odd-reason": response(status=b"HTTP/1.1 200 Alles gr\xfcn \x01\x7f"),
    "http-1.0": response(status=b"HTTP/1.0 200 OK"),
    "http-1.2": response(status=b"HTTP/1.2 200 OK"),
    "http-2.0": response(status=b"HTTP/2.0 200 OK"),
    "http-0.9": response(status=b"HTTP/0.9 200 OK"),
    "http-1.0-claims-chunks": response(b"Transfer-Encoding: chunked\r\n", b"HTTP/1.0 200 OK"),
    "bare-lf": PLAIN.replace(b"\r\n", b"\n"),
    "mixed-line-ends": b"HTTP/1.1 200 OK\nContent-Type: text/plain\r\nContent-Length: 4\n\r\n" + PAGE,
    "120-headers": response(b"".join(b"X-%d: a\r\n" % n for n in range(120))),
    "20000-headers": response(b"".join(b"X-%d: a\r\n" % n for n in range(20000))),
    "header-of-100-kb": response(b"Set-Cookie: " + b"a" * 100_000 + b"\r\n"),
    "header-of-600-kb": response(b"Set-Cookie: " + b"a" * 600_000 + b"\r\n"),
    "name-of-100-kb": response(b"a" * 100_000 + b": a\r\n"),
    "latin-1-value": response(b"Server: Z\xe4hler\r\n"),
    "utf-8-value": response("Server: Zähler\r\n".encode()),
    "charset-as-encoding": response(b"Content-Encoding: UTF-8\r\n"),
    "encoding-none": response(b"Content-Encoding: none\r\n"),
    "encoding-identity": response(b"Content-Encoding: identity\r\n"),
    "encoding-deflate-but-plain": response(b"Content-Encoding: deflate\r\n"),
    "encoding-upper-gzip-but-plain": response(b"Content-Encoding: GZIP\r\n"),
    "two-encodings": response(b"Content-Encoding: gzip\r\nContent-Encoding: UTF-8\r\n", body=GZIPPED),
    "no-type": response(kind=b""),
    "type-html": response(kind=b"Content-Type: text/html\r\n"),
    "type-with-odd-parameters": response(kind=b"Content-Type: text/plain;; charset\r\n"),
    "type-with-latin-1": response(kind=b"Content-Type: text/plain; device=Z\xe4hler\r\n"),
    "two-types": response(b"Content-Type: application/openmetrics-text\r\n"),
    "protobuf-without-parameters": response(
        kind=b"Content-Type: application/vnd.google.protobuf\r\n",
        body=b"\x12\n\x01x\x18\x01\x22\x0b\x12\x09\x09\0\0\0\0\0\0\xf0\x3f",
    ),
    "until-close": b"HTTP/1.1 200 OK\r\n" + TYPE + b"\r\n" + PAGE,
    "until-close-despite-keep-alive": b"HTTP/1.0 200 OK\r\n" + TYPE + b"Connection: keep-alive\r\n\r\n" + PAGE,
    "no-headers": b"HTTP/1.0 200 OK\r\n\r\n" + PAGE,
    "no-final-newline": response(body=b"x 1"),
    "repeated-length": response(b"Content-Length: 4\r\n"),
    "length-beside-chunks": b"HTTP/1.1 200 OK\r\n"
    + TYPE
    + b"Content-Length: 99\r\nTransfer-Encoding: Chunked\r\n\r\n4\r\nx 1\n\r\n0\r\n\r\n",
    "chunk-extensions": CHUNKED + b'2;a=b\r\nx \r\n2;c="d;e"\r\n1\n\r\n0;last\r\n\r\n',
    "chunk-sizes-padded": CHUNKED + b"0004  \r\nx 1\n\r\n0000\r\n\r\n",
    "chunks-of-one-byte": CHUNKED + b"".join(b"1\r\n%c\r\n" % byte for byte in PAGE) + b"0\r\n\r\n",
    "trailers": CHUNKED + b"4\r\nx 1\n\r\n0\r\nX-Sum: 1\r\nDevice Name : a\r\n\r\n",
    "continue-first": b"HTTP/1.1 100 Continue\r\n\r\n" + PLAIN,
    "hints-first": b"HTTP/1.1 102 Processing\r\n\r\n" * 8
    + b"HTTP/1.1 103 Early Hints\r\nContent-Encoding: gzip\r\n\r\n"
    + PLAIN,
    "bytes-after-body": PLAIN + b"\r\n\r\n\0rest",
    "bytes-after-chunks": CHUNKED + b"4\r\nx 1\n\r\n0\r\n\r\n\r\n",
    "response-twice": PLAIN * 2,
    "keep-alive-but-closes": response(b"Connection: keep-alive\r\nKeep-Alive: timeout=60\r\n"),
    "upgrade-offered": response(b"Connection: Upgrade\r\nUpgrade: h2c\r\n"),
    "gzip": response(b"Content-Encoding: gzip\r\n", body=GZIPPED),
    "gzip-members": response(
        b"Content-Encoding: gzip\r\n", body=b"".join(gzip.compress(part, mtime=0) for part in (b"x ", b"", b"1\n"))
    ),
    "gzip-until-close": b"HTTP/1.0 200 OK\r\n" + TYPE + b"Content-Encoding: gzip\r\n\r\n" + GZIPPED,
    "gzip-with-name": response(
        b"Content-Encoding: gzip\r\n", body=GZIPPED[:3] + b"\x08" + GZIPPED[4:10] + b"metrics\0" + GZIPPED[10:]
    ),
    "redirect-relative": moved(b"moved"),
    "redirect-with-dots": moved(b"../a/../moved?a=1#b", b"307 Temporary Redirect"),
    "redirect-with-blank": moved(b"/moved/a b", b"301 Moved"),
    "redirect-with-utf-8": moved("/moved/zähler".encode(), b"303 See Other"),
    "redirect-long": moved(b"/" + b"a" * 3000 + b"/../moved", b"308 Permanent Redirect"),
}

# Prometheus rejects these. The gateway scrapes them, because no part of the body can be missing.
ONLY_THE_GATEWAY: dict[str, bytes] = {
    "empty-line-first": b"\r\n" + PLAIN,
    "control-character-in-value": response(b"Server: a\x01b\r\n"),
    "tab-before-colon": response(b"Server\t: meter\r\n"),
    "length-as-list": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length: 4, 4\r\n\r\n" + PAGE,
    "transfer-encoding-identity": response(b"Transfer-Encoding: identity\r\n"),
    "chunks-with-bare-lf": CHUNKED + b"4\nx 1\n\n0\n\n",
    "x-gzip": response(b"Content-Encoding: x-gzip\r\n", body=GZIPPED),
}

# Both reject these.
REFUSED: dict[str, bytes] = {
    "no-head": PAGE,
    "line-without-colon": response(b"meter\r\n"),
    "lengths-differ": response(b"Content-Length: 3\r\n"),
    "length-no-number": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length: four\r\n\r\n" + PAGE,
    "shorter-than-length": b"HTTP/1.1 200 OK\r\n" + TYPE + b"Content-Length: 5\r\n\r\n" + PAGE,
    "no-last-chunk": CHUNKED + b"4\r\nx 1\n\r\n",
    "chunk-longer-than-size": CHUNKED + b"3\r\nx 12\r\n0\r\n\r\n",
    "gzip-but-plain": response(b"Content-Encoding: gzip\r\n"),
    "gzip-with-trailing-bytes": response(b"Content-Encoding: gzip\r\n", body=GZIPPED + b"\r\n"),
    "gzip-unannounced": response(body=GZIPPED),
    "status-206": response(status=b"HTTP/1.1 206 Partial Content"),
}


def case(name: str, raw: bytes, is_up: bool) -> Case:
    address = serve(lambda request: PLAIN if request.startswith(b"GET /moved") else raw)
    return scraping(
        f"http-{name.removeprefix('http-')}", address, is_up=is_up, fallback_scrape_protocol="PrometheusText0.0.4"
    )


def cases() -> list[Case]:
    return [case(name, raw, name in ACCEPTED) for name, raw in (ACCEPTED | ONLY_THE_GATEWAY | REFUSED).items()]
