"""Protect the managed accounts, and obtain the online keys from the offline key.

The operators come first, because an institution with an offline key can get its first operators only by vote.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from consilium.appkit.cli.inputs import duration
from consilium.cli.identity.key_files import KeyFile, read_key_file
from consilium.cli.identity.online_keys import WalletFile, use_valid_keys
from consilium.cli.identity.renewal import FAILURES_SHOWN_MAX, cached_passphrase
from consilium.cli.member.documents import invalid
from consilium.cli.member.member_file import OfflineKeyTable
from consilium.cli.member.run import Run, listed
from consilium.cli.member.steps.operators import submit_with_approval, supports_hardening, update_operators
from consilium.client.operations.identity import managed, offline_keys
from consilium.client.operations.network import operators
from consilium.client.session import Session
from consilium.client.user_files import require_free
from consilium.config.layout import wallet_path
from consilium.config.wallet_passphrase import wallet_passphrase
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.key_uses import USES
from consilium.contracts.network import offline_key as contract
from consilium.contracts.people.online_keys import KeySet, OnlineKey
from consilium.contracts.registry import operation
from consilium.database.managed_wallets import ManagedWallets
from consilium.ledger.errors import Refused
from consilium.node.membership.keys.protection import protect_patients
from consilium.runtime.files import exists

GRACE_MS: Final = 3_600_000
"""How long the earlier signing key stays valid after the offline key is registered."""
RENEWAL_MS: Final = 30 * DAY_MS
"""How long before an online key expires its successor is requested, unless that is over a third of its lifetime."""

KeyUses = tuple[str, ...]


def update_keys(run: Run) -> None:
    """Apply the table `[keys]`."""
    if not run.is_online or not supports_hardening(run):
        return
    keys = run.member.document.keys
    if keys.protect_patients and (run.record.is_protecting or not run.on_ledger(managed.has_opted_in)):
        run.change(
            "Protect all managed patient accounts. This cannot be undone.", lambda: _protect_patients(run)
        )
    has_operators = update_operators(run)
    if keys.offline is not None:
        _update_online_keys(run, keys.offline, may_submit=has_operators)


def _protect_patients(run: Run) -> None:
    run.remember(is_protecting=True)
    wallets = ManagedWallets(run.database)
    outcome = run.on_ledger(lambda session: protect_patients(session, wallets, cached_passphrase(None)))
    if outcome.failures:
        failures = list(outcome.failures.items())[:FAILURES_SHOWN_MAX]
        raise Refused(
            "managed.unfinished", "; ".join(f"{patient.hex()}: {reason}" for patient, reason in failures)
        )
    if outcome.represented_count:
        run.outcome.notes.append(
            "A stolen wallet could have appointed representatives earlier. `consilium keys protect-patients` lists "
            f"the {outcome.represented_count} accounts that have some."
        )
    run.remember(is_protecting=False)


def _update_online_keys(run: Run, table: OfflineKeyTable, *, may_submit: bool) -> None:
    key_set, now_ms = run.on_ledger(offline_keys.key_set), run.on_ledger(lambda session: session.tip_ms())
    if key_set is not None and table.public_key not in ("", key_set.offline_key.hex()):
        return run.wait(
            "vote",
            f"The offline key is {key_set.offline_key.hex()}, and only a vote replaces it: see "
            "`consilium keys offline request-replacement`.",
        )
    if not (missing_uses := _missing_uses(run, table, key_set, now_ms)):
        return None if run.is_dry else _activate_accepted_keys(run)
    sequence, folder = key_set.sequence + 1 if key_set else 1, run.member.path(table.folder)
    request_path, signed_path = folder / f"request-{sequence}.json", folder / f"signed-{sequence}.json"
    if (signed_file := _usable_file(run, signed_path, sequence, missing_uses, now_ms)) is not None:
        return _submit(run, table, key_set, signed_file) if may_submit else None
    if _usable_file(run, request_path, sequence, missing_uses, now_ms) is None:
        run.changed_parts.add("wallet")
        run.change(
            f"Create online keys for {listed([' with '.join(uses) for uses in missing_uses])}, and write their "
            f"request to {request_path}.",
            lambda: _write_request(run, request_path, missing_uses, now_ms + duration(table.lifetime)),
        )
    command = f"consilium keys offline sign {request_path.name} --key-file KEY --out {signed_path.name}"
    command += "" if key_set or table.public_key else " --create"
    verb = "replace the outdated" if exists(signed_path) else "copy the result to"
    return run.wait(
        "offline key", f"Run `{command}` on the offline machine, and {verb} {shlex.quote(str(signed_path))}."
    )


def _activate_accepted_keys(run: Run) -> None:
    """Switch the wallet to the keys that the operators have approved, so that this run's backup includes the switch.

    The node does the same, but possibly only after the run.
    """
    refreshed_wallet = run.on_ledger(lambda session: offline_keys.refreshed(session, run.wallet))
    if refreshed_wallet.encoded() != run.wallet.encoded():
        run.on_ledger(_wallet_file(run).refresh)
        run.reload_wallet()


def _missing_uses(run: Run, table: OfflineKeyTable, key_set: KeySet | None, now_ms: int) -> list[KeyUses]:
    """Return the uses of the listed keys that the ledger lacks or that expire soon, and list the other keys."""
    renewal_ms = now_ms + min(RENEWAL_MS, duration(table.lifetime) // 3)
    online_keys = [key for key in (key_set.online if key_set else ()) if now_ms < key.not_after]
    for key in online_keys:
        if tuple(key.uses) not in table.key_uses and not is_earlier_key(key, now_ms):
            run.outcome.kept.append(
                f"The file omits the online key for {listed(key.uses)}, which stays until it expires or you run "
                f"`consilium keys online revoke {key.key.hex()}`."
            )
    lasting_uses = {tuple(key.uses) for key in online_keys if renewal_ms < key.not_after}
    return [uses for uses in table.key_uses if uses not in lasting_uses]


def is_earlier_key(key: OnlineKey, now_ms: int) -> bool:
    """Return whether a key dates from before the offline key, and is in its period of grace."""
    return tuple(key.uses) == USES and key.not_after <= now_ms + contract.GRACE_MS_MAX


def _usable_file(run: Run, path: Path, sequence: int, uses: Sequence[KeyUses], now_ms: int) -> KeyFile | None:
    """Return a request or statement if it is still valid and does nothing but add this wallet's keys for the uses."""
    if not exists(path):
        return None
    key_file, held_keys = read_key_file(path), {key.public.hex() for key in run.wallet.online_keys}
    expected = ("change", run.outcome.chain_id, run.wallet.identity.hex(), sequence)
    is_usable = (
        (key_file.kind, key_file.network, key_file.institution, key_file.sequence) == expected
        and now_ms < key_file.expires_ms
        and not (key_file.revoke or key_file.encryption)
        and sorted(tuple(key.uses) for key in key_file.add) == sorted(uses)
        and held_keys.issuperset(key.key for key in key_file.add)
    )
    return key_file if is_usable else None


def _wallet_file(run: Run) -> WalletFile:
    return WalletFile(wallet_path(run.config), wallet_passphrase(run.config))


def _write_request(run: Run, path: Path, uses: Sequence[KeyUses], not_after_ms: int) -> None:
    wallet_file = _wallet_file(run)

    async def prepare(session: Session) -> offline_keys.KeyRequest:
        new_wallet, request = await offline_keys.prepare(
            session, session.wallet, add=uses, not_after_ms=not_after_ms
        )
        await wallet_file.save(session.wallet, new_wallet)
        return request

    path.unlink(missing_ok=True)
    require_free(path)
    request = run.on_ledger(prepare)
    run.reload_wallet()
    KeyFile.of_request(request).write(path)


def _submit(run: Run, table: OfflineKeyTable, key_set: KeySet | None, signed_file: KeyFile) -> None:
    statement = signed_file.statement(bytes.fromhex(run.outcome.chain_id or ""))
    offline_key = key_set.offline_key if key_set else bytes.fromhex(table.public_key)
    if not offline_key:  # Whoever can write the signed file must not be able to choose the offline key.
        return run.wait(
            "offline key", "Set [keys.offline] public_key to the key that the offline machine printed."
        )
    if signed_file.signer != offline_key:
        problem = f"signed-{statement.sequence}.json was signed by another key, {signed_file.offline_key}"
        raise invalid(run.member.file, "keys.offline.public_key", problem)
    if key_set is None:
        purpose = f"register the offline key {offline_key.hex()}, and switch to its online keys"
        wanted_operation = operation(contract.REGISTER, contract.Register(offline_key, statement, GRACE_MS))
    else:
        purpose, wanted_operation = "switch to the new online keys", operation(contract.APPLY, statement)

    async def submit(session: Session) -> None:
        await use_valid_keys(session)
        if key_set is None:
            await offline_keys.adopt(session, offline_key, statement, grace_ms=GRACE_MS)
        else:
            await offline_keys.submit(session, statement)
        await _wallet_file(run).refresh(session)
        run.reload_wallet()

    operator_list = run.on_ledger(lambda session: operators.declared(session, session.identity))
    needs_approval = operator_list is not None or bool(
        run.is_dry and key_set is None and run.member.document.keys.operators
    )
    return submit_with_approval(run, purpose, wanted_operation, submit, needs_approval=needs_approval)
