"""Ask a fork server to run a command. As a program, this file stands in for that command:

    python -I -S client.py SOCKET COMMAND...

It passes its own streams, folder and environment to the server, forwards signals, and exits with the command's status.
It imports only the standard library, so that it starts quickly.
"""

import json
import os
import signal
import socket
import sys

FORWARDED_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def request_fork(address, command, environment, streams, start_new_session=False):
    """Start a command, and return its process id and a pipe that will deliver its exit status."""
    status_reader, status_writer = os.pipe()
    request = json.dumps([command, dict(environment), os.getcwd(), start_new_session]).encode()
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
            connection.connect(address)
            socket.send_fds(connection, [request], [*streams, status_writer])
            return int(connection.recv(64)), os.fdopen(status_reader, "rb")
    finally:
        os.close(status_writer)


def read_status(pipe):
    """Wait for the exit status. A negative status is the number of the signal that ended the process."""
    with pipe:
        return int(pipe.read() or -signal.SIGKILL)


def main(address, *command):
    pid, status_pipe = request_fork(address, command, os.environ, [0, 1, 2])
    for signal_number in FORWARDED_SIGNALS:
        signal.signal(signal_number, lambda received, _: os.kill(pid, received))
    status = read_status(status_pipe)
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
