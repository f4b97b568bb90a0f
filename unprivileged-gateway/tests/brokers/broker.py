"""A real Kafka with one node, and the OpenTelemetry Collector that can use it."""

import os
import shutil
from collections.abc import Sequence
from pathlib import Path
from unittest import SkipTest

from testkit.net import Json, free_port
from testkit.process import Server, certificate, output
from testkit.programs import write_json

USER, PASSWORD = "ada", "the-password-of-ada"
CONNECTION_STRING = "Endpoint=sb://test.servicebus.windows.net/;SharedAccessKeyName=k;SharedAccessKey=the-shared-key"
PROTOCOLS = {
    "plain": "PLAINTEXT",
    "tls": "SSL",
    "mutual": "SSL",
    "sasl": "SASL_SSL",
    "hub": "SASL_PLAINTEXT",
    "controller": "PLAINTEXT",
}
MODULES = "org.apache.kafka.common.security"


class Broker(Server):
    """It has the listeners of `PROTOCOLS`. Clients of `hub` are sent to `hub_proxy_port`. `more` are properties."""

    def __init__(self, directory: Path, more: Json = None) -> None:
        jars, java = os.environ.get("BULKHEAD_KAFKA_JARS"), shutil.which("java")
        if not jars or not java:
            raise SkipTest("Kafka needs Java and BULKHEAD_KAFKA_JARS")
        super().__init__(java, directory, name="kafka")
        self.java_flags = ["-Xmx512m", "-XX:+UseSerialGC", "-cp", f"{jars}/*"]
        self.ports = {name: self.port if name == "plain" else free_port() for name in PROTOCOLS}
        self.hub_proxy_port = free_port()

        self.ca = certificate(directory, "ca")
        self.certificate = certificate(directory, "kafka", "ca")
        key = self.certificate.with_suffix(".key").read_text()
        (directory / "keystore.pem").write_text(key + self.certificate.read_text())

        properties = self.properties() | (more or {})
        (directory / "kafka.properties").write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        users = [f"--add-scram=SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
        formatting = ["kafka.tools.StorageTool", "format", "-t", "test", "-c", "kafka.properties", *users]
        output(java, "-XX:TieredStopAtLevel=1", *self.java_flags, *formatting, cwd=directory)

    def properties(self) -> Json:
        def listeners(ports: dict[str, int]) -> str:
            return ",".join(f"{name.upper()}://127.0.0.1:{port}" for name, port in ports.items())

        passwords = f'user_{USER}="{PASSWORD}" user_$ConnectionString="{CONNECTION_STRING}"'
        scram = f"{MODULES}.scram.ScramLoginModule required;"
        logins = {
            "plain": f"{MODULES}.plain.PlainLoginModule required {passwords};",
            "scram-sha-256": scram,
            "scram-sha-512": scram,
            "oauthbearer": f"{MODULES}.oauthbearer.OAuthBearerLoginModule required;",
        }
        return {
            "process.roles": "broker,controller",
            "node.id": 1,
            "log.dirs": "data",
            "controller.quorum.voters": f"1@{self.address('controller')}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAIN",
            "listeners": listeners(self.ports),
            "advertised.listeners": listeners(self.ports | {"hub": self.hub_proxy_port}),
            "listener.security.protocol.map": ",".join(f"{name.upper()}:{kind}" for name, kind in PROTOCOLS.items()),
            "num.network.threads": 1,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": "keystore.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": "ca.pem",
            "listener.name.mutual.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": ",".join(logins).upper(),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found": "true",
            "super.users": "User:ANONYMOUS",
            "auto.create.topics.enable": "false",
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "group.min.session.timeout.ms": 1000,
            # A restarted broker waits until the session of its earlier process has ended.
            "broker.session.timeout.ms": 4000,
            "broker.heartbeat.interval.ms": 500,
        } | {
            f"listener.name.{listener}.{mechanism}.sasl.jaas.config": login
            for listener in ("sasl", "hub")
            for mechanism, login in logins.items()
        }

    def arguments(self) -> Sequence[object]:
        return [*self.flags, *self.java_flags, "kafka.Kafka", "kafka.properties"]

    def address(self, listener: str = "plain") -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def settings(self, **more: Json) -> Json:
        """Returns a gateway's source or destination for the listener without TLS."""
        return {"brokers": [self.address()], "tls": "off"} | more


class Collector(Server):
    """Each of `signals` has a pipeline from all receivers to all exporters. Its own `port` is that of its metrics."""

    def __init__(self, program: Path, directory: Path, config: Json, signals: Sequence[str], name: str = "") -> None:
        super().__init__(program, directory, name=name)
        pipeline = {kind: list(config.get(kind, [])) for kind in ("receivers", "processors", "exporters")}
        reader = {"pull": {"exporter": {"prometheus": {"host": "127.0.0.1", "port": self.port}}}}
        service = {"pipelines": dict.fromkeys(signals, pipeline), "telemetry": {"metrics": {"readers": [reader]}}}
        self.config = config | {"service": service}

    def arguments(self) -> Sequence[object]:
        return ["--config", write_json(self.directory / f"{self.name}.yaml", self.config)]

    def is_ready(self) -> bool:
        return "Everything is ready" in self.log.read_text()
