"""Clients that hospitals and apps use read another institution's records, and know nothing of a ledger."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from scripts.tooling.distribution import portal_build
from tests.gateway_clients import clients_in_python
from tests.gateway_clients.clinic import RECORDS, Clinic

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.extended,
]

TIMEOUT_S = 60


async def node(folder: Path, script: str, clinic: Clinic) -> Any:
    """What a script of this folder prints of the chart."""
    process = await asyncio.create_subprocess_exec(
        str(portal_build.node()),
        *(script, clinic.endpoint.url, clinic.endpoint.token, clinic.patient),
        cwd=folder,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    said, complained = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
    assert process.returncode == 0, complained.decode()
    return json.loads(said)


async def test_clients_in_python_read_a_chart(clinic: Clinic) -> None:
    given = (clinic.endpoint.url, clinic.endpoint.token, clinic.patient)
    seen = {"patient": clinic.patient, "observations": clinic.observations}
    assert await asyncio.to_thread(clients_in_python.with_fhirclient, *given) == {**seen, "denied": 403}
    assert await clients_in_python.with_fhirpy(*given) == {**seen, "denied": "forbidden"}


async def test_clients_in_javascript_read_a_chart(clinic: Clinic, npm_clients: Path) -> None:
    seen = {"patient": clinic.patient, "observations": clinic.observations}
    found = await node(npm_clients, "kit.mjs", clinic)
    assert "BTG" in found.pop("why")
    assert found == {
        **seen,
        "version": "4.0.1",
        "everything": RECORDS,
        "total": clinic.observations,
        "denied": 403,
    }
    assert await node(npm_clients, "smart.cjs", clinic) == {**seen, "denied": 403}
