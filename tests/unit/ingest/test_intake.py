"""What an institution takes in, and the wallets of its patients."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consilium.client import wallet as wallets
from consilium.client.crypto.sharing import make_compartment
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import KeptCompartment, Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.ingest import intake
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.validation.bundle import PatientKey
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import verify_transaction
from consilium.runtime import files
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from consilium.testkit.synthetic.labelled import generate_labelled
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.ingest.intake_fixtures import Account, _checked, _cut_off, _intake
from tests.unit.ingest.journals import journal_at

KEY = PatientKey("ab" * 32)
OTHER = PatientKey("cd" * 32)


def test_a_patient_has_one_wallet(tmp_path: Path) -> None:
    accounts = intake.FolderAccounts(tmp_path, "a passphrase", LOCAL_COST)
    first = accounts.patient(KEY)
    assert accounts.patient(KEY).identity == first.identity
    assert (accounts.find_account(KEY), accounts.find_account(OTHER)) == (first.identity, None)
    second = accounts.patient(OTHER)
    assert second.identity != first.identity
    # Whoever has the account's id, as commands show it, finds the wallet.
    assert {path.name.partition("-")[0] for path in tmp_path.iterdir()} == {
        first.identity.hex(),
        second.identity.hex(),
    }


def test_a_wallet_with_an_earlier_releases_file_name_is_found(tmp_path: Path) -> None:
    wallet = Wallet.create("patient", "patient")
    wallets.save(wallet, tmp_path / f"{KEY}.wallet", "a passphrase", LOCAL_COST)
    accounts = intake.FolderAccounts(tmp_path, "a passphrase", LOCAL_COST)
    assert accounts.patient(KEY).identity == accounts.find_account(KEY) == wallet.identity
    assert len(list(tmp_path.iterdir())) == 1


def test_a_saved_wallet_is_found_again(tmp_path: Path) -> None:
    accounts = intake.FolderAccounts(tmp_path, "a passphrase", LOCAL_COST)
    before = accounts.patient(KEY)
    accounts.save(KEY, before)
    assert accounts.patient(KEY).identity == before.identity


def test_a_wallet_is_cached_until_its_file_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[Path] = []
    load = wallets.load
    monkeypatch.setattr(
        wallets, "load", lambda path, passphrase: opened.append(path) or load(path, passphrase)
    )
    made = intake.FolderAccounts(tmp_path, "a passphrase", LOCAL_COST).patient(KEY)
    accounts = intake.FolderAccounts(tmp_path, "a passphrase", LOCAL_COST)
    assert accounts.find_account(KEY) == accounts.patient(KEY).identity == made.identity
    assert len(opened) == 1
    changed = made.keeping(KeptCompartment(bytes(16), 0, make_compartment(1, 1)))
    wallets.save(changed, accounts.path(KEY), "a passphrase", LOCAL_COST, replace=True)
    assert accounts.patient(KEY).compartment_secret(bytes(16), 0) is not None
    assert len(opened) == 2


def test_without_a_passphrase_the_folder_stores_a_generated_one(tmp_path: Path) -> None:
    folder = tmp_path / "patients"
    first = intake.FolderAccounts.open(folder, None).patient(KEY)
    again = intake.FolderAccounts.open(folder, None).patient(KEY)
    assert again.identity == first.identity
    assert (folder / intake.PASSPHRASE_FILE).stat().st_mode & 0o777 == 0o600
    assert folder.stat().st_mode & 0o777 == 0o700
    with pytest.raises(Refused) as refused:
        intake.FolderAccounts.open(folder, "another passphrase").patient(KEY)
    assert refused.value.code == "wallet.wrong_passphrase"


@pytest.mark.parametrize(("kept", "cost"), [(None, LOCAL_COST), ("a passphrase", wallets.STANDARD)])
def test_only_a_random_passphrase_uses_the_cheap_key_derivation(
    kept: str | None, cost: wallets.Cost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if kept is not None:
        files.create_secret(tmp_path / intake.PASSPHRASE_FILE, kept)
    sealed: list[wallets.Cost] = []
    save = wallets.save
    monkeypatch.setattr(wallets, "save", lambda *given, **how: sealed.append(given[3]) or save(*given, **how))
    intake.FolderAccounts.open(tmp_path, None).patient(KEY)
    assert sealed == [cost]


def test_a_weak_passphrase_error_names_the_wallets_and_creates_nothing(tmp_path: Path) -> None:
    folder = tmp_path / "patients"
    with pytest.raises(Refused) as refused:
        intake.FolderAccounts.open(folder, "short")
    assert refused.value.code == "wallet.weak_passphrase"
    assert refused.value.detail.startswith(f"wallets in {folder}: ")
    assert not folder.exists()


def test_a_single_account_returns_its_wallet_and_checks_the_passphrase(tmp_path: Path) -> None:
    path = tmp_path / "ada.wallet"
    wallet = Wallet.create("Ada", "patient")
    wallets.save(wallet, path, "a passphrase", LOCAL_COST)
    account = intake.SingleAccount(path, "a passphrase")
    assert account.identity == account.find_account(KEY) == account.patient(KEY).identity == wallet.identity
    with pytest.raises(Refused, match=r"wallet\.wrong_passphrase"):
        intake.SingleAccount(path, "another passphrase")


def test_a_single_accounts_wallet_is_cached_until_its_file_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, opened, load = tmp_path / "ada.wallet", [], wallets.load
    wallet = Wallet.create("Ada", "patient")
    wallets.save(wallet, path, "a passphrase", LOCAL_COST)
    monkeypatch.setattr(wallets, "load", lambda *given: opened.append(given) or load(*given))
    account = intake.SingleAccount(path, "a passphrase")
    assert account.patient(KEY) is account.patient(KEY)
    assert len(opened) == 1
    later = wallet.keeping(KeptCompartment(bytes(16), 0, make_compartment(1, 1)))
    wallets.save(later, path, "a passphrase", LOCAL_COST, replace=True)
    assert account.patient(KEY).compartments == later.compartments
    path.unlink()
    with pytest.raises(Refused, match=r"wallet\.missing"):
        account.patient(KEY)


# --- taking in ------------------------------------------------------------------------------------------------------


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        yield made


async def test_records_are_classified_and_go_to_their_compartments(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    labelled = generate_labelled(3)
    taken = await _intake(care, tmp_path).take(_checked(tmp_path, "a.json", labelled.raw))
    general = taken.imported.compartment
    assert [one == general for one in taken.imported.compartments] == [
        "general" in names for names in labelled.expected
    ]
    assert len(set(taken.imported.compartments)) > 5
    assert taken.sensitive == sum("general" not in names for names in labelled.expected)
    assert care.north.identity not in taken.unserved
    assert taken.unserved


async def test_an_account_refuses_another_persons_chart(care: MemoryNetwork, tmp_path: Path) -> None:
    take = _intake(care, tmp_path)
    ada, bob = (_checked(tmp_path, f"{seed}.json", generate_bundle(seed, 5)) for seed in (1, 2))
    await take.take(ada)
    before = care.rpc.calls.count("submit")
    for ask in (take.take, take.require_importable):
        with pytest.raises(Refused, match=r"bundle\.another_patient"):
            await ask(bob)
    assert care.rpc.calls.count("submit") == before


async def test_a_wrong_wallet_is_reported_before_a_duplicate_file(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    ada, bob = Wallet.create("Ada", "patient"), Wallet.create("Bob", "patient")
    files = [_checked(tmp_path, f"{seed}.json", generate_bundle(seed, 5)) for seed in (1, 2)]
    for wallet, file in zip((ada, bob), files, strict=True):
        await _intake(care, tmp_path, wallet).take(file)
    with pytest.raises(Refused, match=r"bundle\.another_patient"):
        await _intake(care, tmp_path, ada).require_importable(files[1])
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await _intake(care, tmp_path, bob).require_importable(files[1])


async def test_an_imported_file_is_recognised(care: MemoryNetwork, tmp_path: Path) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    await take.require_new(file)
    await take.take(file)
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await take.require_importable(file)
    await take.require_importable(file, include_duplicates=True)
    await take.require_new(_checked(tmp_path, "b.json", generate_bundle(1, 6)))


@pytest.mark.integration
async def test_an_interrupted_import_is_started_again(care: MemoryNetwork, tmp_path: Path) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    care.rpc.fail["put_envelopes"] = [Refused("rpc.timeout")]
    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await take.take(file)
    await take.require_new(file)
    await take.take(file)


@pytest.fixture
async def recovered():
    """The same network as `care`, without the blocks that a test adds to that."""
    async with empty_network() as made:
        yield made


async def test_a_file_whose_records_were_lost_in_a_network_recovery_is_imported_again(
    care, recovered, tmp_path, monkeypatch
):
    ada, file = Wallet.create("Ada", "patient"), _checked(tmp_path, "a.json", generate_bundle(1, 5))
    await _intake(care, tmp_path, ada).take(file)
    status = recovered.rpc.status

    async def status_after_recovery():
        return {**await status(), "recovery": {"may_have_lost_blocks": True}}

    monkeypatch.setattr(recovered.rpc, "status", status_after_recovery)
    await _intake(recovered, tmp_path, ada).require_importable(file)
    assert (await _intake(recovered, tmp_path, ada).take(file)).known == 0
    assert len(await records_of(recovered.rpc, ada.identity)) == len(await records_of(care.rpc, ada.identity))
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await _intake(recovered, tmp_path, ada).require_importable(file)
    assert (await _intake(recovered, tmp_path, ada).take(file)).known > 0


async def test_a_committed_import_whose_response_was_lost_is_not_repeated(
    care: MemoryNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    with monkeypatch.context() as patched:
        patched.setattr(IntakeJournal, "finish", lambda self, bundle: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await take.take(file)
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await take.require_new(file)


async def test_an_import_with_a_pending_transaction_is_not_repeated(
    care: MemoryNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    raw = await _cut_off(care, take, file, monkeypatch)
    for _ in range(2):
        with pytest.raises(Refused, match=r"records\.imported_before"):
            await take.require_importable(file)
    (late,) = await care.rpc.submit([raw])
    assert late.code == "transaction.duplicate"


async def test_an_import_with_an_unknown_outcome_is_not_started_again(
    care: MemoryNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    await _cut_off(care, take, file, monkeypatch)
    care.rpc.fail["submit"] = [Refused("rpc.unreachable")]
    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await take.require_importable(file)
    care.rpc.fail["wait"] = [Refused("rpc.timeout")]
    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await take.require_importable(file)


async def test_an_import_whose_transaction_expired_is_started_again(
    care: MemoryNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    take = _intake(care, tmp_path)
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    raw = await _cut_off(care, take, file, monkeypatch)
    signed = verify_transaction(raw, care.rpc.service.genesis.chain_id)
    await care.pass_time(signed.value.valid_until - care.node.clock.now_ms() + 1)
    await take.require_importable(file)
    await take.take(file)
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await take.require_importable(file)


async def test_a_second_hospital_with_a_validator_adds_to_the_chart(
    care: MemoryNetwork, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its node has the envelopes, and the custodian's fetches them."""
    validators = [{"institution": wallet.identity.hex()} for wallet in care.harness.wallets[:2]]

    async def status() -> dict[str, Any]:
        return {**care.rpc.service.status(), "validators": validators}

    async def deposited(*parcels: bytes) -> None:
        """The second hospital's own node would take its share; there is one node here."""

    monkeypatch.setattr(care.rpc, "status", status)
    monkeypatch.setattr(care.rpc, "deposit_share", deposited)
    ada = Account(Wallet.create("Ada", "patient"))
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    for by in (0, 1):
        rpc: Any = care.rpc
        one = intake.Intake(
            rpc,
            care.rpc.service.genesis,
            care.harness.wallets[by],
            ada,
            journal_at(tmp_path / f"journal-{by}"),
        )
        taken = await one.take(file)
        assert taken.imported.patient == ada.wallet.identity
    await care.tick()
    lines = await records_of(rpc, ada.wallet.identity)
    assert {one.written.reason for one in lines if one.written} == {"representative", "patient"}


async def test_an_import_is_refused_if_envelopes_cannot_reach_the_custodian(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    ada = Account(Wallet.create("Ada", "patient"))
    file = _checked(tmp_path, "a.json", generate_bundle(1, 5))
    rpc: Any = care.rpc
    genesis = care.rpc.service.genesis
    await intake.Intake(rpc, genesis, care.harness.wallets[0], ada, journal_at(tmp_path / "a")).take(file)
    stranger = intake.Intake(rpc, genesis, Wallet.create("x"), ada, journal_at(tmp_path / "b"))
    with pytest.raises(Refused, match=r"records\.other_custodian"):
        await stranger.take(file)


async def test_an_import_by_patient_id_warns_how_readers_will_see_the_records(
    care: MemoryNetwork, tmp_path: Path
) -> None:
    ada = Wallet.create("Ada", "patient")
    await _intake(care, tmp_path, ada).take(_checked(tmp_path, "a.json", generate_bundle(1, 5)))
    await care.tick()
    rpc: Any = care.rpc
    laboratory = intake.Intake(
        rpc,
        care.rpc.service.genesis,
        care.harness.wallets[0],
        intake.ExternalAccount(ada.identity),
        journal_at(tmp_path / "laboratory"),
        operator_choice=OperatorChoice(ada.identity),
    )
    file = _checked(tmp_path, "b.json", generate_labelled(3).raw)
    await laboratory.require_importable(file)
    taken = await laboratory.take(file)
    assert (taken.imported.patient, taken.unserved) == (ada.identity, ())
    assert taken.sensitive > 5
    sensitive, renaming = taken.notes  # the institution enrolled the patient: that is a reason
    assert "results cannot change a chart's family name: 1" in renaming  # The two files have other names.
    assert f"sensitive records: {taken.sensitive}" in sensitive
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await laboratory.require_importable(file)
