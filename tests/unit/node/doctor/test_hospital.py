"""What the doctor finds of a hospital's server that is to be followed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consilium.gateway.following.handing import Told
from consilium.gateway.following.known import Known
from consilium.gateway.following.opening import folder_of
from consilium.gateway.following.source import Source
from consilium.gateway.following.status import Status
from consilium.ledger.errors import Refused
from consilium.storage.locks import folder_lock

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
        known = Known(folder)
        status = Status(known, URL, Told())
        status.waits(Refused("following.busy", "status 429"), 60.0)
        (finding,) = sick.findings()
        assert finding.code == "following.busy"
        assert finding.detail.startswith(f"{URL}: status 429, since ")
        status.waits(None, 0.0)
        assert sick.findings() == []
        known.close()
