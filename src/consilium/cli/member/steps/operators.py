"""Name the institution's operators, and submit the changes that they must approve."""

from __future__ import annotations

import re
import shlex
from collections.abc import Awaitable, Callable
from typing import Final

from consilium.cli.member.documents import invalid
from consilium.cli.member.run import Run, listed
from consilium.client.operations.identity import offline_keys
from consilium.client.operations.network import operators, rules
from consilium.client.session import ApprovalNeeded, Session
from consilium.client.user_files import read_json
from consilium.client.wallet.key_choice import NO_ONLINE_KEY
from consilium.contracts.network.ballot import OperatorKey
from consilium.contracts.network.operator_list import APPROVALS_NEEDED, acceptance_digest
from consilium.contracts.network.operators import DeclareOperators, request_id
from consilium.contracts.registry import operation
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation
from consilium.runtime.files import exists

PROTOCOL_VERSION_MIN: Final = 7
"""The first protocol version with operators, offline keys and protected accounts."""


def supports_hardening(run: Run) -> bool:
    """Return whether the network's protocol allows the file's `[keys]`, and otherwise list the vote that it needs."""
    keys = run.member.document.keys
    if run.on_ledger(rules.shared_version) >= PROTOCOL_VERSION_MIN:
        return True
    if keys.operators or keys.offline or keys.protect_patients:
        run.wait("vote", "The table [keys] needs a newer protocol: see `consilium governance switch shared`.")
    return False


def update_operators(run: Run) -> bool:
    """Declare the listed operators. Return whether the institution then has operators, or wants none."""
    operator_list = run.on_ledger(lambda session: operators.declared(session, session.identity))
    current_keys = [operator.key for operator in operator_list.operators] if operator_list else []
    wanted = _listed_operators(run, current_keys)
    if wanted is None:
        return bool(current_keys)
    for key in current_keys:
        if key not in wanted and not run.may_remove(f"the operator {key.hex()}"):
            wanted[key] = OperatorKey(key, None)
    if set(wanted) == set(current_keys):
        return True
    if not current_keys and run.on_ledger(offline_keys.key_set) is not None:
        run.wait(
            "vote", "With an offline key, the first operators need a vote: run `consilium operators propose`."
        )
        return True
    new_operators = [wanted[key] for key in sorted(wanted)]
    names = listed([operator.key.hex() for operator in new_operators])
    submit_with_approval(
        run,
        f"require two of the operators {names} for each vote and key change"
        if wanted
        else "remove all operators",
        operation("operators.declare", DeclareOperators(new_operators)),
        lambda session: operators.declare(session, new_operators),
        needs_approval=bool(current_keys),
    )
    return True


def _listed_operators(run: Run, current_keys: list[bytes]) -> dict[bytes, OperatorKey] | None:
    """Return the file's operators by key, or None if an acceptance has not arrived."""
    member, institution = run.member, run.wallet.identity
    wanted, missing_names = {}, []
    for name in member.document.keys.operators:
        if re.fullmatch(r"[0-9a-f]{64}", name):
            if (key := bytes.fromhex(name)) not in current_keys:
                raise invalid(member.file, "keys.operators", f"{name} is no operator yet, so name their file")
            wanted[key] = OperatorKey(key, None)
        elif exists(member.path(name)):
            acceptance = read_json(member.path(name), operators.Acceptance)
            key, chain_id = bytes(acceptance.key), bytes.fromhex(run.outcome.chain_id or "")
            digest = acceptance_digest(chain_id=chain_id, institution=institution, key=key)
            if key in wanted or not verify(key, digest, acceptance.proof):
                raise invalid(
                    member.file, "keys.operators", f"{name} repeats a key, or is for another institution"
                )
            wanted[key] = OperatorKey(key, None if key in current_keys else bytes(acceptance.proof))
        else:
            missing_names.append(name)
    for name in missing_names:
        command = f"consilium operators accept --node {shlex.quote(str(run.folder))} --institution {institution.hex()}"
        output = shlex.quote(str(member.path(name)))
        run.wait("operators", f"An operator must run `{command} --wallet WALLET --create --out {output}`.")
    return None if missing_names else wanted


def submit_with_approval(
    run: Run,
    purpose: str,
    wanted_operation: Operation,
    submit: Callable[[Session], Awaitable[object]],
    *,
    needs_approval: bool,
) -> None:
    """Submit an operation, or ask the operators once to approve it. `purpose` completes "Ask the operators to"."""
    request, node = request_id(wanted_operation), shlex.quote(str(run.folder))
    pending_requests = run.on_ledger(lambda session: operators.requests(session, session.identity))
    approvals = next(
        (pending.approved_by for pending in pending_requests if pending.request == request), None
    )

    def ask() -> None:
        try:
            run.on_ledger(submit)
        except ApprovalNeeded:
            return

    try:
        if not needs_approval or len(approvals or ()) >= APPROVALS_NEEDED:
            return run.change(f"{purpose[0].upper()}{purpose[1:]}.", lambda: run.on_ledger(submit))
        if approvals is None:
            run.change(f"Ask the operators to {purpose}.", ask)
    except Refused as refusal:
        if refusal.code != NO_ONLINE_KEY:
            raise
        return run.wait("operators", f"To {purpose}, use `consilium operators` with the wallet that votes.")
    return run.wait(
        "operators",
        f"{'One more operator' if approvals else 'Two operators'} must run "
        f"`consilium operators approve {request.hex()} --node {node} --wallet WALLET`.",
    )
