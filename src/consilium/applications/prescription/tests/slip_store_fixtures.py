"""Fixtures and sample data that `test_slip_store.py` shares with other test modules."""

import pytest

from consilium.appkit import StoreLocation
from consilium.applications.prescription.database.schema import SCHEMA as SCHEMA
from consilium.applications.prescription.database.tables import SlipTables as SlipTables
from consilium.applications.prescription.formats.slip_files import SavedSlip as SavedSlip
from consilium.applications.prescription.model.last_seen import Seen
from tests.support.databases import store_location

ADA, PHARMACY = b"Ada's ledger id.", b"the pharmacy's id"
CLAIMED = Seen(
    state="claimed",
    clinic="00",
    pharmacy=PHARMACY.hex(),
    from_ms=0,
    until_ms=1,
    last_day="2031-05-17",
    seen_ms=0,
    medicine="Methadone",
    patient="Lovelace",
)


@pytest.fixture(params=["folder", "database"])
def location(request, database, tmp_path):
    return (
        StoreLocation(tmp_path / "slips") if request.param == "folder" else store_location(database, "slips")
    )
