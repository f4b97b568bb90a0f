"""Sends log records over connections that it keeps for as long as the gateway allows.

usage: lasting.py HOST CONNECTIONS
"""

import sys
import time
from http.client import HTTPConnection, HTTPException

from otlp import send

connections = [HTTPConnection(sys.argv[1], 4318, timeout=30) for _ in range(int(sys.argv[2]))]
while True:
    for connection in connections:
        try:
            send(connection, "logs", "lasting", 0)
        except (OSError, HTTPException):
            connection.close()
    print("connected", flush=True)
    time.sleep(1)
