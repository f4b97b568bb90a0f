use super::*;
use metrics::series::{Part, parts};
use std::path::Path;

const NET_DEV: &str = "Inter-|   Receive\n face |bytes\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  \
    eth0: 900 9 0 1 0 0 0 0 400 4 0 0 0 0 0 0\n";

fn write(directory: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
}

/// Returns each sample as `NAME LABELS VALUE`, with the IDs of containers shortened.
fn scraped(containers: &Containers) -> Result<Vec<String>, LocalReadError> {
    let mut writer = SeriesWriter::new(&[]);
    containers.read(&mut writer, 5_000)?;
    assert_eq!(writer.cut(), 0);
    let line = |part| {
        let Part::Series(series) = part else { return None };
        let labels: Vec<String> = series.labels[1..].iter().map(|(name, value)| format!("{name}={value}")).collect();
        let line = format!("{} {} {}", series.name(), labels.join(","), series.samples[0].1);
        Some(line.replace(&"a".repeat(64), "A").replace(&"b".repeat(64), "B"))
    };
    Ok(parts(writer.written()).flatten().filter_map(line).collect())
}

#[test]
fn containers_of_docker_and_podman_and_services_have_the_series_of_cadvisor() {
    let directory = tempfile::tempdir().unwrap();
    let proc = directory.path().join("proc");
    let settings = ContainerMetrics { proc: proc.clone(), sys: directory.path().into(), ..ContainerMetrics::default() };
    let mut containers = Containers::new(settings, KnownContainers::default());
    assert!(matches!(scraped(&containers), Err(LocalReadError::NoCgroups { .. })));

    let root = directory.path().join("fs/cgroup");
    let [docker, podman] = ["a", "b"].map(|digit| digit.repeat(64));
    let common = [("cgroup.controllers", ""), ("cpu.stat", "usage_usec 2500000\nnr_periods 8\nnr_throttled 2\n")];
    let of_docker = format!("system.slice/docker-{docker}.scope");
    let of_podman = format!("machine.slice/libpod-{podman}.scope");
    let conmon = format!("machine.slice/libpod-conmon-{podman}.scope");
    for name in ["", &of_docker, &of_podman, &conmon, "system.slice/cron.service", "user.slice/session-1.scope"] {
        write(&root.join(name), &common);
    }
    let files = [
        ("cpu.max", "50000 100000\n"),
        ("memory.current", "1000\n"),
        ("memory.max", "max\n"),
        ("memory.stat", "anon 600\nfile 350\nfile_mapped 7\ninactive_file 300\n"),
        ("memory.events", "max 4\noom 2\noom_kill 1\n"),
        ("io.stat", "254:0 rbytes=4096 wbytes=8192 rios=1 wios=2 dbytes=0\n"),
        ("cgroup.procs", "41\n42\n"),
    ];
    write(&root.join(&of_docker), &files);
    write(&root.join(&of_podman), &[("cpu.max", "max 100000\n"), ("container/cgroup.procs", "41\n")]);
    write(&proc, &[("diskstats", " 254 0 vda 1 2\n"), ("41/net/dev", NET_DEV)]);
    let labels = r#"{"com.docker.compose.project":"shop","secret":"x"}"#;
    containers.known.add(&docker, &format!(r#"{{"name":"web-1","image":"shop:1","labels":{labels}}}"#));

    let lines = scraped(&containers).unwrap();
    let web = "container_label_com_docker_compose_project=shop,ID,image=shop:1,name=web-1";
    let id = "id=/system.slice/docker-A.scope";
    for (name, own, value) in [
        ("container_cpu_usage_seconds_total", "cpu=total,", 2.5),
        ("container_cpu_cfs_throttled_periods_total", "", 2.0),
        ("container_spec_cpu_quota", "", 50_000.0),
        ("container_memory_working_set_bytes", "", 700.0),
        ("container_memory_cache", "", 350.0),
        ("container_spec_memory_limit_bytes", "", 0.0),
        ("container_oom_events_total", "", 1.0),
        ("container_fs_writes_bytes_total", "device=/dev/vda,", 8192.0),
    ] {
        let line = format!("{name} {} {value}", web.replace("ID", &format!("{own}{id}")));
        assert!(lines.contains(&line), "{line} is not in {lines:#?}");
    }
    let named = |lines: &[String], name: &str| -> Vec<String> {
        let mut found: Vec<String> = lines.iter().filter_map(|it| it.strip_prefix(name)).map(String::from).collect();
        found.sort();
        found
    };
    let sent = named(&lines, "container_network_transmit_bytes_total ");
    assert_eq!(sent[1], "id=/machine.slice/libpod-B.scope,interface=eth0,name=bbbbbbbbbbbb 400");
    assert_eq!(sent.len(), 2);
    assert_eq!(named(&lines, "container_cpu_cfs_periods_total").len(), 1, "only a quota is throttled");
    assert_eq!(named(&lines, "container_last_seen ")[2], "id=/system.slice/cron.service 5");
    containers.settings.services = false;
    assert_eq!(named(&scraped(&containers).unwrap(), "container_last_seen ").len(), 2);
}
