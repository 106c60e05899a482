"""A road that keeps what it is handed in memory, as a hospital's records stand by then."""

from __future__ import annotations

import json

from consilium.ingest.queue.api import AcceptedBatch, IngestionBatch
from consilium.ledger.errors import Refused


class FakeRoad:
    def __init__(self) -> None:
        self.deliveries: dict[bytes, IngestionBatch] = {}
        self.records: dict[str, dict] = {}
        self.errors: set[str] = set()
        self.gone: set[str] = set()
        self.refusal: Refused | None = None

    async def take(self, delivery: IngestionBatch) -> AcceptedBatch:
        if self.refusal is not None:
            raise self.refusal
        has_companion = False
        if delivery.key not in self.deliveries:
            whose = {one.reference for one in delivery.changes if one.reference.startswith("Patient/")}
            for one in delivery.changes:
                value = {} if one.resource is None else json.loads(one.resource)
                said = value.get("subject", value.get("patient"))
                if said and said["reference"] not in whose | self.records.keys():
                    raise Refused("receiving.unknown_patient")
                known = self.records.get(one.reference, value)
                if len({known.get("birthDate"), value.get("birthDate")} - {None}) > 1:
                    raise Refused("bundle.person_differs", "Patient.birthDate")
            if has_companion := delivery.companion is not None:
                delivery.companion.save([delivery.companion.value])
            self.deliveries[delivery.key] = delivery
            for one in delivery.changes:
                self._change(one)
        return AcceptedBatch(delivery.key, tuple(None for _ in delivery.changes), has_companion=has_companion)

    async def status(self, key: bytes) -> AcceptedBatch | None:
        return AcceptedBatch(key, ()) if key in self.deliveries else None

    async def find(self, record: bytes) -> None:
        return None

    def _change(self, one) -> None:
        value = {} if one.resource is None else json.loads(one.resource)
        if not value or (value["resourceType"], value.get("status")) == (
            "DocumentReference",
            "entered-in-error",
        ):
            self.records.pop(one.reference, None)
            self.gone.add(one.reference)
            self.errors |= {one.reference} if one.is_error else set()
            return
        assert one.reference == f"{value['resourceType']}/{value['id']}"
        assert one.reference not in self.gone, "the ledger may have erased it"
        self.records[one.reference] = value

    def all(self, kind: str) -> list[dict]:
        """The records of a type. Whole messages are apart, as `message`."""
        found = [
            ("message" if "/v2-message-" in name else one["resourceType"], one)
            for name, one in self.records.items()
        ]
        return [one for said, one in found if said == kind]

    def one(self, kind: str) -> dict:
        """The only record of a type."""
        (found,) = self.all(kind)
        return found
