storage: { max: 1GiB, retain: { logs: 7 days } }
memory: { budget: 512KiB }
local_view: { window: 48h, max: 100KiB }
