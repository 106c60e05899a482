"""A database that hangs delays no urgent lookup, and loses no entry."""

import threading
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from consilium.client.rpc.disclosure_log import LEDGER_LOOKUP, StaffRead
from consilium.database import staff_reads
from consilium.gateway.protocols.audit.spool import Spool
from consilium.ledger.errors import Refused
from consilium.node.portal.lookups import LookupLog, PatientTables

pytestmark = pytest.mark.integration


async def test_an_urgent_lookup_returns_while_its_entry_is_still_being_stored():
    has_recovered, saved = threading.Event(), []

    def save(entries):
        has_recovered.wait(60)
        saved.extend(entries)

    log = LookupLog(save)
    lookup = SimpleNamespace(time_ms=0, is_automated=False, reader="lee", is_refused=False)
    for patient in (b"ada", b"ben"):
        await log.add([patient], lookup, is_urgent=True)
    assert saved == []
    has_recovered.set()
    await log.flush()
    assert saved == [(b"ada", lookup), (b"ben", lookup)]


def test_a_lookup_during_a_database_outage_survives_a_restart(database):
    ada, ben = bytes([1]) * 16, bytes([2]) * 16
    lookup = StaffRead(1_000, "ab" * 16, "reception", "Reception", "HOPERAT", LEDGER_LOOKUP)
    tables = PatientTables(lambda: database, dict)
    with patch.object(staff_reads, "add", side_effect=Refused("database.unreachable")):
        for _ in range(2):
            with pytest.raises(Refused):
                tables.save_reads([(ada, lookup)])
    assert len(Spool(database).waiting_files()) == 1
    PatientTables(lambda: database, dict).save_reads([(ben, lookup)])
    with database.read() as transaction:
        assert list(staff_reads.reads_of(transaction, ada)) == [lookup]
    assert Spool(database).waiting_files() == []
