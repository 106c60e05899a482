"""The console and the audit workspace on a chain that is pruned, long, or uses applications."""

import asyncio
import io
import os
import zipfile
from datetime import date, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from unittest import mock
from zoneinfo import ZoneInfo

import msgspec
import pytest

from consilium.appkit import Request, Response, Routes, ledger_decoding
from consilium.appkit.policy.access import UNLIMITED, Access
from consilium.applications.recovery.contract import ApproveRecovery
from consilium.client.documents.package_files import Folder
from consilium.client.operations.charts import access
from consilium.client.operations.consent import consent
from consilium.client.operations.network import governance
from consilium.client.operations.records import records
from consilium.client.rpc import Cursor
from consilium.contracts.kernel import settings
from consilium.contracts.network.ballot import ChangeSettings
from consilium.database import staff_merges
from consilium.formats import dates
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.oversight import (
    access_indexer,
    access_tables,
    audit,
    audit_export,
    explorer,
    feed,
    proposals,
    votes,
)
from consilium.gateway.workflows.oversight.flags import Thresholds
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import VALIDITY_MAX_MS
from consilium.testkit.memory.network import network, staff
from tests.support.tables import for_each


def context_of(care, database):
    """Add to the in-memory client what these routes need beyond it."""
    rpc, status = care.rpc, care.rpc.status

    async def with_clock():
        return await status() | {"clock": {"time_ms": care.node.clock.now_ms()}}

    async def find_block(_, **params):
        return {"height": await care.service.height_of(bytes.fromhex(params["hash"]))}

    rpc.status, rpc.call, rpc.transaction_receipt = with_clock, find_block, care.service.transaction_receipt
    return SimpleNamespace(
        session=care.north,
        database=database,
        settings=Thresholds(),
        services=SimpleNamespace(gate=Gate()),
        institution_name=lambda _: "North",
        authenticated=SimpleNamespace(access=UNLIMITED),
        caller=SimpleNamespace(person=bytes(16), name="Leila"),
        once=lambda _, perform: perform(None),
        stable_secret=lambda _: os.urandom(32),
    )


async def denied_request(care):
    reader = care.session(await staff(care.north, "lee"))
    general, _, _ = await records.general_compartment(reader, care.petra.identity)
    await access.request(reader, "TREAT", compartments=[general])


async def test_a_flag_is_closed_by_another_person_and_opens_again_if_it_grows(database):
    async with network() as care:
        context, lee = context_of(care, database), await staff(care.north, "lee")
        context.settings = Thresholds(denials_min=1)
        general, _, _ = await records.general_compartment(care.north, care.petra.identity)

        async def flag_after_a_denial():
            await access.request(care.session(lee), "TREAT", compartments=[general])
            (flag,) = (await audit.search_accesses(context, SimpleNamespace(parameters=audit.Filter())))[
                "flags"
            ]
            return flag

        flag = await flag_after_a_denial()
        day = dates.day_of(flag["day_ms"])

        def review(status, rule="denials"):
            value = audit.NewFlagReview(rule, lee.identity.hex(), day, status, "Wrong patient.")
            return audit.review_flag(context, SimpleNamespace(value=value))

        assert (flag["status"], flag["reviews"]) == ("open", [])
        assert (await review("investigating"))["status"] == "investigating"
        assert (await review("explained"))["status"] == "explained"
        flag = await flag_after_a_denial()
        history = [(entry.status, entry.reviewer_name, entry.comment) for entry in flag["reviews"]]
        assert (flag["status"], history[1:]) == ("open", [("explained", "Leila", "Wrong patient.")])
        with pytest.raises(Refused, match=r"gateway\.not_found"):
            await review("explained", "volume")
        context.caller.person = lee.identity
        with pytest.raises(Refused, match=r"gateway\.denied"):
            await review("explained")


async def prune(care):
    await care.pass_time(VALIDITY_MAX_MS + 60_000)
    assert care.node.executor.store.prune(2)


async def test_the_explorer_reports_pruned_blocks_and_transactions_as_pruned(database):
    async with network() as care:
        context = context_of(care, database)
        (event, *_) = await care.rpc.events(subject=care.petra.identity)
        first, height = event.event.transaction.hex(), event.cursor.height
        read = partial(explorer.read_transaction, context, Request("GET", {"id": first}))
        assert (await read())["operations"][0]["fields"]
        await prune(care)
        assert (await read())["missing"] == "pruned"
        found = await explorer.search(context, Request("GET", parameters=explorer.Search(first)))
        assert found == {"kind": "transaction", "id": first}
        block = await explorer.read_block(
            context, Request("GET", {"height": str(height)}, parameters=explorer.BlockPage())
        )
        assert (block["missing"], {one["transaction"] for one in block["events"]}) == ("pruned", {first})
        listed = await explorer.list_blocks(context, Request("GET", parameters=explorer.BlockList(height)))
        assert [one.get("missing") for one in listed["blocks"]] == ["pruned"] * height + [None]
        with pytest.raises(Refused, match=r"gateway\.not_found"):
            await explorer.read_receipt(context, Request("GET", {"id": first}))
        page = await feed.list_transactions(context, Request("GET", parameters=feed.FeedPage(height)))
        assert (page["rows"], page["missing"], page["next"]) == ([], "pruned", None)


@pytest.mark.parametrize("obstacle", ["none", "no role", "her block", "the institution's block"])
async def test_the_explorer_shows_a_patient_only_with_a_role_and_without_a_block(database, obstacle):
    async with network() as care:
        context, petra, lee = context_of(care, database), care.petra.identity, await staff(care.north, "lee")
        context.caller.person = lee.identity
        _, granted = await consent.grant(
            care.session(care.petra), care.south.identity, ["TREAT"], not_after_ms=consent.FOREVER
        )
        if obstacle == "no role":
            context.authenticated.access = Access(())
        elif obstacle != "none":
            blocked = lee.identity if obstacle == "her block" else care.north.identity
            await consent.grant(
                care.session(care.petra), blocked, None, not_after_ms=consent.FOREVER, effect="deny"
            )
        await care.catch_up()

        async def names_petra(route, route_id, parameters=None):
            with request_facts.collecting() as facts:
                try:
                    page = await route(context, Request("GET", {"id": route_id.hex()}, parameters=parameters))
                except Refused as refusal:
                    page = refusal.code
            assert page != "gateway.denied" or facts.refused == {petra}
            is_shown = isinstance(page, Response) or petra.hex() in str(page)
            assert (facts.read, facts.source) == ({petra} if is_shown else set(), "ledger")
            return is_shown

        assert {
            await names_petra(explorer.read_transaction, granted.id),
            await names_petra(explorer.read_receipt, granted.id),
            await names_petra(explorer.read_identity, petra, explorer.EventPage()),
            await names_petra(explorer.read_identity, care.south.identity, explorer.EventPage()),
        } == {obstacle == "none"}
        newest = await feed.list_transactions(context, Request("GET", parameters=feed.FeedPage()))
        assert "patient" in {row["sender_kind"] for row in newest["rows"]}
        assert petra.hex() not in str(newest)


async def read_feed(context):
    """Return the ids on all pages of the feed, oldest first, and whether the feed reported a gap."""
    ids, has_gaps, query = [], False, {}
    while query is not None:
        page = await feed.list_transactions(context, Request("GET", parameters=feed.FeedPage(**query)))
        ids += [row["id"] for row in page["rows"]]
        has_gaps, query = has_gaps or page["has_gaps"], page["next"]
    return ids[::-1], has_gaps


async def test_the_feed_lists_each_transaction_once_and_reports_the_blocks_that_it_skips(
    database, monkeypatch
):
    monkeypatch.setattr(feed, "PAGE_ROWS", 1)
    async with network() as care:
        context = context_of(care, database)
        await asyncio.gather(staff(care.north, "lee"), staff(care.north, "kim"))
        await care.tick()
        await care.tick()
        heights = range(1, (await care.rpc.status())["height"] + 1)
        all_ids = [item.hex() for height in heights for item in (await care.rpc.block(height)).transactions]
        assert await read_feed(context) == (all_ids, False)

        monkeypatch.setattr(feed, "BATCH_BLOCKS", 1)
        ids, has_gaps = await read_feed(context)
        with_events = {event.event.transaction.hex() for event in await care.rpc.events(Cursor(1, -1))}
        assert ids == [item for item in all_ids if item in ids]
        assert with_events & set(all_ids) <= set(ids)
        assert has_gaps or ids == all_ids


@for_each("text", ["9" * 15, "9" * 40, "-1", "²", "f" * 32, "f" * 64, " ", "<script>"])
async def test_a_search_for_nonsense_finds_nothing(database, text):
    async with network() as care:
        found = await explorer.search(
            context_of(care, database), Request("GET", parameters=explorer.Search(text))
        )
        assert found["kind"] == "none"


async def test_an_export_proves_a_denial_whose_block_was_pruned(database, tmp_path):
    async with network() as care:
        context = context_of(care, database)
        await denied_request(care)
        await prune(care)
        found = await audit.search_accesses(context, Request("GET", parameters=audit.Filter()))
        (row,) = found["accesses"]
        assert (row.allowed, row.bases, found["gaps"]) == (False, ["no-basis"], ["local", "baseline"])
        selection = audit.Selection(found["first_day"], found["last_day"], [row.id])
        response = await audit.export_accesses(context, Request("POST", value=selection))
        zipfile.ZipFile(io.BytesIO(response.body)).extractall(tmp_path)
        assert audit_export.verify(Folder(tmp_path), care.harness.genesis).gaps == found["gaps"]
        table = tmp_path / audit_export.TABLE
        table.write_bytes(table.read_bytes().replace(b",deny,", b",allow,"))
        with pytest.raises(Refused, match="row 1: verdict differs"):
            audit_export.verify(Folder(tmp_path), care.harness.genesis)
        unknown = msgspec.structs.replace(selection, entries=[row.id, "local-1"])
        with pytest.raises(Refused, match="1 of the entries"):
            await audit.export_accesses(context, Request("POST", value=unknown))


async def test_an_opening_is_one_row_whose_export_proves_each_decision_also_after_an_erasure(
    database, tmp_path
):
    async with network() as care:
        context, patient = context_of(care, database), care.petra.identity
        context.account = mock.AsyncMock(return_value=patient)
        general, _, _ = await records.general_compartment(care.patient, patient)
        for _ in range(3):
            await access.request(care.patient, "PATRQT", compartments=[general])
        for is_erased in (False, True):
            search = Request("GET", parameters=audit.Filter(patient=patient.hex()))
            found = await audit.search_accesses(context, search)
            (row,) = found["accesses"]
            assert (row.allowed, "erased" in found["gaps"]) == (True, is_erased)
            selection = audit.Selection(found["first_day"], found["last_day"], [row.id])
            response = await audit.export_accesses(context, Request("POST", value=selection))
            zipfile.ZipFile(io.BytesIO(response.body)).extractall(tmp_path)
            manifest = audit_export.verify(Folder(tmp_path), care.harness.genesis)
            assert (manifest.entries, manifest.period_entries) == (3, 3)
            database.erase(patient, [access_tables.SCHEMA])


async def test_a_search_by_patient_includes_a_merged_registration_until_the_merge_is_undone(database):
    async with network() as care:
        context, survivor = context_of(care, database), os.urandom(16)
        context.account, context.settings = mock.AsyncMock(return_value=survivor), Thresholds(denials_min=1)
        await denied_request(care)

        async def search():
            request = Request("GET", parameters=audit.Filter(patient=survivor.hex()))
            found = await audit.search_accesses(context, request)
            return [row.patient for row in found["accesses"]], found["total"], found["flags_total"]

        assert await search() == ([], 0, 0)
        decision = staff_merges.Decision("Noor", 1, "The desk has checked.")
        with database.write() as transaction:
            merge = staff_merges.merge_accounts(transaction, survivor, care.petra.identity, decision)
        assert await search() == ([care.petra.identity.hex()], 1, 1)
        with database.write() as transaction:
            staff_merges.undo(transaction, merge, decision)
        assert await search() == ([], 0, 0)


async def test_a_search_and_its_export_count_days_in_the_auditors_zone(database):
    async with network() as care:
        context = context_of(care, database)
        await denied_request(care)

        async def search(*days, zone=""):
            parameters = audit.Filter(*days, time_zone=zone)
            return await audit.search_accesses(context, Request("GET", parameters=parameters))

        (row,) = (await search())["accesses"]
        # These zones are 25 hours apart, so they never have the same date.
        for zone in ("Pacific/Kiritimati", "Pacific/Pago_Pago"):
            day = datetime.fromtimestamp(row.time_ms / 1000, ZoneInfo(zone)).date()
            for shift, total in ((-1, 0), (0, 1), (1, 0)):
                other_day = day + timedelta(shift)
                assert (await search(other_day, other_day, zone=zone))["total"] == total
            selection = audit.Selection(day, day, [row.id], zone)
            assert (await audit.export_accesses(context, Request("POST", value=selection))).body
            for extreme_day in (date.min, date.max):
                assert (await search(extreme_day, extreme_day, zone=zone))["total"] == 0
        with pytest.raises(Refused, match="IANA"):
            await search(zone="Mars/Olympus")


async def test_a_search_reports_each_limit_that_it_reaches(database):
    async with network() as care:
        context, everything = context_of(care, database), Request("GET", parameters=audit.Filter())
        await denied_request(care)
        await access.request(
            care.patient,
            "PATRQT",
            compartments=[(await records.general_compartment(care.patient, care.petra.identity))[0]],
        )
        with mock.patch.object(audit, "ROWS_MAX", 1):
            found = await audit.search_accesses(context, everything)
        assert (len(found["accesses"]), found["total"], "ledger" in found["gaps"]) == (1, 2, False)
        await denied_request(care)
        await denied_request(care)
        with mock.patch.multiple(access_indexer, BATCH_EVENTS=1, REQUEST_BATCHES_MAX=1):
            found = await audit.search_accesses(context, everything)
        assert (found["total"], "ledger" in found["gaps"], "filling" in found["gaps"]) == (3, True, True)
        found = await audit.search_accesses(context, everything)
        assert (found["total"], "ledger" in found["gaps"], "filling" in found["gaps"]) == (4, False, False)
        for first, last in ((date.min, date.max), (date.max, date.min)):
            with pytest.raises(Refused, match="1 to 366 days"):
                await audit.search_accesses(context, Request("GET", parameters=audit.Filter(first, last)))
        for day in (date.min, date.max):
            assert (await audit.search_accesses(context, Request("GET", parameters=audit.Filter(day, day))))[
                "total"
            ] == 0


async def test_a_proposal_for_settings_shows_what_it_replaces():
    async with network() as care:
        change = ChangeSettings(
            msgspec.structs.replace(settings.current(care.node.executor.store.state), review_ms=5)
        )
        before = votes._replaced_fields(change, care.node.executor.store.state, 0)
        assert [one.name for one in before] == ["review_ms"]
        proposal, _ = await governance.propose(care.north, change)
        (found,) = await votes.ballots(care.north, await care.rpc.status(), [proposal])
        assert (found.subject, found.outcome, found.replaced) == ("ChangeSettings", "accepted", [])


async def test_each_kind_of_proposal_reaches_the_ledger(database):
    async with network() as care:
        context, west = context_of(care, database), care.west.identity.hex()

        async def propose(kind, **fields):
            body = msgspec.convert({"change": {"kind": kind, **fields}}, proposals.NewProposal)
            made = await proposals.make_proposal(context, Request("POST", value=body))
            (found,) = await votes.ballots(
                care.north, await care.rpc.status(), [bytes.fromhex(made["ballot"])]
            )
            assert (found.subject, found.outcome) == (kind, "accepted")
            return found

        await propose("SuspendInstitution", institution=west)
        await propose("ReinstateInstitution", institution=west)
        await propose("GrantAllowance", institution=west, bytes=2**30)
        await propose("ChangeReplication", factor=1)
        await propose("ChangeResearch", opt_out=True)
        before = settings.current(care.node.executor.store.state)
        (changed,) = (await propose("ChangeSettings", settings={"review_ms": 3_600_000})).fields
        assert ledger_decoding.Field("review_ms", "duration", "3600000") in changed.fields
        after = settings.current(care.node.executor.store.state)
        assert after == msgspec.structs.replace(before, review_ms=3_600_000)
        for invalid in ({"review_ms": 0}, {"second_person": "no"}, {"colour": 1}):
            with pytest.raises(Refused, match=next(iter(invalid))):
                await propose("ChangeSettings", settings=invalid)
        with pytest.raises(Refused, match="last_validator"):
            await propose("RemoveValidator", key=(await care.rpc.status())["validators"][0]["key"])


@pytest.mark.parametrize(
    ("ballot", "outcome"),
    [
        ("upgrade:supply:0:1", "unknown"),
        ("document:formulary:" + "00" * 32, "unknown"),
        ("document:formulary:", "accepted"),
    ],
)
async def test_a_retried_vote_on_a_removed_ballot_reports_no_outcome(database, ballot, outcome):
    async with network() as care:
        context = context_of(care, database)
        context.once = mock.AsyncMock()
        request = Request("POST", value=votes.Choice(ballot, True))
        assert await votes.cast_vote(context, request) == {"outcome": outcome}


def test_long_bytes_are_shown_only_if_they_are_text_or_the_hex_limit_is_raised():
    class Content(msgspec.Struct):
        text: bytes = "Größe\n".encode() * 20
        ciphertext: bytes = bytes(range(100))

    assert ledger_decoding.fields_of(Content()) == [
        ledger_decoding.Field("text", "text", "Größe\n" * 20),
        ledger_decoding.Field("ciphertext", "bytes", "100"),
    ]
    assert ledger_decoding.fields_of(Content(), 1_000)[1].value == bytes(range(100)).hex()


def test_an_applications_operation_is_decoded():
    raw = codec.encode(ApproveRecovery(bytes(16), b"\1" * 32))
    assert ledger_decoding.decode_body("recovery.approve", raw) == [
        ledger_decoding.Field("patient", "id", "00" * 16),
        ledger_decoding.Field("key", "hex", "01" * 32),
    ]
    assert ledger_decoding.decode_body("recovery.approve", raw + b"\0") is None
    assert ledger_decoding.decode_body("unknown.operation", raw) is None


def test_an_application_cannot_take_a_built_in_name():
    with pytest.raises(Refused, match=r"application\.broken"):
        with_built_in({"audit": Routes(permissions={}, routes=())})
