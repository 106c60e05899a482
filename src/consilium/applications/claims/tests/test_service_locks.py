"""Two gateways on PostgreSQL, or two workers on SQLite, do not decide, bill or pay for the same subject at once."""

import pytest
from msgspec.structs import replace

from consilium.applications.claims.routes import service
from consilium.database import open_database
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import empty_network
from tests.support.databases import database as database, database_url as database_url


@pytest.mark.integration
@pytest.mark.parametrize(
    ("database_url", "workers"), [("postgresql", 1), ("sqlite", 2)], indirect=["database_url"]
)
async def test_a_subject_is_locked_at_every_gateway(database, workers, monkeypatch):
    database.config = replace(database.config, gateway=replace(database.config.gateway, workers=workers))
    with open_database(database.config, database.wallet) as other_database:
        async with empty_network() as network:
            first, second = (
                service.ClaimsService(network.north, opened) for opened in (database, other_database)
            )
            for gateway in (first, second):
                await gateway.synchronise()
            async with first.lock("payments"):
                with monkeypatch.context() as patch, pytest.raises(Refused, match=r"database\.locked"):  # noqa: PT012
                    patch.setattr(service, "LOCK_TIMEOUT_S", 0)
                    await second.lock("payments").__aenter__()
            async with second.lock("payments"):
                pass
