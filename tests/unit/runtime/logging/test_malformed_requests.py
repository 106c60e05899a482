"""A malformed request may contain a patient's name, so the log must not quote it."""

import asyncio
import io
import logging

import pytest
import structlog
from aiohttp import web

from consilium.runtime.logging.setup import configure_logging

pytestmark = pytest.mark.integration


@pytest.fixture
def log():
    root, config, stream = logging.getLogger(), structlog.get_config(), io.StringIO()
    handlers, level = root.handlers[:], root.level
    configure_logging("debug", "json", stream)
    yield stream
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.configure(**config)


@pytest.mark.parametrize(
    "start",
    [
        b"GET /fhir/Patient?name=Ada Canary HTTP/1.1",
        b"GET /fhir/Patient?name=Canary\xff HTTP/1.1",
        b"GET http://[Canary/fhir HTTP/1.1",
        b"GET /fhir/Canary" + b"a" * 9_000 + b" HTTP/1.1",
        b"GET /fhir HTTP/1.1\r\nAuthorization Bearer Canary",
    ],
    ids=["space", "byte", "host", "length", "header"],
)
async def test_the_log_names_only_the_kind_of_error(log, start):
    runner = web.AppRunner(web.Application(), access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    reader, writer = await asyncio.open_connection(*runner.addresses[0])
    writer.write(start + b"\r\nHost: localhost\r\n\r\n")
    assert b" 400 " in await reader.readline()
    writer.close()
    await runner.cleanup()
    assert "http.malformed_request" in log.getvalue()
    assert "canary" not in log.getvalue().lower()


async def test_a_damaged_body_that_no_handler_reads_leaves_no_traceback(log):
    runner = web.AppRunner(web.Application(), access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    reader, writer = await asyncio.open_connection(*runner.addresses[0])
    writer.write(
        b"POST /fhir HTTP/1.1\r\nHost: localhost\r\nContent-Encoding: gzip\r\nContent-Length: 12\r\n\r\n"
    )
    assert b" 404 " in await reader.readline()
    writer.write(b"not gzip")
    await reader.read()
    writer.close()
    await runner.cleanup()
    assert "http.malformed_request" in log.getvalue()
    assert "Traceback" not in log.getvalue()
