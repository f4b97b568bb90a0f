"""Uses CPU time, and pushes its profiles with Pyroscope's SDK. Usage: profiled.py URL"""

import sys
import time

import pyroscope

pyroscope.configure(application_name="shop", server_address=sys.argv[1], tenant_id="north", upload_interval=1)
while True:
    sum(range(500_000))
    time.sleep(0.05)
