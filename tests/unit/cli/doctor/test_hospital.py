"""What the doctor finds of a hospital's server that is to be followed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.gateway.connector.source import Source
from consilium.gateway.connector.state_store import SyncStateStore
from consilium.gateway.connector.status import StatusWriter
from consilium.gateway.connector.submission import SubmissionStats
from consilium.gateway.connector.wiring import folder_of
from consilium.ledger.errors import Refused
from consilium.runtime.locks import folder_lock

pytestmark = pytest.mark.integration

URL = "https://ehr.example/fhir"


def folder_for(data: Path) -> Path:
    folder = folder_of(data, Source(url=URL))
    folder.mkdir(parents=True)
    return folder


def test_nobody_follows_the_server(sick: Any) -> None:
    sick.type(f"consilium node set {sick.folder} follow.url={URL}")
    (finding,) = sick.findings()
    assert finding.code == "following.stopped"
    assert finding.command.startswith("consilium gateway follow --node")


def test_the_server_is_waited_for(sick: Any) -> None:
    sick.type(f"consilium node set {sick.folder} follow.url={URL}")
    folder = folder_for(sick.config.data_dir)
    with folder_lock(folder):
        known = SyncStateStore(folder)
        status = StatusWriter(known, URL, SubmissionStats())
        status.waits(Refused("following.busy", "status 429"), 60.0)
        (finding,) = sick.findings()
        assert finding.code == "following.busy"
        assert finding.detail.startswith(f"{URL}: status 429, since ")
        status.waits(None, 0.0)
        assert sick.findings() == []
        known.close()
