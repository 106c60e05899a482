"""Name the access that protocol version 10 would refuse today, but that was granted earlier and is still in force."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from consilium.appkit.cli.inputs import when
from consilium.cli.doctor.examined import ExaminedNode
from consilium.client.certified_state import CertifiedState, judge_all
from consilium.client.events import events_of
from consilium.client.rpc import RpcClient
from consilium.config.addresses import own_tls, own_token, rpc_url
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import wallet_path
from consilium.contracts.access import consent, treatment
from consilium.contracts.people import choices, identity
from consilium.contracts.writing.provider_rules import permits_everybody
from consilium.database.layout import was_created
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.runtime.files import exists

RPC_TIMEOUT_S: Final = 10.0


def warnings(node: ExaminedNode) -> list[str]:
    """Return a message for each such permit and treatment. A stopped node has none, because this needs the ledger.

    Nor has a remote member, which manages no accounts.
    """
    with suppress(Refused, OSError):  # A finding already reports a configuration that cannot be read.
        if node.status is None or node.config.node.is_remote:
            return []
        if node.status.get("institution") and exists(wallet_path(node.config)):
            return asyncio.run(_examine(node, bytes.fromhex(node.status["institution"])))
    return []


async def _examine(node: ExaminedNode, institution: bytes) -> list[str]:
    from consilium.database import open_database
    from consilium.database.managed_wallets import ManagedWallets

    config = node.config
    messages: list[str] = []
    async with RpcClient(
        rpc_url(config), own_token(config), timeout_s=RPC_TIMEOUT_S, tls=own_tls(config)
    ) as rpc:
        try:
            messages += await treatments_of_non_providers(rpc, institution)
            if was_created(config):
                with ExitStack() as stack:
                    wallets = ManagedWallets(stack.enter_context(open_database(config, open_wallet(config))))
                    messages += await permits_for_everybody(rpc, wallets.has_account)
                    if next(wallets.accounts_in_pages(), None) is not None:
                        messages += await missing_from_providers(rpc, institution)
        except Refused as refusal:
            messages.append(f"The permits for everybody were not checked ({refusal.code}).")
    return messages


async def permits_for_everybody(rpc: RpcClient, is_managed: Callable[[bytes], bool]) -> list[str]:
    """Name the permits for everybody that are in force, and that one of the institution's managed wallets signed."""
    consent_ids = []
    async for entry in events_of(rpc, [consent.GRANTED.name], consent.EVERYBODY):
        grant = codec.decode(entry.event.data, consent.GrantConsent, OPERATION_BODY_BYTES_MAX)
        if permits_everybody(grant.provisions):
            consent_ids.append(grant.consent)
    now_ms = int((await rpc.status())["tip_time_ms"])
    permits = await judge_all(
        rpc.states, [partial(_live_permit, consent_id, now_ms) for consent_id in consent_ids]
    )
    return [
        f"The consent {consent_id.hex()} lets everybody read records of the account {permit.patient.hex()}, and a "
        "wallet that this institution manages signed it. Run `consilium consent revoke`, and name each reader."
        for consent_id, permit in zip(consent_ids, permits, strict=True)
        if permit is not None and is_managed(permit.granted_by)
    ]


def _live_permit(consent_id: bytes, now_ms: int, state: StateReader) -> consent.Consent | None:
    permit = consent.CONSENTS.get(state, consent_id)
    if permit is None or not consent.permits_still(state, permit, now_ms):
        return None
    is_live = permits_everybody(provision for provision in permit.provisions if now_ms < provision.not_after)
    return permit if is_live else None


async def treatments_of_non_providers(rpc: RpcClient, institution: bytes) -> list[str]:
    """Name the treatments that let a validator's institution read this one's accounts, although it is no provider.

    This reads only the events of those institutions, which have normally attested nothing.
    """
    status, state = await rpc.status(), CertifiedState(rpc)
    members = sorted({bytes.fromhex(validator["institution"]) for validator in status["validators"]})
    now_ms = int(status["tip_time_ms"])
    messages = []
    for member in members:
        if not await state.judge(partial(_reads_without_being_provider, member)):
            continue
        async for entry in events_of(rpc, [treatment.ATTESTED.name], member):
            attested = codec.decode_trusted(entry.event.data, treatment.TreatmentChanged)
            is_current = now_ms < attested.not_after
            if is_current and await state.judge(partial(_gives_access, attested.relationship, institution)):
                messages.append(
                    f"The member {member.hex()} is not a provider, but the treatment {attested.relationship.hex()} "
                    f"lets it read until {when(attested.not_after)}. End it with `consilium treatment end`."
                )
    return messages


def _reads_without_being_provider(member: bytes, state: StateReader) -> bool:
    """Return whether a member's earlier treatments still count. They do not if the list of providers omits it."""
    rule = choices.RULE.get(state)
    is_listed = rule is None or member in rule.providers
    return is_listed and identity.standing(state, member) is None and not choices.is_provider(state, member)


def _gives_access(relationship_id: bytes, holder: bytes, state: StateReader) -> bool:
    relationship = treatment.RELATIONSHIPS.get(state, relationship_id)
    return (
        relationship is not None
        and relationship.ended_ms is None
        and choices.holder_of(state, relationship.patient) == holder
        and choices.is_shared(state, relationship.patient, relationship.institution)
    )


async def missing_from_providers(rpc: RpcClient, institution: bytes) -> list[str]:
    """Warn an institution with patients if the members have chosen a default for sharing, and it is no provider."""
    is_left_out = await CertifiedState(rpc).judge(
        lambda state: choices.RULE.get(state) is not None and not choices.is_provider(state, institution)
    )
    message = (
        "This institution has patients but is not a provider, so it cannot attest treatments or record choices. It "
        "needs the roles author and manager, and a vote with `consilium governance sharing`."
    )
    return [message] if is_left_out else []
