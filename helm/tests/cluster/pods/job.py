"""Sends COUNT log records over OTLP and exits. The first is sent before the kubelet has reported the pod's address.

usage: job.py HOST SOURCE COUNT
"""

import sys
import time
from http.client import HTTPConnection

from otlp import send

host, source, count = sys.argv[1:]
for number in range(int(count)):
    # The pause spreads the records over the time in which the gateway learns about the pod.
    time.sleep(0.5 if number else 0)
    send(HTTPConnection(host, 4318, timeout=30), "logs", source, number)
