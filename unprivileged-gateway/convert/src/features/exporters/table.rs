//! The standalone programs that replace embedded exporters, and the flags that their settings become.

/// The value of the label `instance` in Alloy.
pub(super) enum Instance {
    Host,
    Setting(&'static str),
    /// A part of a connection string, which may be secret.
    Unknown,
}

pub(super) struct Exporter {
    /// The name of Alloy's component, without `prometheus.exporter`.
    pub(super) name: &'static str,
    /// The command up to the port.
    pub(super) command: &'static str,
    pub(super) port: usize,
    pub(super) instance: Instance,
    /// Each setting with its flag, or with the variable that holds a secret. A flag ends in `=` if it takes the value,
    /// in `=@` if it takes a file with the value, and in `*` if it is repeated with each value of a list.
    pub(super) options: &'static [(&'static str, &'static str)],
}

pub(super) const EXPORTERS: [Exporter; 11] = [
    Exporter {
        name: "blackbox",
        command: "blackbox_exporter --web.listen-address=127.0.0.1:",
        port: 9115,
        instance: Instance::Host,
        options: &[("config_file", "--config.file="), ("config", "--config.file=@")],
    },
    Exporter {
        name: "elasticsearch",
        command: "elasticsearch_exporter --web.listen-address=127.0.0.1:",
        port: 9114,
        instance: Instance::Unknown,
        options: &[
            ("address", "--es.uri="),
            ("timeout", "--es.timeout="),
            ("all", "--es.all"),
            ("indices", "--es.indices"),
            ("shards", "--es.shards"),
            ("ca", "--es.ca="),
        ],
    },
    Exporter {
        name: "memcached",
        command: "memcached_exporter --web.listen-address=127.0.0.1:",
        port: 9150,
        instance: Instance::Setting("address"),
        options: &[("address", "--memcached.address="), ("timeout", "--memcached.timeout=")],
    },
    Exporter {
        name: "mongodb",
        command: "mongodb_exporter --collect-all --compatible-mode --web.listen-address=127.0.0.1:",
        port: 9216,
        instance: Instance::Unknown,
        options: &[("mongodb_uri", "MONGODB_URI")],
    },
    Exporter {
        name: "mysql",
        command: "mysqld_exporter --web.listen-address=127.0.0.1:",
        port: 9104,
        instance: Instance::Unknown,
        options: &[("lock_wait_timeout", "--exporter.lock_wait_timeout=")],
    },
    Exporter {
        name: "postgres",
        command: "postgres_exporter --web.listen-address=127.0.0.1:",
        port: 9187,
        instance: Instance::Unknown,
        options: &[
            ("data_source_names", "DATA_SOURCE_NAME"),
            ("disable_default_metrics", "--disable-default-metrics"),
            ("disable_settings_metrics", "--disable-settings-metrics"),
            ("custom_queries_config_path", "--extend.query-path="),
        ],
    },
    Exporter {
        name: "process",
        command: "process-exporter --web.listen-address=127.0.0.1:",
        port: 9256,
        instance: Instance::Host,
        options: &[("procfs_path", "--procfs="), ("track_children", "--children="), ("track_threads", "--threads=")],
    },
    Exporter {
        name: "redis",
        command: "redis_exporter --web.listen-address=127.0.0.1:",
        port: 9121,
        instance: Instance::Setting("redis_addr"),
        options: &[
            ("redis_addr", "--redis.addr="),
            ("redis_user", "--redis.user="),
            ("redis_password", "REDIS_PASSWORD"),
            ("namespace", "--namespace="),
            ("check_keys", "--check-keys="),
            ("is_cluster", "--is-cluster="),
        ],
    },
    Exporter {
        name: "snmp",
        command: "snmp_exporter --web.listen-address=127.0.0.1:",
        port: 9116,
        instance: Instance::Host,
        options: &[("config_file", "--config.file="), ("config", "--config.file=@")],
    },
    Exporter {
        name: "statsd",
        command: "statsd_exporter --web.listen-address=127.0.0.1:",
        port: 9102,
        instance: Instance::Host,
        options: &[
            ("listen_udp", "--statsd.listen-udp="),
            ("listen_tcp", "--statsd.listen-tcp="),
            ("listen_unixgram", "--statsd.listen-unixgram="),
            ("mapping_config_path", "--statsd.mapping-config="),
            ("cache_size", "--statsd.cache-size="),
        ],
    },
    Exporter {
        name: "unix",
        command: "node_exporter --web.listen-address=127.0.0.1:",
        port: 9100,
        instance: Instance::Host,
        options: &[
            ("set_collectors", "--collector.disable-defaults --collector.*"),
            ("enable_collectors", "--collector.*"),
            ("disable_collectors", "--no-collector.*"),
            ("rootfs_path", "--path.rootfs="),
            ("procfs_path", "--path.procfs="),
            ("sysfs_path", "--path.sysfs="),
            ("udev_data_path", "--path.udev.data="),
            ("textfile.directory", "--collector.textfile.directory="),
            ("filesystem.fs_types_exclude", "--collector.filesystem.fs-types-exclude="),
            ("filesystem.mount_points_exclude", "--collector.filesystem.mount-points-exclude="),
            ("filesystem.mount_timeout", "--collector.filesystem.mount-timeout="),
            ("netclass.ignored_devices", "--collector.netclass.ignored-devices="),
            ("netdev.device_exclude", "--collector.netdev.device-exclude="),
            ("netdev.device_include", "--collector.netdev.device-include="),
            ("systemd.unit_exclude", "--collector.systemd.unit-exclude="),
            ("systemd.unit_include", "--collector.systemd.unit-include="),
        ],
    },
];
