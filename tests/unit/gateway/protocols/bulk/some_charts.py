"""Open charts of invented patients, and somebody who keeps them, without a network."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, NamedTuple

from consilium.formats.person_matching.traits import Traits
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester, UnrestrictedScopes
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused

ADA, BEN, CAI = (bytes([number]) * 16 for number in (1, 2, 3))
NORTH, WEST = b"N" * 16, b"W" * 16
UNTIL_MS = 1_900_000_000_000
RECORDED_MS = 1_700_000_000_000


def an_entry(
    resource: dict[str, Any], *, author: bytes = NORTH, confirmed: bool = True, decision: Any = None
) -> Entry:
    raw = json.dumps(resource, sort_keys=True, default=str).encode()
    return Entry(
        type=resource["resourceType"],
        id=resource.get("id") or blake2b(raw, digest_size=16).hexdigest(),
        version="1",
        resource=resource,
        original=raw,
        record=blake2b(raw + author, digest_size=16).digest(),
        author=author,
        recorded_ms=RECORDED_MS,
        decision=decision,
        confirmed=confirmed,
    )


def a_patient(identity: bytes = ADA, **more: Any) -> dict[str, Any]:
    return {"resourceType": "Patient", "id": identity.hex(), "name": [{"family": "Ek"}], **more}


def a_chart(*entries: Entry | dict[str, Any], patient: bytes = ADA) -> OpenChart:
    made = [one if isinstance(one, Entry) else an_entry(one) for one in (a_patient(patient), *entries)]
    return OpenChart(patient, made, UNTIL_MS)


class FakeCharts:
    """Implements `Charts`: whoever is not here denies, or does not exist. `asked` is who was asked for, in order."""

    def __init__(self, *charts: OpenChart) -> None:
        self.charts = {one.patient: one for one in charts}
        self.asked: list[bytes] = []

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        self.asked.append(patient)
        if patient not in self.charts:
            raise Refused("gateway.denied")
        return self.charts[patient]

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        self.asked += patients
        return [self.charts[one] for one in patients if one in self.charts]

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        return [self.charts[one] for one in dict.fromkeys(self.asked) if one in self.charts]


class Only(UnrestrictedScopes):
    """Implements `Scopes`: lets read and search these types."""

    def __init__(self, *types: str) -> None:
        self.types = types

    def may(self, interaction: str, resource_type: str) -> bool:
        return interaction in "rs" and resource_type in self.types


class FakeSession:
    """As much of a session as an asker without a network needs."""

    identity = b"D" * 16
    clock_ms = RECORDED_MS


class FakeAskers:
    """Implements `Askers`: every token is that of one practitioner, who may do all that `options` do not forbid."""

    def __init__(self, **options: Any) -> None:
        self.one = FhirRequester(FakeSession(), **options)  # type: ignore[arg-type]

    async def asker(self, token: str) -> FhirRequester:
        return self.one


class KnownPerson(NamedTuple):
    identity: bytes
    traits: Traits | None = None


class Known:
    """Implements `KnownPatients`."""

    def __init__(self, accounts: Mapping[str, Sequence[bytes | KnownPerson]]) -> None:
        self._accounts = accounts

    def known_by(self, person: PatientKey) -> list[KnownPerson]:
        found = self._accounts.get(person, ())
        return [one if isinstance(one, KnownPerson) else KnownPerson(one) for one in found]
