"""What the doctor finds of a hospital's server that is to be followed."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.config.institution_wallet import open_wallet
from consilium.database import open_database
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.gateway.protocols.connector.status import StatusWriter
from consilium.gateway.protocols.connector.submission import SubmissionStats
from consilium.ledger.errors import Refused

pytestmark = pytest.mark.integration

URL = "https://ehr.example/fhir"


def test_doctor_reports_a_stopped_fhir_connector(sick: Any) -> None:
    sick.type(f"consilium node set {sick.folder} follow.url={URL}")
    (finding,) = sick.findings()
    assert finding.code == "following.stopped"
    assert finding.command.startswith("consilium gateway follow --node")


def test_doctor_reports_why_the_connector_waits_for_the_fhir_server(sick: Any) -> None:
    sick.type(f"consilium node set {sick.folder} follow.url={URL}")
    with open_database(sick.config, open_wallet(sick.config)) as database:
        known = SyncStateStore.open(database, URL)
        release = database.backend.try_lock(known.lock_name)
        status = StatusWriter(known, URL, SubmissionStats())
        status.record_retry(Refused("following.busy", "status 429"), 60.0)
        (finding,) = sick.findings()
        assert finding.code == "following.busy"
        assert finding.detail.startswith(f"{URL}: status 429, since ")
        status.record_retry(None, 0.0)
        assert sick.findings() == []
        release()
        assert [one.code for one in sick.findings()] == ["following.stopped"]
