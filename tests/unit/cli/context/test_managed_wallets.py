"""A wallet that an institution keeps is found by its account."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.appkit.cli.inputs import open_wallet
from consilium.cli.context import managed_wallets
from consilium.client.wallet import save
from consilium.database import open_database
from consilium.ingest.intake import FolderAccounts
from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.validation.patient_identifiers import PatientKey
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from tests.support.databases import institution_config


def test_a_managed_account_is_selected_by_its_folder_and_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("CONSILIUM_PASSPHRASE", raising=False)
    node, institution = tmp_path / "node", wallet_of("institution")
    monkeypatch.setattr(managed_wallets, "wallet_of", lambda config: institution)
    patients, key = tmp_path / "patients", PatientKey("ab" * 32)
    made = FolderAccounts.open(patients, None).patient(key)
    with open_database(institution_config(node), institution) as database:
        IntakeJournal(database).note_known(KnownPerson(made.identity, key))

    # The folder has its own passphrase: nobody need look for it.
    assert (
        managed_wallets.open_managed_wallet(str(node), patients / made.identity.hex(), None).identity
        == made.identity
    )
    # The first digits do, for every command.
    assert open_wallet(patients / made.identity.hex()[:6], None).identity == made.identity
    (file,) = patients.glob("*.wallet")
    file.rename(patients / f"{key}.wallet")  # as release 0.1.0 named it
    assert (
        managed_wallets.open_managed_wallet(str(node), patients / made.identity.hex(), None).identity
        == made.identity
    )
    with pytest.raises(Refused, match="has no wallet for account"):
        managed_wallets.open_managed_wallet(str(node), patients / ("0" * 32), None)

    words, own = tmp_path / "words", wallet_of("ada")
    words.write_text("a sentence of several words")
    words.chmod(0o600)
    save(own, tmp_path / "ada.wallet", "a sentence of several words")
    assert (
        managed_wallets.open_managed_wallet(str(node), tmp_path / "ada.wallet", words).identity
        == own.identity
    )
