# What the probe samples and reads. After a change: systemctl restart bulkhead-probe
cpu:
  enabled: true
  hz: 97
  # Unwind by .eh_frame tables; false: by frame pointers only (see docs/probe.md for a patent).
  tables: true
logs:
  # Plain log files: a name, and the patterns that belong to it. The gateway takes them with `logs: { files: { syslog: { } } }`.
  files: { }
  #  syslog: [ "/var/log/syslog" ]
