"""The stored keys and cards, and the doses that a chart puts on the worklist."""

from __future__ import annotations

import json
import secrets
from datetime import date, timedelta
from typing import Any

import pytest

from consilium.applications.vaccination import privacy
from consilium.applications.vaccination.database import cards, doses, keys
from consilium.applications.vaccination.database.schema import KEYS, SCHEMA
from consilium.applications.vaccination.formats import fhir
from consilium.applications.vaccination.formats.health_cards import claims, jws, qr_codes
from consilium.applications.vaccination.model.dose import CertificateReference, Dose
from consilium.applications.vaccination.model.entry import PersonName
from consilium.applications.vaccination.tests.clinic import CALLED, ada
from consilium.applications.vaccination.tests.messages import rxa, vxu
from consilium.contracts.api import about_key
from consilium.database import Database
from consilium.ledger.errors import Refused
from tests.support.databases import database as database, database_url as database_url
from tests.unit.ingest.readers.hl7v2.converting import Converted

ACCOUNT = b"a" * 16
ISS = "https://north.example/apps/vaccination"


def certified(number: int) -> Dose:
    reference = CertificateReference(secrets.token_bytes(32), secrets.token_bytes(32))
    given = ada(day=date(2020, 1, 1) + timedelta(days=41 * number), lot=secrets.token_hex(6))
    return Dose(
        ACCOUNT, given, PersonName("Example", ("Ada",)), "certified", certificate=reference, performer=CALLED
    )


def issue(database: Database, series: list[Dose]) -> list[cards.IssuedCard]:
    database.prepare(SCHEMA)
    with database.write() as transaction:
        for dose in series:
            doses.put(transaction, dose)
        return cards.issue(transaction, ISS, series, claims.IDENTITY_CLAIMS, 1_700_000_000_000)


def test_a_long_series_is_divided_so_that_each_card_fits_one_qr_code(database: Database) -> None:
    series = [certified(number) for number in range(30)]
    issued = issue(database, series)
    assert len(issued) > 1
    assert all(len(qr_codes.write(one.jws)) == 1 for one in issued)
    assert [dose for one in issued for dose in one.doses] == series
    assert issue(database, series) == issued


def test_the_private_key_is_encrypted_and_rotation_deletes_it(database: Database) -> None:
    issue(database, [certified(0)])
    with database.write() as transaction:
        private = keys.signing_key(transaction, 0).as_dict(private=True)["d"]
        assert str(private).encode() not in transaction.execute(KEYS.select()).one().private
        keys.rotate(transaction, 1)
        rows = transaction.execute(KEYS.select().order_by(KEYS.c.number)).all()
        assert [row.private is None for row in rows] == [True, False]
        assert "d" not in keys.published(transaction)[0].public.jwk()


def test_an_erasure_deletes_the_doses_and_cards_but_a_card_can_still_be_revoked(database: Database) -> None:
    dose = certified(0)
    (card,) = issue(database, [dose])
    with database.read() as transaction:
        assert list(privacy.export(transaction, ACCOUNT)) == [("doses", dose), ("health_cards", card.jws)]
    database.erase(ACCOUNT, [SCHEMA])
    assert dose.certificate is not None
    mark, decoded = (
        doses.certificate_lookup_key(database, about_key(dose.certificate.key)),
        jws.decode(card.jws),
    )
    with database.write() as transaction:
        assert list(privacy.export(transaction, ACCOUNT)) == []
        ((rid, _),) = cards.attested(transaction, mark)
        for _ in range(2):
            cards.revoke(transaction, mark, rid)
        listed = keys.revocation_list(transaction, decoded.kid)
    assert (listed.ctr, listed.rids) == (2, [decoded.rid])


@pytest.mark.parametrize(
    ("fields", "filed"),
    [
        ({"f20": "RE", "f18": "00^Parental decision^NIP002"}, {"status": "not-done"}),
        ({"f20": "", "f18": "00^Parental decision^NIP002"}, {"status": "not-done"}),
        ({"f20": "CP", "f18": "^Refused"}, {"statusReason": {"text": "Refused"}}),
        ({"f20": "NA"}, {"status": "not-done"}),
        ({"f20": "PA"}, {"status": "completed", "isSubpotent": True}),
        ({"f9": "01^Historical^NIP001"}, {"status": "completed", "primarySource": False}),
        ({"f21": "D"}, {"status": "entered-in-error"}),
    ],
    ids=json.dumps,
)
def test_a_vxu_dose_is_converted_as_stated_but_certifiable_only_if_given(
    fields: dict[str, str], filed: dict[str, Any]
) -> None:
    converted = Converted(vxu("1", rxa(f3="20240201"), rxa(**fields)))
    (given, other), patient = converted.all("Immunization"), converted.one("Patient")
    assert {name: other[name] for name in filed} == filed
    assert fhir.read_dose(given, patient, None)[1] == PersonName("Lovelace", ("Ada",))
    with pytest.raises(Refused, match="bad_entry"):
        fhir.read_dose(other, patient, None)


def test_only_the_presented_cards_are_looked_up_for_revocation(database: Database) -> None:
    issued_cards = [jws.decode(issue(database, [certified(number)])[0].jws) for number in range(3)]
    valid_id, revoked_id, other_revoked_id = (str(card.rid) for card in issued_cards)
    with database.write() as transaction:
        for revocation_id in (revoked_id, other_revoked_id):
            cards.revoke(transaction, b"", revocation_id)
        revoked_ids_by_key = keys.revoked_among(transaction, [valid_id, revoked_id, "unknown"])
    assert revoked_ids_by_key == {issued_cards[0].kid: [revoked_id]}
