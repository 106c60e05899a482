"""Fixtures and sample data that `test_database_faults.py` shares with other test modules."""

import asyncio

from consilium.gateway.protocols.mllp.frames import framed


async def acknowledgement(port, text):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(framed(text.encode()))
        return (await reader.readuntil(b"\x1c\r")).decode()
    finally:
        writer.close()
        await writer.wait_closed()
