"""Saved slips, in a folder and in the institution's database."""

import time

import pytest
from msgspec.structs import replace

from consilium.appkit import StoreLocation
from consilium.applications.prescription.client.submission import Unfinished
from consilium.applications.prescription.database.schema import SCHEMA, SLIPS
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.formats.slip_files import SavedSlip, SlipFiles
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.privacy import PRIVACY
from consilium.applications.prescription.tests.slip_store_fixtures import (
    ADA,
    CLAIMED,
    PHARMACY,
    location as location,
)
from consilium.applications.prescription.workflows.slip_store import SlipStore
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of
from tests.support.databases import leaked, store_location


async def test_an_institution_saves_the_view_under_the_prefix_of_the_full_code(location):
    store, slip = SlipStore(location), slips.new()
    slip.seen = 3
    called = await store.save_summary(slip)
    assert called == slip.code[:9]
    found = await SlipStore(location).find(called[:4].lower())
    assert (found, found.seen) == (slip.view, 3)
    found.seen = 4
    assert await store.save_summary(found) == called
    for text in (called, str(location.path / f"{called}.slip")):
        again = SlipStore(location)
        assert await again.save_summary(await again.find(text)) == called
    assert await store.all_slips() == [(called, SavedSlip(code=slip.view.code, number=4))]


async def test_only_its_owner_can_read_a_slips_file(tmp_path):
    called = await SlipStore(StoreLocation(tmp_path)).save_summary(slips.new())
    assert (tmp_path / f"{called}.slip").stat().st_mode & 0o777 == 0o600


async def test_the_operation_count_is_zero_if_the_slip_changed_after_the_given_time(location):
    store, slip = SlipStore(location), slips.new()
    assert await store.operation_count_at(slip, time.time()) == 0
    slip.seen = 2
    await store.save_summary(slip)
    assert [await store.operation_count_at(slip, time.time() + offset_s) for offset_s in (-600, 600)] == [
        0,
        2,
    ]


async def test_saving_a_summary_again_does_not_replace_a_full_slip_with_its_read_only_view(location):
    store, slip = SlipStore(location), slips.new()
    called = await store.save_summary(slip, save_full_slip=True)
    await store.save_summary(slip)
    assert await store.find(called) == slip


async def test_slips_with_the_same_code_prefix_get_distinct_local_names(location):
    store, one = SlipStore(location), slips.Slip(b"\x80" + bytes(15))
    twin, close = (slips.Slip(one.secret[:size] + b"\xff" * (16 - size)) for size in (3, 6))
    assert [await store.save_summary(slip) for slip in (one, twin, close)] == [
        one.code[:9],
        twin.code[:9],
        close.code[:14],
    ]
    assert await code_of(store.find(one.code[:4])) == "cli.ambiguous"
    assert await store.find(twin.code[:9]) == twin.view


async def test_a_slip_code_is_found_in_ocr_text(tmp_path):
    store, slip, photo = SlipStore(StoreLocation(tmp_path / "slips")), slips.new(), tmp_path / "photo.txt"
    spoken = slip.code.lower().replace("-", " ").replace("0", "o")
    for text in (
        slip.code,
        f"Amoxicillin 500 mg\nCODE {spoken}\nkeep it like money\n",
        f"see {slip.link()} .",
    ):
        photo.write_text(text)
        assert await store.find(str(photo)) == slip
    photo.write_text("Nothing of the kind")
    with pytest.raises(Refused, match="the file contains no slip code"):
        await store.find(str(photo))


async def test_text_that_names_no_slip_is_rejected(location):
    store = SlipStore(location)
    for text in ("", "K7QM", "no such file", "x" * 5_000, "a\0b"):
        assert await code_of(store.find(text)) == "prescription.bad_code"


async def test_a_gateway_and_a_command_share_one_row_for_a_slip_and_its_view(database):
    gateway, command, slip = SlipStore(database), SlipStore(store_location(database, "slips")), slips.new()
    first = await gateway.save_summary(slip.view, CLAIMED)
    assert [kept.seen for kept in await command.held_by(PHARMACY)] == [CLAIMED]
    assert await command.save_summary(slip, replace(CLAIMED, state="filled")) == slip.code[:9]
    assert (await gateway.held_by(PHARMACY), await gateway.find(first)) == ([], slip.view)
    assert len(await gateway.all_slips()) == 1


async def test_slips_are_encrypted_and_erased_with_the_patient_whom_they_name(database):
    store, named, anonymous = SlipStore(database), slips.new(), slips.new()
    await store.save_summary(named)
    await store.save_summary(named, CLAIMED, patient_identifiers=("urn:mrn|7", f"Patient|{ADA.hex()}"))
    await store.save_summary(named, CLAIMED)
    called = await store.save_summary(anonymous, CLAIMED, patient_identifiers=("urn:mrn|7",))
    codes = [slip.code[:9].encode() for slip in (named, named.view, anonymous, anonymous.view)]
    assert (
        leaked(database, SCHEMA, ADA, named.view.secret, b"Methadone", b"Lovelace", b"2031-05", *codes) == []
    )
    assert database.erase(ADA, [SCHEMA]) == 2
    assert [name for name, _ in await store.all_slips()] == [called]


@pytest.mark.parametrize("was_saved", [True, False], ids=["found by its key", "found by its patient"])
async def test_an_erased_patients_slip_is_saved_only_while_an_operation_is_pending(database, was_saved):
    store, slip = SlipStore(database), slips.new()
    if was_saved:
        await store.for_patient(ADA).save_summary(slip, CLAIMED)
    database.erase(ADA, [SCHEMA])
    late_store = store if was_saved else store.for_patient(ADA)
    unfinished = Unfinished(1, slip.code, 0, b"transaction", ())

    await late_store.save(unfinished)
    await late_store.save_summary(slip, CLAIMED)
    assert (await store.unfinished(slip), await store.last_summary(slip)) == (unfinished, None)
    await store.settle(unfinished, "committed")
    assert await store.all_slips() == []
    await store.save_summary(slip, CLAIMED)
    assert await store.all_slips() == []


async def test_a_discarded_slip_leaves_no_copy_in_the_write_ahead_log(database):
    store, slip = SlipStore(database), slips.new()
    await store.save_summary(slip)
    with database.read() as transaction:
        ciphertext = transaction.execute(SLIPS.select()).one().slip
    await store.save_summary(slips.new())
    await store.discard(slip)
    assert leaked(database, SCHEMA, ciphertext) == []


async def test_the_accounting_names_each_pharmacy_of_the_patients_own_prescriptions(database):
    store, holder, dispenser = SlipStore(database), b"h" * 16, b"d" * 16
    seen = replace(CLAIMED, pharmacy=holder.hex(), gave_last=dispenser.hex())
    await store.save_summary(slips.new(), seen, patient_identifiers=(f"urn:consilium:person|{ADA.hex()}",))
    await store.save_summary(
        slips.new(), replace(seen, pharmacy=(b"o" * 16).hex()), patient_identifiers=("urn:mrn|7",)
    )
    with database.read() as transaction:
        found = [(one.application, one.recipient, one.purpose) for one in PRIVACY.account(transaction, ADA)]
        assert list(PRIVACY.export(transaction, ADA)) == [("prescriptions", seen)]
    assert found == [("prescription", holder, "TREAT"), ("prescription", dispenser, "TREAT")]


async def test_an_earlier_folder_is_imported_with_every_name_and_outbox_entry(database):
    folder, slip = database.folder / "slips", slips.new()
    names = [
        SlipFiles(folder).put(slip, SavedSlip(code=slip.view.code, number=1, unfinished=b"older entry")),
        SlipFiles(folder).put(
            slip.view, SavedSlip(code=slip.view.code, number=2, seen=CLAIMED, unfinished=b"newer")
        ),
    ]
    (folder / "printout.html").write_text("the user's own file")
    store = SlipStore(database)
    assert [await store.find(name) for name in names] == [slip.view] * 2
    ((name, kept),) = await store.all_slips()
    assert (name, kept.number, kept.seen, kept.unfinished) == (names[0], 2, CLAIMED, b"newer")
    with database.write() as transaction:
        SlipTables(transaction).put(slip, replace(kept, unfinished=None))
        assert SlipTables(transaction).get(slip).stored_slip.unfinished == b"older entry"
    assert [one.name for one in folder.iterdir()] == ["printout.html"]
    assert leaked(database, SCHEMA, b"Methadone", *(name.encode() for name in names)) == []
