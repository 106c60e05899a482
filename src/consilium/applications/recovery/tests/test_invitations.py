"""An invitation ends when it expires, and when the patient's situation changes."""

from contextlib import asynccontextmanager
from datetime import date
from types import SimpleNamespace

import msgspec
import pytest

from consilium import sdk
from consilium.appkit import Request
from consilium.applications.recovery import database as store
from consilium.applications.recovery.database import linked_claims
from consilium.applications.recovery.privacy import export
from consilium.applications.recovery.routes import enrolment, invitations
from consilium.applications.recovery.routes.settings import Settings
from consilium.applications.recovery.tests.client_fixtures import guarded, quarter_day
from consilium.client.operations.charts import linking
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.access.death import VETO_MS
from consilium.contracts.kernel.calendar import DAY_MS, day_of
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.testkit.memory.network import code_of, network, staff
from tests.support.databases import database as database, database_url as database_url

BORN = date(1980, 5, 17)
ENDED = "recovery.invitation_ended"
pytestmark = pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)


@asynccontextmanager
async def hospital_with(database):
    """Yield a network whose first hospital manages Petra's wallet, and functions that invite her and open a token."""
    async with network() as care:
        ManagedWallets(database).put(StoredWallet.of(care.petra, "0" * 64))
        context = SimpleNamespace(session=care.north, database=database, settings=Settings())

        def invite(born=BORN, days=30, *, is_login=False):
            until_ms = care.north.clock_ms + days * DAY_MS
            return invitations.issue(context, care.petra.identity, "Petra", born, until_ms, is_login=is_login)

        def open_token(token, born=BORN):
            request = Request("POST", value=invitations.Credentials(token, born))
            return code_of(invitations.open_invitation(context, request))

        yield SimpleNamespace(care=care, context=context, invite=invite, open=open_token)


def exported(database, patient):
    database.prepare(linked_claims.SCHEMA)
    with database.read() as transaction:
        return [invitation for _, invitation in export(transaction, patient)]


async def test_an_invitation_ends_by_replacement_five_wrong_dates_or_expiry(database):
    async with hospital_with(database) as hospital:
        replaced, token = await hospital.invite(), await hospital.invite()
        from_login = await hospital.invite(days=1, is_login=True)
        assert [await hospital.open(candidate) for candidate in (replaced, token, from_login, "")] == [
            ENDED,
            "ok",
            "ok",
            ENDED,
        ]
        for _ in range(4):
            assert await hospital.open(token, date(1980, 5, 18)) == "recovery.wrong_birth_date"
            assert await hospital.open(token) == "ok"
        assert await hospital.open(token, date(1980, 5, 18)) == ENDED
        assert await hospital.open(token) == ENDED

        patient = hospital.care.petra.identity
        assert [invitation.is_login for invitation in exported(database, patient)] == [True]
        await hospital.care.pass_time(DAY_MS)
        assert await hospital.open(from_login) == ENDED
        await invitations.expire(hospital.context)
        assert exported(database, patient) == []


async def die(care):
    for institution in (care.north, care.west):
        await sdk.death.attest(institution, care.petra.identity)
    await care.pass_time(VETO_MS + DAY_MS)


async def link_to_a_guarded_account(care):
    other, guardian = [await staff(care.north, name, "patient") for name in ("other account", "gina")]
    other = await records.open_compartments(care.session(other), other, care.north.identity, lambda _: None)
    await linking.link(care.north, care.petra, other)
    await care.tick()
    session = care.session(other)
    appointment = await sdk.representation.appointment(
        session, guardian.identity, "guardian", quarter_day(care)
    )
    await sdk.representation.appoint(session, appointment)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (guarded, "recovery.needs_reception"),
        (link_to_a_guarded_account, "recovery.needs_reception"),
        (die, "death.in_effect"),
        (lambda care: sdk.erasure.request(care.patient, "objected"), "recovery.no_patient"),
        (
            lambda care: sdk.representation.take_over(
                care.patient, Wallet.create("phone"), lambda wallet: None
            ),
            "recovery.has_own_key",
        ),
    ],
    ids=["guardian", "linked guardian", "death", "erasure", "own key"],
)
async def test_a_change_ends_an_open_invitation_without_revealing_the_reason(database, change, code):
    async with hospital_with(database) as hospital:
        token = await hospital.invite(days=365)
        await change(hospital.care)
        await hospital.care.tick()
        assert await hospital.open(token) == ENDED
        assert await code_of(hospital.invite()) == code


async def test_a_minor_cannot_be_invited_and_an_erasure_deletes_an_adults_invitation(database):
    async with hospital_with(database) as hospital:
        year = day_of(hospital.care.north.clock_ms).year
        assert await code_of(hospital.invite(date(year - 17, 1, 1))) == "recovery.needs_reception"
        await hospital.invite(date(year - 18, 1, 1))
        patient = hospital.care.petra.identity
        database.erase(patient, [store.SCHEMA])
        assert exported(database, patient) == []


async def test_only_another_institution_counts_as_the_second_check(database_url):
    async with network() as care:
        first, second, person = care.north.identity, care.west.identity, care.petra.identity
        assert not await enrolment.has_second_institution(care.north, [first])
        assert not await enrolment.has_second_institution(care.north, [first, person])
        assert await enrolment.has_second_institution(care.north, [first, person, second])


async def test_settings_reject_an_unsafe_portal_and_a_login_without_record_numbers(database_url):
    login = {"issuer": "https://login.example", "client_id": "portal", "claim": "mrn"}
    for table in ({"patient_login": login}, {"second_hospitals": [{"name": "B", "portal": "javascript:1"}]}):
        with pytest.raises(msgspec.ValidationError):
            msgspec.convert(table, Settings)
