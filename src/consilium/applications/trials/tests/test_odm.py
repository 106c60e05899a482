"""CDISC ODM: what a system exported is entered and corrected, and the trail is written so that it is read back."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.applications.trials.client import data_entry, data_import
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.formats import odm
from consilium.applications.trials.model import audit_trail
from consilium.applications.trials.model.private_data import Entry
from consilium.applications.trials.tests.client_fixtures import begun, enrolled
from consilium.applications.trials.tests.odm_fixtures import FILE, ITEM, WHO, WHY, exported
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network


async def test_odm_import_is_idempotent_and_rejects_a_correction_without_a_reason(tmp_path: Path) -> None:
    async with network() as care, SiteLog(tmp_path / "south.book") as book:
        care.share_writes()
        made = await begun(care)
        own = await enrolled(care, made)
        await book.save_person(Person(participant=own.participant, name="P01"))
        taken = await data_import.take(care.south, book, odm.read(FILE).items)
        assert [one.refusal and one.refusal.code for one in taken] == [None, None, "trials.no_reason"]
        assert [(one.value, one.reason) for one in book.entries] == [
            ("62", ""),
            ("26", "digits swapped & read again"),
        ]
        assert "lee" in book.entries[0].by
        stranger = odm.Item("S", "1", "P99", "V/F/IG/PAIN", "3")
        (refused,) = await data_import.take(care.south, book, [stranger])
        assert refused.refusal is not None
        assert "P99" in refused.refusal.detail
        await data_entry.enter(care.south, book, own.participant, "pain <now>", '5" & more', by="Dr Lee")

        written = odm.write("S", "1", "south", book.entries, care.south.clock_ms)
        again = odm.read(written)
        assert [(one.what, one.value, one.reason) for one in again.items] == [
            (one.what, one.value, one.reason) for one in book.entries
        ]
        assert [one.change for one in again.items] == ["Insert", "Update", "Insert"]
        assert again.subjects == [("S", own.participant.hex())]
        assert len(audit_trail.current(book.entries)) == 2


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        (b"<ODM", "bundle.not_xml"),
        (b"<html><ODM/></html>", "trials.bad_file"),
        (b'<ODM ODMVersion="2.0"/>', "trials.bad_file"),
        pytest.param(b"<ODM>" + b"<FormData>" * 1_000, "trials.bad_file", id="deep"),
        (b'<!DOCTYPE a [<!ENTITY b "c">]><ODM/>', "bundle.not_xml"),
    ],
)
def test_a_file_that_is_not_odm_is_rejected(raw: bytes, code: str) -> None:
    with pytest.raises(Refused) as refused:
        odm.read(raw)
    assert refused.value.code == code


def test_utf16_and_typed_items_parse_to_the_same_value() -> None:
    typed = FILE.decode().replace(
        '<ItemData ItemOID="PAIN" Value="62" TransactionType="Insert">',
        "<ItemDataFloat ItemOID='PAIN' TransactionType='Insert'>62",
    )
    typed = typed.replace("</ItemData>", "</ItemDataFloat>", 1)
    wide = FILE.decode().encode("utf-16")
    assert odm.read(typed.encode()).items[0].value == odm.read(wide).items[0].value == "62"


async def test_importing_an_audit_trail_again_changes_nothing(tmp_path: Path) -> None:
    """Nor does an older export, nor the site's own."""
    later = WHO.replace("02-01", "02-02") + WHY
    steps = [
        ITEM.format(62, "Insert", WHO),
        ITEM.format(26, "Update", WHO + WHY),
        ITEM.format(62, "Update", later),
    ]
    group = b'<ItemGroupData ItemGroupOID="IG"'
    gone = exported(f"<AuditRecord>{later.replace('02-02', '02-03')}</AuditRecord>")
    gone = gone.replace(group, group + b' TransactionType="Remove"')
    async with network() as care, SiteLog(tmp_path / "south.book") as book:
        care.share_writes()
        own = await enrolled(care, await begun(care))
        await book.save_person(Person(participant=own.participant, name="P01"))

        async def new(raw: bytes) -> list[str]:
            taken = await data_import.take(care.south, book, odm.read(raw).items)
            assert [one.refusal for one in taken if one.refusal] == []
            return [one.entry.value for one in taken if one.entry]

        assert await new(exported(*steps[:2])) == ["62", "26"]
        assert await new(exported(*steps[:2])) == []
        assert await new(exported(*steps)) == ["62"]
        assert await new(exported(*steps)) == await new(exported(*steps[:2])) == []
        assert await new(odm.write("S", "1", "south", book.entries, 0)) == []
        assert await new(gone) == [""]
        assert await new(exported(ITEM.format(30, "Update", later.replace("02-02", "02-04")))) == ["30"]
        assert await new(gone) == []


def test_an_audit_record_is_read_from_every_position_that_odm_allows() -> None:
    signed = (
        '<Signature><UserRef UserOID="chief"/><DateTimeStamp>2026-01-01T00:00:00</DateTimeStamp></Signature>'
    )
    plain = '<ItemData ItemOID="PAIN" Value="6">{}</ItemData>'
    named = exported('<ItemDataInteger ItemOID="PAIN" AuditRecordID="a">6</ItemDataInteger>')
    apart = f'<AuditRecords><AuditRecord ID="a">{WHO}{WHY}</AuditRecord></AuditRecords></ClinicalData>'
    audit = f"<AuditRecord>{WHO}{WHY}</AuditRecord>"
    (expected,) = odm.read(exported(plain.format(audit))).items
    assert (expected.by, expected.value) == ("lee", "6")
    for raw in (
        exported(plain.format(audit + signed)),
        exported(audit, plain.format("")),
        named.replace(b"</ClinicalData>", apart.encode()),
    ):
        assert odm.read(raw).items == (expected,)


def test_annotations_and_reference_data_are_not_imported_as_values() -> None:
    noted = exported('<ItemData ItemOID="PAIN" TransactionType="Update"><Annotation SeqNum="1"/></ItemData>')
    norms = '<ReferenceData><ItemGroupData><ItemData ItemOID="NORM" Value="5"/></ItemGroupData></ReferenceData></ODM>'
    assert odm.read(noted.replace(b"</ODM>", norms.encode())).items == ()


def test_a_file_is_read_in_the_encoding_that_it_declares() -> None:
    text = (
        '<?xml version="1.0" encoding="ISO-8859-1"?>'
        + exported(ITEM.format("Übelkeit", "Insert", WHO)).decode()
    )
    assert {odm.read(text.encode(one)).items[0].value for one in ("latin-1", "utf-8")} == {"Übelkeit"}


@pytest.mark.parametrize("what", ['weight [kg]/a"b', 'V["]/x', "V[1]/x", "V[/x", "a/b/c/d/e"])
def test_any_value_name_survives_export_and_import(what: str) -> None:
    written = odm.write(
        "S", "1", "south", [Entry(1, bytes(16), what, "a\r\nb", None, "", "Lee", 0, bytes(16))], 0
    )
    assert [(one.what, one.value) for one in odm.read(written).items] == [(what, "a\r\nb")]
