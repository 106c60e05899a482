"""An institution's signing key is replaced under a running node, however often the command is killed on the way."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit import Answer, anybody, signed
from consilium.cli.context.nodes import target
from consilium.client import wallet as wallets
from consilium.client.operations.identity.identity import add_key
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import HeldWallet, Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.client.wallet.recovery_words import key_entry
from consilium.config import institution_wallet
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import rotation
from consilium.runtime.files import read_secret, write_atomically
from consilium.runtime.hardening import INSTITUTION_VARIABLE
from consilium.runtime.retry import Retry
from consilium.testkit.cluster import folder as cluster
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.memory.network import network
from tests.unit.node.app.wiring_fixtures import started

pytestmark = pytest.mark.integration


class Killed(Exception):
    """The command's process is gone."""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> NodeFolder:
    monkeypatch.setattr(institution_wallet, "POLL_INTERVAL_S", 0.05)
    monkeypatch.setattr(rotation, "GATEWAY_RELOAD_S", 0.0)
    monkeypatch.setattr(rotation, "ASK_EVERY_S", 0.05)
    (node,) = cluster.create_cluster(tmp_path / "cluster", 1)
    return node


async def replace(folder: NodeFolder, rpc: RpcClient, killed_at: int = 0, written: bool = True) -> bytes:
    """The command, killed with its n-th writing of the file, after it or before."""
    path = folder.path / "institution.wallet"
    secret = read_secret(folder.path / cluster.PASSPHRASE_FILE)
    held, writings = HeldWallet(wallets.load(path, secret)), 0

    def save(before: Wallet, after: Wallet) -> Wallet:
        nonlocal writings
        writings += 1
        if writings == killed_at and not written:
            raise Killed
        kept = wallets.save_change(before, after, path, secret)
        if writings == killed_at:
            raise Killed
        return kept

    _, new = await rotation.replace_signing_key(Session(rpc, await rpc.genesis(), held), held, save)
    return new


async def test_the_encryption_keys_are_replaced_although_the_command_is_killed_at_each_step(
    folder: NodeFolder,
) -> None:
    path, secret = folder.path / "institution.wallet", read_secret(folder.path / cluster.PASSPHRASE_FILE)

    async def run(rpc: RpcClient, is_killed: Callable[[Wallet], bool]) -> Wallet:
        def save(before: Wallet, after: Wallet) -> Wallet:
            if is_killed(after):
                raise Killed
            return wallets.save_change(before, after, path, secret, LOCAL_COST)

        held = HeldWallet(wallets.load(path, secret))
        await rotation.replace_keys(Session(rpc, await rpc.genesis(), held, certified=True), held, save)
        return held

    async with started(folder) as (_, rpc):
        old = wallets.load(path, secret)
        # The second run dies after the ledger has the new keys, and before the wallet uses them.
        for is_killed in (lambda after: after.replacing.coming, lambda after: after.generations.seeds):
            with pytest.raises(Killed):
                await run(rpc, is_killed)
        new = await run(rpc, lambda after: False)
        known = identity.IDENTITIES.decode((await rpc.state(identity.IDENTITIES.key(old.identity)))[0])
        assert (len(new.generations.seeds), new.generations.pending) == (1, None)
        assert (known.encryption_key, known.author_point) == (new.encryption_public, new.point)
        assert (
            (await rpc.status())["wallet"]["encryption_key"]
            == new.encryption_public.hex()
            != old.encryption_public.hex()
        )


async def test_before_protocol_version_five_only_the_signing_key_is_replaced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rotation, "GATEWAY_RELOAD_S", 0.0)
    async with network(by_first_release=True) as care:
        held = HeldWallet(old := care.north.wallet)
        session = Session(
            care.rpc, care.harness.genesis, held, clock_ms=care.node.clock.now_ms, certified=True
        )
        done = await rotation.replace_keys(session, held, lambda before, after: after)
        assert (done.revoked, done.has_new_encryption_keys) == (old.signing.public, False)
        assert held.encoded().startswith(b"consilium wallet 4"), "the released program can still open it"
        with pytest.raises(Refused, match=r"keys\.needs_upgrade"):
            await rotation.require_supported(session)


@pytest.mark.parametrize("written", [False, True])
async def test_signing_key_rotation_completes_after_repeated_interruptions(
    folder: NodeFolder, written: bool
) -> None:
    async with started(folder) as (running, rpc):
        old = running.institution.signing.public
        for writing in (1, 2, 1) if written else (1, 2, 2):
            with pytest.raises(Killed):
                await replace(folder, rpc, writing, written)
        new = await replace(folder, rpc)
        said = await rpc.status()
        unchanged = running.institution.encryption_public.hex()
        uses = ["custody", "enrolment", "managed", "recording", "voting"]
        assert said["wallet"] == {"key": new.hex(), "encryption_key": unchanged, "problem": "", "uses": uses}
        raw, _ = await rpc.state(identity.IDENTITIES.key(running.institution.identity))
        assert raw is not None
        assert identity.IDENTITIES.decode(raw).keys == [new]
        entry = await key_entry(rpc, old)
        assert entry is not None
        assert entry.revoked_ms is not None
        with pytest.raises(Refused, match=r"identity\.key_not_authorised"):
            await Session(rpc, running.genesis, running.institution).act(
                "identity.revoke_key", identity.RevokeKey(new)
            )


@pytest.mark.parametrize("names_wallet", [False, True])
async def test_a_running_command_signs_with_the_new_key(folder: NodeFolder, names_wallet) -> None:
    app, is_running, is_replaced = typer.Typer(), threading.Event(), threading.Event()

    @app.command()
    @signed(by=anybody)
    async def keep_running(session: Session) -> Answer:
        old_key = session.wallet.signing.public

        async def has_switched() -> bool:
            return is_replaced.is_set() and session.wallet.signing.public != old_key

        is_running.set()
        await Retry(first_s=0.05, within_s=60).poll(has_switched)
        await add_key(session, Wallet.create("another"))
        return Answer({}, session.wallet.signing.public.hex())

    async with started(folder) as (_, rpc):
        arguments = ["--node", str(folder.path), "--long"]
        if names_wallet:
            arguments += ["--wallet", str(folder.path / "institution.wallet")]
            arguments += ["--passphrase-file", str(folder.path / cluster.PASSPHRASE_FILE)]
        command = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, app, arguments, obj=target))
        assert await asyncio.to_thread(is_running.wait, 60), (await command).output
        new_key = await replace(folder, rpc)
        is_replaced.set()
        result = await command
    assert result.exit_code == 0, result.output
    assert new_key.hex() in result.output


def test_a_typed_passphrase_also_opens_the_changed_wallet(folder: NodeFolder) -> None:
    config, path = folder.config(), folder.path / "institution.wallet"
    answers = [secret := read_secret(folder.path / cluster.PASSPHRASE_FILE)]
    custodian = msgspec.structs.replace(config.custodian, passphrase_file="")
    held = InstitutionWallet.of(msgspec.structs.replace(config, custodian=custodian), prompt=answers.pop)
    (folder.path / cluster.PASSPHRASE_FILE).unlink()
    config_file = folder.path / CONFIG_FILE
    config_file.write_text(re.sub(r"(?m)^passphrase_file\b.*$", "", config_file.read_text()))
    changed_wallet = held.with_signing(wallets.Signing(bytes(range(32)), None, None))
    wallets.save_change(held.snapshot(), changed_wallet, path, secret)
    held.reload_if_changed()
    assert (held.problem, held.signing.public) == ("", changed_wallet.signing.public)


def test_an_unreadable_wallet_file_changes_nothing(folder: NodeFolder) -> None:
    config = folder.config()
    held = InstitutionWallet.of(config)
    path, file = folder.path / "institution.wallet", folder.path / cluster.PASSPHRASE_FILE
    key, secret = held.signing.public, read_secret(file)
    wallets.change_passphrase(path, secret, "another passphrase")
    held.reload_if_changed()
    assert held.problem.startswith("wallet.wrong_passphrase")
    write_atomically(file, b"another passphrase\n", 0o600)
    held.reload_if_changed()
    assert (held.problem, held.signing.public) == ("", key)
    file.rename(away := folder.path / "away")
    held.reload_if_changed()
    assert held.problem.startswith("config.missing")
    away.rename(file)
    held.reload_if_changed()
    assert held.problem == ""
    wallets.save(Wallet.create("another"), path, "another passphrase", replace=True)
    held.reload_if_changed()
    assert held.problem.startswith("wallet.changed")
    assert held.signing.public == key


def test_a_wallet_is_reloaded_only_if_its_file_changed(
    folder: NodeFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its passphrase may be in the environment, and files come and go beside it."""
    config = folder.config()
    monkeypatch.setenv(INSTITUTION_VARIABLE, read_secret(folder.path / cluster.PASSPHRASE_FILE))
    custodian = msgspec.structs.replace(config.custodian, passphrase_file="")
    held = InstitutionWallet.of(msgspec.structs.replace(config, custodian=custodian))
    monkeypatch.setattr(institution_wallet, "load", lambda *_: pytest.fail("it was opened again"))
    (folder.path / "another").touch()
    held.reload_if_changed()
    assert held.problem == ""
    tried: list[object] = []

    def load(path: Path, _: str) -> Wallet:
        tried.append(path)
        raise Refused("wallet.wrong_passphrase")

    monkeypatch.setattr(institution_wallet, "load", load)
    (folder.path / "institution.wallet").touch()
    for _ in range(3):
        held.reload_if_changed()
    assert len(tried) == 1
    assert held.problem.startswith("wallet.wrong_passphrase")
