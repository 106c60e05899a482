"""The directory's golden cases, and a listing for the fuzzer."""

from __future__ import annotations

from consilium.applications.directory import contract
from consilium.contracts.network import documents
from consilium.testkit.contracts import DAY_MS, NORTH, SOUTH, START_MS, Actor, ContractHarness
from tests.unit.contracts.golden_care_cases import Body, Case, by

CONTENT = b'{"resourceType": "Bundle"}'
DOCUMENT = documents.document_digest(NORTH.id, "directory.listing", 1, contract.MEDIA_TYPE, CONTENT)
PUBLISHED: tuple[tuple[Actor, Body], ...] = (
    (NORTH, documents.Supply(DOCUMENT, 0, CONTENT)),
    (NORTH, documents.Publish(DOCUMENT, "directory.listing", 1, contract.MEDIA_TYPE, len(CONTENT))),
)
LIST = contract.ListServices(DOCUMENT, START_MS + 30 * DAY_MS)

CASES: dict[str, list[Case]] = {
    "directory.list": [
        ("by the publisher", by(NORTH, LIST, *PUBLISHED)),
        ("by another institution", by(SOUTH, LIST, *PUBLISHED)),
        ("for too long", by(NORTH, contract.ListServices(DOCUMENT, START_MS + 91 * DAY_MS), *PUBLISHED)),
        ("of an unknown document", by(NORTH, LIST)),
    ],
    "directory.unlist": [
        ("by a listed institution", by(NORTH, contract.Unlist(), *PUBLISHED, (NORTH, LIST))),
        ("without a listing", by(SOUTH, contract.Unlist())),
    ],
}


def live(world: ContractHarness) -> None:
    """List North."""
    by(NORTH, LIST, *PUBLISHED)(world)
    world.ok(NORTH, contract.ListServices(DOCUMENT, world.time_ms + 30 * DAY_MS))
