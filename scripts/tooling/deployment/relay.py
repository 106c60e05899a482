"""Carry IP packets between the hosts with a delay. This works on kernels that have no netem.

The program creates one TUN device for each address in its arguments, and prints a line when they exist. It silently
drops the packets from and to an address while the folder `OUTAGES` has a file of that name.
"""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from pathlib import Path
from typing import Final

DELAY_S: Final = 0.05
"""The delay in each direction."""
OUTAGES: Final = Path("/run/outages")
QUEUED_PACKETS_MAX: Final = 10_000
PACKET_BYTES_MAX: Final = 65_536
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def device_name(address: str) -> str:
    """Return the name of an address's TUN device."""
    return f"wan{address.rpartition('.')[2]}"


def _create_device(address: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", device_name(address).encode(), IFF_TUN | IFF_NO_PI))
    return device


def relay(addresses: list[str]) -> None:
    """Forward IPv4 packets until the process is killed."""
    devices = {address: _create_device(address) for address in addresses}
    print("ready", flush=True)
    queue: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout_s = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        for device in select.select(list(devices.values()), [], [], timeout_s)[0]:
            packet = os.read(device, PACKET_BYTES_MAX)
            source, destination = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
            is_routable = packet[0] >> 4 == 4 and destination in devices
            is_cut_off = (OUTAGES / source).exists() or (OUTAGES / destination).exists()
            if is_routable and not is_cut_off and len(queue) < QUEUED_PACKETS_MAX:
                queue.append((time.monotonic() + DELAY_S, devices[destination], packet))
        while queue and queue[0][0] <= time.monotonic():
            _, device, packet = queue.popleft()
            os.write(device, packet)


if __name__ == "__main__":
    relay(sys.argv[1:])
