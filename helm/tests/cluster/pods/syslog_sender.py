"""Sends numbered syslog messages from one UDP socket until `POST /stop`. `GET /state` returns their number.

usage: syslog_sender.py HOST PORT
"""

import socket
import sys

from numbered import serve

sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
address = (socket.gethostbyname(sys.argv[1]), int(sys.argv[2]))


def send(number: int) -> None:
    sender.sendto(f"<14>1 - host app - - - record syslog {number};".encode(), address)


serve(send)
