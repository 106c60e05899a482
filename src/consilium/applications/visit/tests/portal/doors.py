"""Runs beside a browser that is alone in its network, and opens doors there: listening sockets, which it hands to the
test (`alone.py`). It ends with the test's end of the line."""

import socket
import sys

with socket.socket(socket.AF_UNIX) as test:
    test.connect(sys.argv[1])
    while port := test.recv(16):
        with socket.create_server(("127.0.0.1", int(port))) as door:
            socket.send_fds(test, [b"."], [door.fileno()])
