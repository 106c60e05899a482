"""A connector whose lock has ended with its connection stops, and takes the lock again unless another has it."""

from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import psycopg
import pytest

from consilium.gateway.app import connector_process
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.ledger.errors import Refused
from tests.support.servers.hospital_server import Hospital, running

END_SESSIONS = (
    "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity "
    "WHERE datname = current_database() AND pid <> pg_backend_pid()"
)


@pytest.mark.integration
@pytest.mark.parametrize("database_url", ["postgresql"], indirect=True)
async def test_an_idle_connector_notices_that_it_has_lost_its_lock(database, database_url):
    async with (
        running(Hospital()) as hospital,
        open_connector(Source(url=hospital.base), AsyncMock(), database, bytes(32), AsyncMock()) as connector,
    ):
        with psycopg.connect(database_url, autocommit=True) as connection:
            connection.execute(END_SESSIONS)
        with pytest.raises(Refused, match=r"database\.lock_lost"):
            await connector.run()


async def test_a_connector_reopens_until_it_finds_another_one(monkeypatch):
    @asynccontextmanager
    async def connect(_):
        yield Mock(jobs=[])

    codes = ["database.lock_lost", "database.unreachable", "database.lock_lost", "store.locked"]
    monkeypatch.setattr(connector_process, "connect_sidecar", connect)
    monkeypatch.setattr(connector_process, "_sync", AsyncMock(side_effect=[Refused(code) for code in codes]))
    sidecar = Mock()
    sidecar.config.telemetry.traces_url = ""
    with pytest.raises(Refused, match=r"store\.locked"):
        await connector_process._follow(sidecar, Mock(), None, is_once=False, is_confirmed=False)
