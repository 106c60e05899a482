"""The import driver makes the same changes to a chart with and without a journal."""

import contextlib
import json
import secrets
from unittest import mock

import pytest

from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import records, writing
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ingest.chart_import import ChartImport
from consilium.ingest.chart_journal import ChartJournal
from consilium.ingest.classification.table import network_table
from consilium.ingest.driver import ImportDriver
from consilium.ingest.importer import open_chart
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.reconciliation import fingerprint_records, own_lines
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.input_files import read_chart
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network
from tests.unit.ingest.journals import journal_at

PATIENT = {"resourceType": "Patient", "id": "p" * 20}


def potassium(value, day):
    observation = {
        "resourceType": "Observation",
        "id": "k" * 20,
        "meta": {"lastUpdated": f"2026-01-0{day}T00:00:00Z"},
        "status": "final",
        "code": {"text": "potassium"},
        "subject": {"reference": f"Patient/{PATIENT['id']}"},
        "valueQuantity": {"value": value, "unit": "mmol/l"},
    }
    entries = [{"resource": resource} for resource in (PATIENT, observation)]
    return read_chart(json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode())


@pytest.mark.parametrize("has_journal", [True, False])
async def test_duplicates_are_skipped_and_newer_versions_replace_older_ones(tmp_path, has_journal):
    async with network() as care:
        session, wallet = care.north, Wallet.create("Ada", "patient")
        patient = wallet.identity
        owner = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
        await open_chart(session, owner, lambda _: None)
        await writing.invite(owner, session.identity)
        open_account = mock.AsyncMock(return_value=await records.class_map_from(session, wallet))
        journal = journal_at(tmp_path / "journal")
        charts = ChartJournal(
            session, journal, ImportClassifier(session, journal), contextlib.nullcontext, {}, lambda _: False
        )
        driver = ImportDriver(session, network_table(), charts if has_journal else None)

        async def record(bundle, classify=None, **options):
            """Return the numbers of records that were written, skipped as duplicates or as older, and replaced."""
            if not has_journal:
                fingerprints = await fingerprint_records(
                    session, patient, await own_lines(session, patient), {}
                )
                options["existing_records"] = [fingerprint for _, fingerprint in fingerprints]
            classify = classify or (lambda _: prepare(bundle))
            job = ChartImport(
                patient, bundle, classify, open_account, digest=secrets.token_bytes(32), **options
            )
            imported, changes, linked, _ = await driver.record(job)
            await care.tick()
            return len(imported.records), changes.duplicates, changes.older, linked

        with pytest.raises(Refused, match=r"bundle\.condition_failed"):
            await record(potassium(7.4, 2), mock.Mock(side_effect=Refused("bundle.condition_failed")))
        open_account.assert_not_awaited()
        assert await record(potassium(7.4, 2)) == (2, 0, 0, 0)
        assert await record(potassium(7.4, 2)) == (0, 2, 0, 0)
        assert await record(potassium(4.7, 3)) == (1, 1, 0, 1)
        assert await record(potassium(5.0, 1)) == (0, 1, 1, 0)
        assert sum(line.later is None for line in await records_of(session.rpc, patient)) == 2
        assert await record(potassium(4.7, 3), include_duplicates=True) == (2, 0, 0, 0)
        assert bool(journal.recorded(patient)) is has_journal
