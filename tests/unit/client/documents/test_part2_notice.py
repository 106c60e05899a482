"""Records of substance-use treatment say so in their headers, and the notice of 42 CFR 2.32 goes with them."""

from __future__ import annotations

import msgspec
import pytest

from consilium.client.crypto.envelope import LABELS_MAX, Context, HeaderFields, SignedHeader
from consilium.client.crypto.records import open_as_author
from consilium.client.documents import part2_notice
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.wallet.classes import class_map_of
from consilium.contracts.kernel.classes import CLASSES, GENERAL, HIV, SUBSTANCE_USE
from consilium.contracts.records import records
from consilium.testkit.memory.network import empty_network

PLAIN = HeaderFields("Condition", "1", "application/fhir+json", labels=("R",))


def opened(fields: HeaderFields) -> Opened:
    return Opened(bytes(16), b"{}", SignedHeader(fields, 2, bytes(32), bytes(64)))


@pytest.mark.parametrize("code", CLASSES)
def test_only_substance_use_records_get_the_notice(code: int) -> None:
    expected = part2_notice.NOTICE if code == SUBSTANCE_USE else None
    assert opened(part2_notice.labelled(PLAIN, (code,))).notice == expected


def test_a_record_in_several_categories_gets_the_notice() -> None:
    assert opened(part2_notice.labelled(PLAIN, (SUBSTANCE_USE, HIV))).notice == part2_notice.NOTICE


@pytest.mark.parametrize("label", sorted(part2_notice.LABELS))
def test_an_existing_substance_use_label_is_left_unchanged(label: str) -> None:
    fields = msgspec.structs.replace(PLAIN, labels=("R", label))
    assert part2_notice.labelled(fields, (SUBSTANCE_USE,)) is fields
    assert opened(fields).notice == part2_notice.NOTICE


def test_a_full_label_list_is_truncated_to_fit_the_label_and_marked_as_cut() -> None:
    full = msgspec.structs.replace(PLAIN, labels=tuple(f"L{number}" for number in range(LABELS_MAX)))
    marked = part2_notice.labelled(full, (SUBSTANCE_USE,))
    assert (len(marked.labels), marked.is_cut) == (LABELS_MAX, True)
    assert opened(marked).notice == part2_notice.NOTICE


async def test_an_import_stores_the_label_in_the_encrypted_header() -> None:
    async with empty_network() as care:
        await care.admit_petra()
        compartments = {}
        for kept in care.petra.compartments:
            known = await care.patient.state(records.COMPARTMENTS, kept.compartment)
            assert known is not None
            compartments[kept.compartment] = known
        payloads = [Payload(b"{}", PLAIN, (code,)) for code in (GENERAL, SUBSTANCE_USE)]
        imported = await import_records(
            care.north,
            care.petra.identity,
            payloads,
            class_map=class_map_of(care.harness.chain_id, care.petra, compartments),
        )
        await care.tick()
        notices = []
        for identifier in imported.records:
            record = await care.north.state(records.RECORDS, identifier)
            assert record is not None
            context = Context(
                care.harness.chain_id, identifier, record.compartment, record.epoch, record.author
            )
            envelope = await care.service.get_envelope(record.envelope)
            header = open_as_author(envelope, context, care.north.wallet.point_secret).header
            notices.append(Opened(identifier, b"{}", header).notice)
        assert notices == [None, part2_notice.NOTICE]
