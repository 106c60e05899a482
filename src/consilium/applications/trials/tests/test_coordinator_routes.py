"""The coordinator's routes on a real gateway: retries, invalid input, permissions and blinding."""

import asyncio

import pytest
from msgspec.structs import replace

from consilium.applications.trials import client
from consilium.applications.trials.client import data_entry, queries
from consilium.applications.trials.contract.trial import Design, Drawing
from consilium.applications.trials.database.store import SiteLog
from consilium.applications.trials.model import participant_key
from consilium.client.events import wait_until_visible
from consilium.client.wallet import Wallet
from consilium.testkit.cases import admit
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import gateway_of
from tests.cluster.load_balancer import two_gateways as two_gateways

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

TRIAL = bytes.fromhex("c0" * 16)
SETTINGS = {
    "trials": {
        "studies": {
            TRIAL.hex(): {"title": "CALM", "visits": [{"name": "Day 0", "day": 0, "items": ["pain"]}]}
        }
    }
}
ROW_FIELDS = {"id", "trial", "name", "patient", "status", "since", "form", "consent", "consent_by", "task"}


@pytest.fixture
async def cluster():
    """The site has the only node, and the trial's other institutions use it."""
    async with LocalCluster(1) as started:
        yield started


async def approve(sponsor, committee, kind, content):
    version, _ = await client.submit(sponsor, TRIAL, kind, content)
    await client.approve(committee, TRIAL, kind, version)


async def begin(cluster):
    """Set up the trial, and return the sessions of its sponsor and its ethics committee."""
    site = cluster.session(0)
    sponsor, committee, keeper = [
        await admit(cluster, Wallet.create(name, "institution"))
        for name in ("sponsor", "committee", "pharmacy")
    ]
    who = keeper.identity
    drawing = Drawing(Design([1, 1], [2], 2, 8), [sponsor.identity, committee.identity], who, who, who, True)
    await client.begin(sponsor, committee.identity, drawing, numbered=False, identifier=TRIAL)
    await client.admit(sponsor, TRIAL, site.identity, who)
    await approve(sponsor, committee, "protocol", b"Two arms.")
    await approve(sponsor, committee, "form", b"I take part.")
    await asyncio.gather(client.commit(sponsor, TRIAL), client.commit(committee, TRIAL))
    await wait_until_visible(*cluster.clients)
    await client.draw(keeper, TRIAL)
    await wait_until_visible(*cluster.clients)
    return sponsor, committee


async def test_coordinator_routes_take_a_participant_from_consent_to_withdrawal(cluster):
    log_path = cluster.nodes[0].path / "trials" / f"{TRIAL.hex()}.book"  # The commands use this log.
    sponsor, committee = await begin(cluster)
    async with gateway_of(cluster, 0, settings=SETTINGS) as gateway:
        coordinator = await gateway.person("Hana Novak", "trials.coordinator")
        reader = await gateway.service("trials.read")
        account = await gateway.patient("Ada", "Lovelace")

        async def post(path, body, status=200, key=None):
            reply = await coordinator.post(f"/apps/trials/{path}", body, key=key)
            assert reply.status == status, reply.text
            return reply

        async def row():
            reply = await reader.get("/apps/trials/participants")
            (found,) = (one for one in reply.json["participants"] if one["trial"] == TRIAL.hex())
            assert set(found) == ROW_FIELDS  # There is no arm, stratum or position in the list.
            return found

        people, first = (
            f"trials/{TRIAL.hex()}/participants",
            {"name": "P01", "form": 1, "patient": account.hex()},
        )
        await post(people, {**first, "patient": "no such number"}, 422)
        await post(people, {**first, "form": 2}, 400)
        await post(f"trials/{'00' * 16}/participants", first, 404)
        made = (await post(people, first, 201, "k1")).json
        assert (await post(people, first, 201, "k1")).json == made
        await post(people, {**first, "patient": ""}, 409)
        await post(people, {**first, "name": "P02"}, 409)
        assert ((await row())["patient"], (await row())["task"]["kind"]) == ("Ada Lovelace", "enrol")

        own = f"participants/{made['id']}"
        assert (await reader.post(f"/apps/trials/{own}/enrolment", {})).status == 403
        assert (await gateway.anonymous.get("/apps/trials/participants")).status == 401
        assert (await reader.get("/apps/trials/participants/xyz")).status == 404
        await post(f"{own}/entries", {"values": {"Day 0/pain": "6"}}, 400)
        await post(f"{own}/enrolment", {"identifier": "gb-nhs:1"}, 422)
        for _ in range(2):
            await post(f"{own}/enrolment", {"identifier": "gb-nhs:943 476 5919"})
            await post(f"{own}/randomisation", {"stratum": 1})
        await post(f"{own}/randomisation", {"stratum": 0}, 409)
        assert (await row())["task"]["visit"] == "Day 0"

        await post(f"{own}/entries", {"values": {"note": "kept out", "Day 0/pain": " "}}, 422)
        for _ in range(2):
            await post(f"{own}/entries", {"values": {"Day 0/pain": "62"}})
        await post(f"{own}/entries", {"values": {"Day 0/pain": "7"}}, 409)
        await post(f"{own}/corrections", {"entry": 1, "value": "6.2", "reason": ""}, 400)
        for _ in range(2):
            await post(f"{own}/corrections", {"entry": 1, "value": "6.2", "reason": "point missing"})
            await post(f"trials/{TRIAL.hex()}/submissions", {})
        await post(f"{own}/corrections", {"entry": 1, "value": "5", "reason": "from an old screen"}, 409)
        assert (await row())["task"] is None

        await approve(sponsor, committee, "form", b"I take part, and know of the new risk.")
        await client.enforce(sponsor, TRIAL, 2, again_by_ms=await sponsor.tip_ms() + 10**9)
        await wait_until_visible(*cluster.clients)
        assert (await row())["consent"] == "due"
        await post(f"{own}/consent", {"form": 2, "code": participant_key.new().code}, 422)
        replaced = (await post(f"{own}/consent", {"form": 2, "new_code": True})).json
        repeated = (await post(f"{own}/consent", {"form": 2, "code": replaced["code"]})).json
        assert repeated["valid_from_ms"] == replaced["valid_from_ms"] > await sponsor.tip_ms()
        assert (await row())["consent"] == "current"
        assert (await queries.participant(cluster.session(0), bytes.fromhex(made["id"]))).form == 1
        code = made["code"]
        assert (await post(f"{own}/consent", {"form": 2, "code": code})).json["valid_from_ms"] is None
        assert (await row())["consent"] == "current"

        # The consent of a participant who has come of age stays off the ledger, even if it is repeated.
        who = bytes.fromhex(made["id"])
        async with SiteLog(log_path) as log:
            await log.save_person(replace(log.people[who], of_age_ms=1))
        assert (await row())["consent"] == "of_age"
        for _ in range(2):
            await post(f"{own}/consent", {"form": 2, "new_code": True})
        assert (await row())["consent"] == "current"
        assert (await queries.participant(cluster.session(0), who)).key == participant_key.read(
            code
        ).signing.public

        for _ in range(2):
            await post(f"{own}/withdrawal", {})
        await post(f"{own}/entries", {"values": {"later": "1"}}, 409)

    await wait_until_visible(*cluster.clients)
    course = await queries.course(sponsor, TRIAL)
    assert (course.enrolled, course.randomised, course.left) == (1, 1, 1)
    received = await data_entry.read(sponsor, TRIAL, cluster.session(0).identity)
    assert [(one.value, one.of, one.by) for one in received] == [
        ("62", None, "Hana Novak"),
        ("6.2", 1, "Hana Novak"),
    ]
