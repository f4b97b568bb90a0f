# The probe's configuration. Apply a change with `systemctl restart bulkhead-probe`.
cpu:
  enabled: true
  hz: 97
  # Unwind stacks with .eh_frame tables (see docs/reference/probe.md about a patent). If false, only frame pointers are
  # used.
  tables: true
logs:
  # Plain log files, as a list of path patterns for each name. Enable each name in gateway.yaml too, for example with
  # `logs: { files: { syslog: { } } }`.
  files: { }
  #  syslog: [ "/var/log/syslog" ]
  # The directories of Docker's or Podman's containers. Enable them in gateway.yaml too, with `logs: { docker: { } }`.
  #containers: [ /var/lib/docker/containers ]
