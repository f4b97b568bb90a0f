"""TLS set-ups of targets. The `openssl` program creates the certificates, as it does for most operators."""

import ssl
import warnings
from pathlib import Path

from testkit.net import Json
from testkit.process import output

from .case import PAGE, TYPE, Case, response, scraping, serve

P256 = "ec -pkeyopt ec_paramgen_curve:P-256"
P521 = "ec -pkeyopt ec_paramgen_curve:P-521"
LOOPBACK = "IP:127.0.0.1"


class Issuer:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def openssl(self, command: str) -> None:
        output("openssl", *command.split(), cwd=self.directory)

    def self_signed(self, name: str, names: str = "", key: str = P256) -> Path:
        """`openssl req -x509` marks every certificate as a CA."""
        extension = f"-addext subjectAltName={names}" if names else ""
        self.openssl(f"req -x509 -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {extension}")
        return self.directory / f"{name}.crt"

    def signed(
        self, name: str, ca: Path, names: str = LOOPBACK, key: str = P256, options: str = "", subject: str = ""
    ) -> Path:
        """Without `names` the certificate has no extension, and OpenSSL 3.0 then writes version 1."""
        self.openssl(f"req -newkey {key} -nodes -subj /CN={subject or name} -keyout {name}.key -out {name}.csr")
        if names:
            (self.directory / f"{name}.ext").write_text(
                "basicConstraints=CA:TRUE" if names == "CA" else f"subjectAltName={names}"
            )
            options += f" -extfile {name}.ext"
        self.openssl(f"x509 -req -in {name}.csr -CA {ca.name} -CAkey {ca.stem}.key -out {name}.crt {options}")
        return self.directory / f"{name}.crt"


def serving(
    certificate: Path, suites: str = "ALL", version: ssl.TLSVersion | None = None, client_ca: Path | None = None
) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(f"{suites}:!aNULL:@SECLEVEL=0")
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    if version:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            context.minimum_version = context.maximum_version = version
    if client_ca:
        context.load_verify_locations(client_ca)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def case(name: str, server: ssl.SSLContext, is_up: bool = True, body: bytes = response(), **tls: Json) -> Case:
    settings = {key: str(value) if isinstance(value, Path) else value for key, value in tls.items()}
    return scraping(name, serve(body, server), is_up=is_up, scheme="https", tls_config=settings)


def cases(directory: Path) -> list[Case]:
    issue, tls12 = Issuer(directory), ssl.TLSVersion.TLSv1_2
    ca, p521_ca = issue.self_signed("ca"), issue.self_signed("p521-ca", key=P521)
    middle = issue.signed("middle", ca, "CA")
    own, valid, version_1 = (
        issue.self_signed("own", LOOPBACK),
        issue.signed("usual", ca),
        issue.signed("version-1", ca, ""),
    )
    p521, named = issue.signed("p521", ca, key=P521), issue.signed("named", ca, "DNS:meter.example")
    rsa, rsa_1024 = issue.signed("rsa", ca, key="rsa:2048"), issue.signed("rsa-1024", ca, key="rsa:1024")
    expired = issue.signed("expired", ca, options="-days -1")
    expired_ca = issue.signed("expired-ca", ca, "CA", options="-days -1")

    ingress, chosen = serving(own), serving(named)

    def choose(connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, _: object) -> None:
        if name == "meter.example":
            connection.context = chosen

    ingress.sni_callback = choose

    def client(name: str, certificate: Path) -> Case:
        key = certificate.with_suffix(".key")
        return case(name, serving(valid, client_ca=ca), ca_file=ca, cert_file=certificate, key_file=key)

    return [
        case("tls-usual", serving(valid), ca_file=ca),
        case("tls-1.2", serving(rsa, version=tls12), ca_file=ca),
        case("tls-self-signed", serving(own), ca_file=own),
        case("tls-pinned-leaf", serving(valid), ca_file=valid),
        case("tls-intermediate-as-ca", serving(issue.signed("below", middle)), ca_file=middle),
        case("tls-subject-of-its-ca", serving(issue.signed("namesake", ca, subject="ca")), ca_file=ca),
        case("tls-version-1-insecure", serving(version_1), insecure_skip_verify=True),
        case("tls-expired-insecure", serving(expired), insecure_skip_verify=True),
        case("tls-p521", serving(p521), ca_file=ca),
        case("tls-p521-insecure-1.2", serving(p521, version=tls12), insecure_skip_verify=True),
        case("tls-p521-ca", serving(issue.signed("below-p521", p521_ca)), ca_file=p521_ca),
        case("tls-sha512", serving(issue.signed("sha512", ca, options="-sha512")), ca_file=ca),
        case("tls-ed25519", serving(issue.signed("ed25519", ca, key="ed25519")), ca_file=ca),
        case("tls-rsa-1024", serving(rsa_1024), ca_file=ca),
        case("tls-rsa-1024-insecure", serving(rsa_1024), insecure_skip_verify=True),
        case("tls-cbc-only", serving(rsa, "ECDHE-RSA-AES128-SHA", tls12), ca_file=ca),
        case("tls-1.0-allowed", serving(rsa, version=ssl.TLSVersion.TLSv1), ca_file=ca, min_version="TLS10"),
        case("tls-chosen-by-sni", ingress, ca_file=ca, server_name="meter.example"),
        case(
            "tls-without-close-notify", serving(valid), body=b"HTTP/1.0 200 OK\r\n" + TYPE + b"\r\n" + PAGE, ca_file=ca
        ),
        client("tls-client", valid),
        client("tls-client-version-1", version_1),
        client("tls-client-p521", p521),
        case("tls-other-ca", serving(valid), False, ca_file=p521_ca),
        case("tls-other-name", serving(named), False, ca_file=ca),
        case("tls-pinned-other-name", serving(named), False, ca_file=named),
        case("tls-common-name-only", serving(version_1), False, ca_file=ca, server_name="version-1"),
        case("tls-expired", serving(expired), False, ca_file=ca),
        case("tls-pinned-expired", serving(expired), False, ca_file=expired),
        case("tls-expired-ca", serving(issue.signed("below-expired", expired_ca)), False, ca_file=expired_ca),
        case("tls-sha1", serving(issue.signed("sha1", ca, options="-sha1")), False, ca_file=ca),
        case("tls-1.0", serving(rsa, version=ssl.TLSVersion.TLSv1), False, ca_file=ca),
        case("tls-client-missing", serving(valid, client_ca=ca), False, ca_file=ca),
    ]
