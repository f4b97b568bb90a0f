# The probe's configuration. Apply a change with `systemctl restart bulkhead-probe`.
cpu:
  enabled: true
  hz: 97
  # Unwind stacks with .eh_frame tables (see docs/guides/collecting-profiles.md about a patent). If false, only frame
  # pointers are used.
  tables: true
logs:
  # Plain log files, as a list of path patterns for each name. The labels and the parser of a name are set in
  # gateway.yaml, for example with `logs: { files: { syslog: { labels: { site: cellar } } } }`.
  files: { }
  #  syslog: [ "/var/log/syslog" ]
  # The directories of Docker's or Podman's containers. Their labels are set by `logs.docker` in gateway.yaml.
  #containers: [ /var/lib/docker/containers ]
