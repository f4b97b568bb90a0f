//! The formats of text that `parse` knows. [`super::pattern`] explains the patterns.
//!
//! A new format needs only an entry here. Its samples are its test, and the manual's list is generated from the table.
//! The first format that matches is used, so the general ones come last.

use super::KnownFormat;

const USUAL: KnownFormat =
    KnownFormat { name: "", writers: "", patterns: &[], levels: &[], is_general: false, expression: None };

pub static FORMATS: &[KnownFormat] = &[
    KnownFormat {
        name: "nginx_error",
        writers: "nginx, OpenResty, Kong",
        patterns: &[(
            "{time} [{level}] {pid:number}#{tid:number}: {message}",
            "2026/03/01 10:00:00 [crit] 7#8: *9 open() failed",
            "critical",
        )],
        expression: Some(concat!(
            r"^(?P<time>\d{4}/\d\d/\d\d \d\d:\d\d:\d\d) \[(?P<level>[a-z]+)\] (?P<pid>\d+)#(?P<tid>\d+): ",
            r"(?:\*(?P<connection>\d+) )?(?P<message>(?s:.*?))(?:, client: (?P<client>[^,]*)",
            r#"(?:, server: (?P<server>[^,]*))?(?:, request: "(?P<request>[^"]*)")?"#,
            r#"(?:, upstream: "(?P<upstream>[^"]*)")?(?:, host: "(?P<host>[^"]*)")?(?s:.*))?$"#,
        )),
        ..USUAL
    },
    KnownFormat {
        name: "apache_error",
        writers: "Apache httpd",
        patterns: &[
            (
                "[{time}] [{module}:{level}] {message}",
                "[Sun Mar 01 10:00:00.000000 2026] [ssl:trace3] [pid 12] read",
                "trace",
            ),
            ("[{time:%a %b %d %T %Y}] [{level}] {message}", "[Sun Mar 01 10:00:00 2026] [notice] resuming", "info"),
        ],
        expression: Some(concat!(
            r"^\[(?P<time>[A-Z][a-z]{2} [A-Z][^\]]+)\] \[(?:(?P<module>[\w-]*):)?(?P<level>\w+)\] ",
            r"(?:\[pid (?P<pid>\d+)(?::tid (?P<tid>\d+))?\] )?(?:\[(?:client|remote) (?P<client>\S+)\] )?",
            r"(?P<message>(?s:.*))",
        )),
        ..USUAL
    },
    KnownFormat {
        name: "klog",
        writers: "Kubernetes",
        patterns: &[("{level}{time:%m%d %T} {message}", "W0301 10:00:00.000000       1 main.go:7] late", "warn")],
        levels: &[("I", "info"), ("W", "warn"), ("E", "error"), ("F", "fatal")],
        expression: Some(concat!(
            r"^(?P<level>[IWEF])(?P<time>\d{4} \d\d:\d\d:\d\d\.\d+) +(?P<thread>\d+) ",
            r"(?P<file>[^ :]+):(?P<source_line>\d+)\] ?(?P<message>(?s:.*))",
        )),
        ..USUAL
    },
    KnownFormat {
        name: "postgresql",
        writers: "PostgreSQL",
        patterns: &[
            (
                "{time} [{pid:text}] {level}:  {message}",
                "2026-03-01 10:00:00.000 UTC [77] LOG:  checkpoint starting",
                "info",
            ),
            (
                "{time} [{pid:text}] {user} {level}:  {message}",
                "2026-03-01 10:00:00.000 UTC [77] ann@shop STATEMENT:  SELECT 'ERROR'",
                "",
            ),
        ],
        levels: &[
            ("LOG", "info"),
            ("INFO", "info"),
            ("NOTICE", "info"),
            ("WARNING", "warn"),
            ("ERROR", "error"),
            ("FATAL", "fatal"),
            ("PANIC", "fatal"),
            ("DEBUG", "debug"),
            ("STATEMENT", ""),
            ("DETAIL", ""),
            ("HINT", ""),
            ("CONTEXT", ""),
            ("QUERY", ""),
        ],
        expression: Some(concat!(
            r"^(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? [A-Za-z0-9+-]+) \[(?P<pid>\d+)[\d-]*\]:? ",
            r"(?:(?P<user>[^ @]*)@(?P<database>\S*) |.*? )??(?P<level>[A-Z]+\d?):  ",
            r"(?P<message>(?:duration: (?P<duration_ms>[\d.]+) ms)?(?s:.*))",
        )),
        ..USUAL
    },
    KnownFormat {
        name: "glog",
        writers: "C++ programs with glog",
        patterns: &[(
            "{level}{time:%Y%m%d %T} {thread} {file}:{source_line:number}] {message}",
            "E20260301 10:00:00.000000 12 a.cc:1] failed",
            "error",
        )],
        levels: &[("I", "info"), ("W", "warn"), ("E", "error"), ("F", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "mysql",
        writers: "MySQL, MariaDB",
        patterns: &[
            (
                "{time} {thread:number} [{level}] {message}",
                "2026-03-01T10:00:00.000000Z 0 [Note] [MY-010068] [Server] ready",
                "info",
            ),
            (
                "{time} [{level}] [Entrypoint]: {message}",
                "2026-03-01 10:00:00+00:00 [Warn] [Entrypoint]: no password",
                "warn",
            ),
        ],
        levels: &[("Note", "info"), ("System", "info"), ("Warning", "warn"), ("Warn", "warn"), ("ERROR", "error")],
        ..USUAL
    },
    KnownFormat {
        name: "mysql_slow",
        writers: "the slow log of MySQL and MariaDB",
        patterns: &[
            ("# Time: {time}{message}", "# Time: 2026-03-01T10:00:00.000000Z", ""),
            ("# Time: {time:%y%m%d %T}{message}", "# Time: 260301 10:00:00", ""),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "mongodb",
        writers: "MongoDB before 4.4",
        patterns: &[(
            "{time} {level} {component} [{context}] {message}",
            "2026-03-01T10:00:00.000+0000 I  NETWORK  [conn1] ERROR counter reset",
            "info",
        )],
        levels: &[("D", "debug"), ("I", "info"), ("W", "warn"), ("E", "error"), ("F", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "redis",
        writers: "Redis, Valkey",
        patterns: &[(
            "{pid:number}:{role} {time} {level} {message}",
            "1:M 01 Mar 2026 10:00:00.000 # Failed to save",
            "warn",
        )],
        levels: &[(".", "debug"), ("-", "debug"), ("*", "info"), ("#", "warn")],
        ..USUAL
    },
    KnownFormat {
        name: "rabbitmq",
        writers: "RabbitMQ",
        patterns: &[(
            "{time} [{level}] <{pid}> {message}",
            "2026-03-01 10:00:00.000+00:00 [noti] <0.4.0> node down",
            "info",
        )],
        levels: &[
            ("debug", "debug"),
            ("dbug", "debug"),
            ("info", "info"),
            ("notice", "info"),
            ("noti", "info"),
            ("warning", "warn"),
            ("warn", "warn"),
            ("error", "error"),
            ("erro", "error"),
            ("critical", "critical"),
            ("crit", "critical"),
            ("alert", "critical"),
            ("alrt", "critical"),
            ("emergency", "critical"),
            ("emgy", "critical"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "clickhouse",
        writers: "ClickHouse",
        patterns: &[(
            "{time} [ {thread:number} ] {query} <{level}> {message}",
            "2026.03.01 10:00:00.000000 [ 47 ] {} <Information> Application: ready",
            "info",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "nats",
        writers: "NATS",
        patterns: &[(
            "[{pid:number}] {time} [{LEVEL}] {message}",
            "[1] 2026/03/01 10:00:00.000000 [WRN] slow consumer",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "envoy",
        writers: "Envoy",
        patterns: &[(
            "[{time}][{thread:number}][{level}][{logger}] {message}",
            "[2026-03-01 10:00:00.000][1][warning][config] [a.cc:1] stream closed",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "telegraf",
        writers: "Telegraf, InfluxDB 1",
        patterns: &[("{time} {level}! {message}", "2026-03-01T10:00:00Z E! [outputs.file] cannot write", "error")],
        levels: &[("T", "trace"), ("D", "debug"), ("I", "info"), ("W", "warn"), ("E", "error")],
        ..USUAL
    },
    KnownFormat {
        name: "mosquitto",
        writers: "Mosquitto",
        patterns: &[("{time:unix}: {message}", "1772359200: Error: address in use", "error")],
        ..USUAL
    },
    KnownFormat {
        name: "zap",
        writers: "Go's zap, Istio, the OpenTelemetry Collector",
        patterns: &[
            ("{time}\t{level}\t{message}", "2026-03-01T10:00:00.000Z\tinfo\tads\tpush ERROR count 0", "info"),
            ("{time:unix}\t{level}\t{message}", "1.7723592e+09\terror\tfailed", "error"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "logrus",
        writers: "Go's logrus on a terminal",
        patterns: &[("{LEVEL}[{elapsed:number}] {message}", "ERRO[0001] no connection", "error")],
        ..USUAL
    },
    KnownFormat {
        name: "gin",
        writers: "Go's Gin",
        patterns: &[(
            "[GIN] {time:%Y/%m/%d - %T} | {status:number} |{message}",
            "[GIN] 2026/03/01 - 10:00:00 | 500 |  1.2ms | ::1 | GET \"/a\"",
            "",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "go_crash",
        writers: "Go's runtime",
        patterns: &[("{level}: {message}", "fatal error: all goroutines are asleep", "fatal")],
        levels: &[("fatal error", "fatal"), ("panic", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "spring",
        writers: "Spring Boot",
        patterns: &[(
            "{time} {LEVEL} {pid:number} --- {message}",
            "2026-03-01T10:00:00.000Z  WARN 1 --- [main] shop.Orders : late",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "logback",
        writers: "Logback, Log4j",
        patterns: &[
            (
                "{time} [{thread:text}] {LEVEL} {logger} - {message}",
                "2026-03-01 10:00:00,000 [main] ERROR shop.Orders - failed",
                "error",
            ),
            ("{time:%T} [{thread:text}] {LEVEL} {message}", "10:00:00.000 [pool[1]] INFO  shop.Orders - paid", "info"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "cassandra",
        writers: "Cassandra, Solr",
        patterns: &[(
            "{LEVEL} [{thread:text}] {time} {message}",
            "WARN  [main] 2026-03-01 10:00:00,000 Daemon.java:12 - slow",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "spark",
        writers: "Spark",
        patterns: &[(
            "{time:%y/%m/%d %T} {LEVEL} {logger}: {message}",
            "26/03/01 10:00:00 WARN TaskSetManager: lost",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "hdfs",
        writers: "Hadoop's file system",
        patterns: &[(
            "{time:%y%m%d %H%M%S} {thread:number} {LEVEL} {logger}: {message}",
            "260301 100000 148 INFO dfs.DataNode: received",
            "info",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "wildfly",
        writers: "WildFly",
        patterns: &[(
            "{time:%T} {LEVEL} [{logger}] {message}",
            "10:00:00,000 ERROR [org.jboss.as] (main) failed",
            "error",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "logcat",
        writers: "Android",
        patterns: &[
            (
                "{time:%m-%d %T} {pid:number} {tid:number} {level} {message}",
                "03-01 10:00:00.000  1702  2395 W Wifi: lost",
                "warn",
            ),
            ("{time:%m-%d %T} {level}/{tag:text}({message}", "03-01 10:00:00.000 V/Wifi( 17): lost", "trace"),
        ],
        levels: &[("V", "trace"), ("D", "debug"), ("I", "info"), ("W", "warn"), ("E", "error"), ("F", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "python",
        writers: "Python's logging",
        patterns: &[
            ("{LEVEL}:{logger}:{message}", "WARNING:shop:late", "warn"),
            ("{time} - {logger} - {LEVEL} - {message}", "2026-03-01 10:00:00,000 - shop - ERROR - failed", "error"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "flask",
        writers: "Flask",
        patterns: &[(
            "[{time}] {LEVEL} in {module}: {message}",
            "[2026-03-01 10:00:00,000] ERROR in app: Exception on /pay [GET]",
            "error",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "gunicorn",
        writers: "Gunicorn",
        patterns: &[(
            "[{time}] [{pid:number}] [{LEVEL}] {message}",
            "[2026-03-01 10:00:00 +0000] [7] [CRITICAL] WORKER TIMEOUT",
            "critical",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "celery",
        writers: "Celery",
        patterns: &[(
            "[{time}: {LEVEL}/{process}] {message}",
            "[2026-03-01 10:00:00,000: WARNING/MainProcess] late",
            "warn",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "loguru",
        writers: "Python's Loguru",
        patterns: &[(
            "{time} | {level} | {logger}:{function}:{source_line:number} - {message}",
            "2026-03-01 10:00:00.000 | SUCCESS  | shop:pay:3 - paid",
            "info",
        )],
        levels: &[
            ("TRACE", "trace"),
            ("DEBUG", "debug"),
            ("INFO", "info"),
            ("SUCCESS", "info"),
            ("WARNING", "warn"),
            ("ERROR", "error"),
            ("CRITICAL", "critical"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "openstack",
        writers: "OpenStack",
        patterns: &[(
            "{time} {pid:number} {LEVEL} {logger} [{message}",
            "2026-03-01 10:00:00.000 25746 INFO nova.compute [req-1] started",
            "info",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "ruby",
        writers: "Ruby's Logger, Rails",
        patterns: &[(
            "{level}, [{time} #{pid:number}] {level_name} -- {message}",
            "E, [2026-03-01T10:00:00.000000 #7] ERROR -- : no stock",
            "error",
        )],
        levels: &[("D", "debug"), ("I", "info"), ("W", "warn"), ("E", "error"), ("F", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "php",
        writers: "PHP",
        patterns: &[
            (
                "[{time}] PHP {level}: {message}",
                "[01-Mar-2026 11:00:00 Europe/Berlin] PHP Warning:  slow in /a.php on line 1",
                "warn",
            ),
            ("PHP {level}: {message}", "PHP Fatal error:  Uncaught Exception: x in /a.php:1", "fatal"),
            (
                "NOTICE: PHP message: PHP {level}: {message}",
                "NOTICE: PHP message: PHP Parse error:  syntax error",
                "fatal",
            ),
        ],
        levels: &[
            ("Fatal error", "fatal"),
            ("Parse error", "fatal"),
            ("Recoverable fatal error", "error"),
            ("Warning", "warn"),
            ("Deprecated", "warn"),
            ("Notice", "info"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "php_display",
        writers: "PHP's displayed errors",
        patterns: &[("{level} error: {message}", "Fatal error: Uncaught Exception: x in /a.php:1", "fatal")],
        levels: &[("Fatal", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "monolog",
        writers: "Laravel, Symfony",
        patterns: &[(
            "[{time}] {channel}.{LEVEL}: {message}",
            "[2026-03-01 10:00:00] production.ERROR: no stock",
            "error",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "dotnet",
        writers: ".NET's console logger",
        patterns: &[
            ("{level}: {category}[{event:number}]{message}", "fail: Shop.Orders[13]", "error"),
            (
                "{time} {level}: {category}[{event:number}]{message}",
                "2026-03-01 10:00:00 dbug: Shop.Orders[13]",
                "debug",
            ),
        ],
        levels: &[
            ("trce", "trace"),
            ("dbug", "debug"),
            ("info", "info"),
            ("warn", "warn"),
            ("fail", "error"),
            ("crit", "critical"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "serilog",
        writers: "Serilog's console",
        patterns: &[("[{time:%T} {LEVEL}] {message}", "[10:00:00 FTL] the host has ended", "fatal")],
        ..USUAL
    },
    KnownFormat {
        name: "nest",
        writers: "NestJS",
        patterns: &[(
            "[Nest] {pid:number} - {time:%m/%d/%Y, %T %p} {level} {message}",
            "[Nest] 12  - 03/01/2026, 10:00:00 AM     LOG [Router] mapped",
            "info",
        )],
        levels: &[
            ("LOG", "info"),
            ("ERROR", "error"),
            ("WARN", "warn"),
            ("DEBUG", "debug"),
            ("VERBOSE", "trace"),
            ("FATAL", "fatal"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "elixir",
        writers: "Elixir",
        patterns: &[("{time:%T} [{level}] {message}", "10:00:00.000 [warning] late", "warn")],
        ..USUAL
    },
    KnownFormat {
        name: "fluent_bit",
        writers: "Fluent Bit",
        patterns: &[
            (
                "[{time}] [{level}] [{component}] {message}",
                "[2026/03/01 10:00:00] [error] [output] [debug] failed",
                "error",
            ),
            ("[{time}] [ {level}] [{component}] {message}", "[2026/03/01 10:00:00] [ warn] [engine] slow", "warn"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "spdlog",
        writers: "C++ programs with spdlog",
        patterns: &[(
            "[{time}] [{logger}] [{level}] {message}",
            "[2026-03-01 10:00:00.000] [shop] [critical] no disk",
            "critical",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "audit",
        writers: "Linux's audit",
        patterns: &[(
            "type={type} msg=audit({time:unix}:{serial:number}): {message}",
            "type=USER_LOGIN msg=audit(1772359200.000:595): pid=1",
            "",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "unbound",
        writers: "Unbound, NSD",
        patterns: &[
            ("[{time:unix}] {app}[{pid}] {message}", "[1772359200] unbound[7:0] notice: started", "info"),
            ("[{time:unix}] {app}[{pid:number}]: {message}", "[1772359200] nsd[7]: error: refused", "error"),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "cups",
        writers: "CUPS",
        patterns: &[("{level} [{time}] {message}", "E [01/Mar/2026:11:00:00 +0100] Unknown directive", "error")],
        levels: &[("D", "debug"), ("I", "info"), ("N", "info"), ("W", "warn"), ("E", "error"), ("C", "critical")],
        ..USUAL
    },
    KnownFormat {
        name: "compact_time",
        writers: "xrdp and others",
        patterns: &[
            ("[{time:%Y%m%d-%T}] {message}", "[20260301-10:00:00] [INFO ] started", "info"),
            ("{time:%Y%m%d-%T:%f}|{message}", "20260301-10:0:0:0|Steps|7|counted", ""),
        ],
        ..USUAL
    },
    KnownFormat {
        name: "blue_gene",
        writers: "Blue Gene",
        patterns: &[(
            "{time:unix} {date} {node} {local_time} {reporter} RAS {component} {level} {message}",
            "1772359200 2026.03.01 R02-M1 2026-03-01-02.00.00.675872 R02-M1 RAS KERNEL SEVERE parity error",
            "error",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "epoch_date",
        writers: "the syslog of some clusters",
        patterns: &[(
            "{time:unix} {year:number}.{month:number}.{day:number} {message}",
            "1772359200 2026.03.01 dn228 Mar 1 02:00:00 dn228 ntpd[7]: synchronised",
            "",
        )],
        ..USUAL
    },
    KnownFormat {
        name: "proxifier",
        writers: "Proxifier",
        patterns: &[("[{time:%m.%d %T}] {program} {message}", "[03.01 10:00:00] shop.exe - example.org:443 open", "")],
        ..USUAL
    },
    KnownFormat {
        name: "time_level",
        writers: "Kafka, Elasticsearch, Tomcat, Vault, Rust's loggers and many others",
        patterns: &[
            ("{time}{gap}{level}{message}", "2026-03-01T10:00:00.000Z error vpxd[1] failed", "error"),
            ("[{time}{gap}{level}{message}", "[2026-03-01 10:00:00,000] WARN a broker is down", "warn"),
            ("{time:%T}{gap}{level}{message}", "10:00:00 WARN late", "warn"),
            ("[{time:%T}{gap}{level}{message}", "[10:00:00.000] INFO (7): paid", "info"),
        ],
        is_general: true,
        ..USUAL
    },
    KnownFormat {
        name: "level_first",
        writers: "HAProxy, CoreDNS, Uvicorn and many others",
        patterns: &[
            ("{level}{gap}{time}{message}", "info [2026-03-01 10:00:00] paid", "info"),
            ("[{level}{gap}{time}{message}", "[warn]  2026-03-01 10:00:00Z late", "warn"),
            ("{LEVEL} {message}", "ERROR no stock", "error"),
            ("{level}:{message}", "error: no such file", "error"),
            ("[{level}]{message}", "[WARNING]  (1) : server down", "warn"),
        ],
        is_general: true,
        ..USUAL
    },
    KnownFormat {
        name: "syslog",
        writers: "files that rsyslog and syslog-ng write",
        patterns: &[
            (
                "{time} {host} {app}[{pid:number}]: {message}",
                "Mar  1 10:00:00 web1 sshd[7]: error: connection closed",
                "error",
            ),
            ("{time:%b %d %T} {host} {app}: {message}", "Mar  1 10:00:00 web1 kernel: eth0 is up", ""),
        ],
        is_general: true,
        ..USUAL
    },
];
