"""Who can learn from a national identifier that a person is in a trial, and what the person can do about it."""

from __future__ import annotations

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.client import accounts, national_identifiers as identifiers
from consilium.applications.trials.contract.participants import TAGS
from consilium.applications.trials.contract.trial import Apart
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.model import participant_key
from consilium.client.operations.identity import enrolment_tags, patients
from consilium.client.rpc import enrolment_tags as rpc
from consilium.formats.national_identifiers import official_number
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index import directory, tag_table
from consilium.node.services.patient_index.tag_service import NONCE_KEPT_MS, UNUSED_KEPT_MS
from consilium.testkit.memory.network import DAY_MS, code_of, later, network
from tests.unit.node.services.patient_index.founders import founders

pytestmark = [pytest.mark.integration, pytest.mark.extended]

ADA = official_number("gb-nhs", "943 476 5919")
BEN = official_number("gb-nhs", "401 023 2137")
NORTH, SOUTH, WEST = range(3)


class Study:
    """West sponsors trials, and South is their ethics committee. All three institutions hold a share of the tag key."""

    def __init__(self, three):
        self.three, self.care = three, three.ward
        self.sessions = (self.care.north, self.care.south, self.care.west)

    async def trial(self, *sites, apart=(), approved=True):
        sponsor, committee = self.sessions[WEST], self.sessions[SOUTH]
        trial, _ = await client.begin(
            sponsor, committee.identity, None, apart=[Apart(one, 0) for one in apart]
        )
        for site in sites:
            await client.admit(sponsor, trial, self.sessions[site].identity)
        for paper in ("protocol", "form") if approved else ():
            version, _ = await client.submit(sponsor, trial, paper, b"A trial for people with HIV.")
            await client.approve(committee, trial, paper, version)
        return trial

    def tagger(self, at, number=ADA, **options):
        return identifiers.tagger(self.three.sessions[at], number, self.three.members, **options)

    async def enrol(self, at, trial, tagger=None):
        own, site = participant_key.new(), self.sessions[at]
        await client.consent(
            site, own.consent(site.chain_id, trial, site.identity, 1, until_ms=later(self.care))
        )
        await client.enrol(site, own.participant, tagger or self.tagger(at))
        return own

    async def look_up(self, at, trial, number=ADA):
        return await identifiers.enrolled(self.sessions[at], trial, self.tagger(at, number))

    async def askers(self, own):
        report = await identifiers.lookups(self.three.sessions[WEST], own, self.three.members)
        assert report.faults == ()
        return [one.institution for one in report.lookups]

    def unlink(self, own):
        return identifiers.unlink(self.three.sessions[WEST], own, self.three.members)

    def forget_nonces(self):
        self.care.node.clock.wall_ms += NONCE_KEPT_MS


@pytest.fixture
async def study(tmp_path):
    async with network() as care, founders(care, tmp_path) as three:
        care.share_writes()
        await three.found_key()
        yield Study(three)


async def test_an_outsider_learns_nothing_from_a_national_identifier(study):
    trial = await study.trial(NORTH)
    own = await study.enrol(NORTH, trial)
    outsider = study.three.sessions[WEST]
    for number in (ADA, BEN):
        assert await code_of(study.look_up(WEST, trial, number)) == "patients.tag_not_needed"
    output, _ = await patients.tag(outsider, ADA, study.three.members, f"trials/{trial.hex()}")
    assert await outsider.state(TAGS, trial, output) is None
    assert await study.askers(own) == []


async def test_another_site_detects_the_duplicate_and_the_participant_sees_who_asked(study):
    trial = await study.trial(NORTH, SOUTH)
    ada, ben = await study.enrol(NORTH, trial), await study.enrol(NORTH, trial, study.tagger(NORTH, BEN))
    study.three.desks[NORTH].tags._nonces.clear()  # as after a restart
    assert await code_of(study.enrol(SOUTH, trial)) == "trials.enrolled_already"
    assert (await study.askers(ada), await study.askers(ben)) == ([study.care.south.identity], [])
    await client.dismiss(study.care.west, trial, study.care.south.identity)
    assert await code_of(study.look_up(SOUTH, trial)) == "patients.tag_not_needed"


async def test_concurrent_enrolments_derive_the_same_tag(study, monkeypatch):
    async def not_stored_yet(*arguments, **options):
        pass

    trial = await study.trial(NORTH, SOUTH)
    monkeypatch.setattr(rpc, "store", not_stored_yet)
    first = await study.tagger(NORTH)(trial)
    assert await study.tagger(SOUTH)(trial) == first
    study.forget_nonces()
    assert await study.tagger(SOUTH)(trial) != first


async def test_an_excluding_trial_may_look_up_tags_only_after_its_approval(study):
    trial = await study.trial(NORTH)
    own = await study.enrol(NORTH, trial)
    unrelated, unapproved = await study.trial(SOUTH), await study.trial(SOUTH, apart=[trial], approved=False)
    scope = enrolment_tags.Scope("trials", trial, [study.care.north.identity], ())

    async def is_enrolled(tag):
        return False

    for via in (unrelated, unapproved):
        asking = enrolment_tags.obtain(
            study.three.sessions[SOUTH], scope, ADA, study.three.members, via=via, is_enrolled=is_enrolled
        )
        assert await code_of(asking) == "patients.tag_not_needed"
    excluding = await study.trial(SOUTH, apart=[trial])
    assert await code_of(study.enrol(SOUTH, excluding)) == "trials.elsewhere"
    assert await study.askers(own) == [study.care.south.identity]


async def test_a_former_participant_can_unlink_their_national_identifier(study):
    trial = await study.trial(NORTH, SOUTH)
    own = await study.enrol(NORTH, trial)
    assert await code_of(study.unlink(own)) == "patients.still_enrolled"
    await client.discharge(study.care.north, own.participant)
    scope = enrolment_tags.Scope("trials", trial, [study.care.north.identity], ())
    other_key = participant_key.new().signing
    with_other_key = enrolment_tags.unlink(
        study.three.sessions[WEST], scope, own.participant, other_key, study.three.members
    )
    assert await code_of(with_other_key) == "patients.bad_signature"
    assert (await study.look_up(SOUTH, trial)).state == "left"
    assert (await study.unlink(own), await study.unlink(own)) == (1, 0)
    assert (await study.look_up(SOUTH, trial), await study.look_up(NORTH, trial)) == (None, None)


async def test_a_registered_patient_sees_the_lookup_and_their_erasure_destroys_the_link(study):
    three, petra = study.three, study.care.petra
    await patients.register(three.sessions[NORTH], petra.identity, ADA, three.members)
    trial = await study.trial(NORTH, SOUTH)
    await study.enrol(NORTH, trial)
    study.forget_nonces()
    assert await study.look_up(SOUTH, trial) is not None
    seen = await patients.seen(three.by(petra), three.members[NORTH])
    assert [one.institution for one in seen.lines] == [study.care.south.identity]
    three.desks[NORTH].erase(petra.identity)
    study.forget_nonces()
    assert await study.look_up(SOUTH, trial) is None


@pytest.mark.parametrize("is_named", [True, False], ids=["named at enrolment", "registered later"])
async def test_erasure_unlinks_an_enrolment_even_if_the_identifier_was_registered_only_later(study, is_named):
    three, petra = study.three, study.care.petra
    trial = await study.trial(NORTH, SOUTH)
    await study.enrol(NORTH, trial, study.tagger(NORTH, patient=petra.identity if is_named else None))
    await study.enrol(NORTH, trial, study.tagger(NORTH, BEN))
    assert await study.look_up(SOUTH, trial) is not None
    if not is_named:
        await patients.register(three.sessions[NORTH], petra.identity, ADA, three.members)

    seen = await patients.seen(three.by(petra), three.members[NORTH])
    assert [one.institution for one in seen.lines] == [study.care.south.identity]
    with three.desks[NORTH]._database().read() as transaction:
        ((section, link),) = tag_table.export(transaction, petra.identity)
        exported = [name for name, _ in directory.export(transaction, petra.identity)]
    assert (section, link["application"], link["scope"]) == ("enrolment_links", "trials", trial)
    assert exported == (["lookups"] if is_named else ["identifiers", "lookups"])

    three.desks[NORTH].erase(petra.identity)
    study.forget_nonces()
    assert await study.look_up(SOUTH, trial) is None
    assert await study.look_up(SOUTH, trial, BEN) is not None


async def test_an_enrolment_and_the_sites_log_name_the_same_account(study, tmp_path):
    petra, linked, unlinked = study.care.petra.identity, bytes(16), bytes([1]) * 16
    async with SiteLog(tmp_path / "site.book") as book:
        await book.save_person(Person(participant=linked, name="P01", patient=petra))
        await book.save_person(Person(participant=unlinked, name="P02"))

        def account(participant, named=None):
            return accounts.account_for_enrolment(study.three.sessions[NORTH], book, participant, named)

        assert (await account(linked), await account(unlinked)) == (petra, None)
        assert await code_of(account(linked, bytes([2]) * 16)) == "cli.bad_value"
        assert await account(unlinked, petra) == book.people[unlinked].patient == petra
        study.three.validators.remove(study.care.north.identity)
        assert await account(linked) is None


async def test_an_identifier_link_can_name_only_a_patients_account(study):
    trial = await study.trial(NORTH)
    tagger = study.tagger(NORTH, patient=study.care.south.identity)
    assert await code_of(tagger(trial)) == "records.not_a_patient"


async def test_a_national_identifiers_tag_expires_only_if_no_enrolment_uses_it(study):
    trial = await study.trial(NORTH)
    await study.enrol(NORTH, trial)
    unused, desk = await study.tagger(NORTH, BEN)(trial), study.three.desks[NORTH]
    study.forget_nonces()
    desk.expire(later(study.care, UNUSED_KEPT_MS - DAY_MS))
    assert await study.tagger(NORTH, BEN)(trial) == unused
    study.forget_nonces()
    desk.expire(later(study.care, UNUSED_KEPT_MS + DAY_MS))
    assert await study.tagger(NORTH, BEN)(trial) != unused
    assert await study.look_up(NORTH, trial) is not None


async def test_a_failing_site_stops_enrolment_unless_it_is_skipped(study, monkeypatch):
    async def fail(*arguments):
        raise Refused("patients.directory_unusable")

    trial = await study.trial(NORTH, SOUTH)
    monkeypatch.setattr(study.three.desks[SOUTH].tags, "find", fail)
    with pytest.raises(Refused, match=study.care.south.identity.hex()):
        await study.enrol(NORTH, trial)
    await study.enrol(NORTH, trial, study.tagger(NORTH, partial=True))
    monkeypatch.undo()
    assert await code_of(study.enrol(SOUTH, trial)) == "trials.enrolled_already"


async def test_the_ethics_committee_stores_the_enrolment_tags_of_a_site_without_a_validator(study):
    study.three.validators.remove(study.care.north.identity)
    trial = await study.trial(NORTH, WEST)
    own = await study.enrol(NORTH, trial)
    assert await code_of(study.enrol(WEST, trial)) == "trials.enrolled_already"
    assert await study.askers(own) == [study.care.west.identity]
    study.three.validators.clear()
    assert await code_of(study.enrol(NORTH, trial)) == "patients.no_tag_store"


async def test_an_enrolment_by_the_earlier_release_is_still_detected(study):
    async def earlier_tagger(trial):
        output, _ = await patients.tag(
            study.three.sessions[NORTH], ADA, study.three.members, f"trials/{trial.hex()}"
        )
        return output

    trial = await study.trial(NORTH, SOUTH)
    await study.enrol(NORTH, trial, earlier_tagger)
    assert await code_of(study.enrol(SOUTH, trial)) == "trials.enrolled_already"


async def test_a_site_whose_node_has_not_seen_the_admission_yet_is_asked_again(study, monkeypatch):
    async def refuse_once(*arguments):
        monkeypatch.undo()
        raise Refused("patients.tag_not_needed")

    trial = await study.trial(NORTH, SOUTH)
    await study.enrol(SOUTH, trial)
    monkeypatch.setattr(study.three.desks[SOUTH].tags, "find", refuse_once)
    assert await code_of(study.enrol(NORTH, trial)) == "trials.enrolled_already"
