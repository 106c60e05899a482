import pytest

from tests.conformance.gateway import open_gateway


@pytest.fixture
async def gateway(tmp_path):
    async with open_gateway(tmp_path) as opened:
        yield opened


@pytest.fixture
def database_url():
    """Use only SQLite, because the responses do not depend on the database engine."""
    return ""
