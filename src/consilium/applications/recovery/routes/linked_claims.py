"""Hand a managed account to a patient who has already claimed a linked account at another institution.

The holder compares the document that a second institution has checked with its own registration. Unless the national
number agrees, a reviewer decides. Reception then notifies the patient at the address that it has, and the network's
waiting period begins. Only then is the key proposed, because an approved proposal could complete as a recovery.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from consilium.appkit import (
    Context,
    ItemId,
    JobContext,
    JobItems,
    Nature,
    PendingWork,
    Request,
    Response,
    RouteError,
    identity_documents,
    managed_session,
    nature_of,
)
from consilium.applications.recovery import client
from consilium.applications.recovery.database import linked_claims as store
from consilium.applications.recovery.database.linked_claims import LinkedClaim
from consilium.applications.recovery.errors import CLAIM_CHANGED, NO_PATIENT, WRONG_NUMBER
from consilium.applications.recovery.routes import enrolment
from consilium.applications.recovery.routes.linked_safeguards import (
    has_new_guardian,
    is_valid,
    obstacle_to,
    read,
    write,
)
from consilium.applications.recovery.routes.patients import Id, account_of
from consilium.applications.recovery.routes.recoveries import NUMBER_DIGITS, recovery_number
from consilium.client import CertifiedState, Session, handover
from consilium.contracts.api import representation, settings
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused

CLAIMS_PER_RUN_MAX: Final = 50
RECHECK_MS: Final = 60 * 60 * 1000
PROPOSAL_RECHECK_MS: Final = 60 * 1000
_TASKS: Final = {
    "review": "Review the claim of an account",
    "notice": "Send the notice of an account's claim",
}


class Row(msgspec.Struct, frozen=True):
    """An open claim. `document` is empty if no second institution has recorded one."""

    patient: str
    name: str
    stage: store.Stage
    requested_ms: int
    ready_ms: int | None
    checked_by: str
    document: dict[str, str]
    registration: dict[str, str]
    has_guardian: bool
    was_stopped: bool


class Decision(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A step for the claim that was made at `requested_ms`.

    `confirm` says that the claimant is the patient. If no document was checked, it needs the approval number from her
    device. `notified` says that the notice has been sent. `stop` records her objection, or a reviewer's refusal.
    """

    patient: Id
    requested_ms: int
    action: Literal["confirm", "notified", "stop"]
    number: Annotated[str, msgspec.Meta(max_length=4 * NUMBER_DIGITS)] = ""


async def worklist(context: Context, request: Request) -> Response:
    """List the open claims of the institution's accounts, beginning with those that wait for staff."""

    def load(
        transaction: DatabaseTransaction,
    ) -> dict[bytes, tuple[LinkedClaim, identity_documents.DocumentComparison]]:
        claims = [claim for stage in store.STAFF_STAGES for claim in store.claims_in(transaction, stage)]
        return {claim.device.account: (claim, _compare(transaction, claim)) for claim in claims}

    claims_by_account = await read(context, load)
    visible_accounts = await context.visible(claims_by_account.keys())
    names = await context.names(visible_accounts)
    rows = [
        Row(
            patient=account.hex(),
            name=names.get(account, ""),
            stage=claim.stage,
            requested_ms=claim.requested_ms,
            ready_ms=claim.ready_ms,
            checked_by=context.institution_name(bytes.fromhex(claim.check.institution))
            if claim.check
            else "",
            document=comparison.document,
            registration=comparison.registration,
            has_guardian=claim.stage == "review" and await _has_guardian(context.session, account),
            was_stopped=claim.was_stopped,
        )
        for account, (claim, comparison) in claims_by_account.items()
        if account in visible_accounts
    ]
    return Response(rows, patients=sorted(visible_accounts))


async def waiting_for_staff(context: JobContext, _: bytes) -> list[PendingWork]:
    """Return the claims whose waiting period begins only after staff have acted, for the inbox."""
    claims = await read(
        context,
        lambda transaction: [claim for stage in _TASKS for claim in store.claims_in(transaction, stage)],
    )
    return [
        PendingWork(
            claim.device.account.hex(),
            claim.device.account,
            _TASKS[claim.stage],
            claim.requested_ms,
            "#/linked-claims",
        )
        for claim in claims
    ]


async def decide(context: Context, request: Request) -> Response:
    """Take a claim to its next stage, or stop it. Repeating a decision changes nothing."""
    decision: Decision = request.value
    account, now_ms = bytes.fromhex(decision.patient), context.session.clock_ms
    if not await context.visible([account]):
        raise NO_PATIENT()
    wait_ms = await CertifiedState(context.session.rpc).judge(settings.veto_period_ms)

    def apply(transaction: DatabaseTransaction) -> None:
        claim = store.claim_of(transaction, account)
        # An objection applies to whichever claim is open.
        if claim is None or (decision.action != "stop" and claim.requested_ms != decision.requested_ms):
            raise CLAIM_CHANGED()
        store.put_claim(transaction, _decided(claim, decision, now_ms + wait_ms), now_ms)

    if decision.action == "stop" and await managed_session(context, account) is None:
        raise CLAIM_CHANGED("the account has already been handed over")
    await write(context, apply)
    return Response(patients=[account])


def _decided(claim: LinkedClaim, decision: Decision, ready_ms: int) -> LinkedClaim:
    if decision.action == "stop":
        return claim if claim.stage == "stopped" else claim.ended("stopped", "objection")
    if (decision.action, claim.stage) == ("confirm", "review"):
        typed_number = "".join(filter(str.isdigit, decision.number))
        if claim.check is None and typed_number != recovery_number(claim.device.key):
            raise RouteError(WRONG_NUMBER(), 422, field="number")
        return replace(claim, stage="notice")
    if (decision.action, claim.stage) == ("notified", "notice"):
        return replace(claim, stage="waiting", ready_ms=ready_ms)
    if claim.stage not in ("notice", "waiting", "proposed"):
        raise CLAIM_CHANGED()
    return claim


def has_due_claim(transaction: DatabaseTransaction, now_ms: int) -> bool:
    """Return whether `advance` has work."""
    return bool(store.due_claims(transaction, now_ms, 1))


async def advance(context: JobContext) -> None:
    """Run the background job that grades new claims, stops those that must end, and proposes those that are due."""
    items, now_ms = JobItems(context, "recovery.linked"), context.session.clock_ms
    limit = await items.page_size(CLAIMS_PER_RUN_MAX)
    claims = await read(context, lambda transaction: store.due_claims(transaction, now_ms, limit))
    await items.for_each(
        claims,
        lambda claim: _advance(context, claim),
        lambda claim: ItemId(claim.device.account, claim.device.account),
        is_complete=len(claims) < limit,
    )


async def _advance(context: JobContext, claim: LinkedClaim) -> None:
    session, account = context.session, claim.device.account
    patient_session = await managed_session(context, account)
    next_claim = None if patient_session is None else await _next_stage(context, patient_session, claim)
    is_open = next_claim is not None and next_claim.stage in store.STAFF_STAGES
    if next_claim is not None and not is_open and await _is_proposed(session, claim):
        await enrolment.withdraw_proposal(session, account, claim.device.key)

    def save(transaction: DatabaseTransaction) -> None:
        if store.claim_of(transaction, account) != claim:
            return  # The patient or reception has changed it, and has made it due again.
        if next_claim is None:
            store.delete_claim(transaction, account)
        else:
            store.put_claim(
                transaction, next_claim, _due_ms(next_claim, session.clock_ms) if is_open else None
            )

    await write(context, save)


def _due_ms(claim: LinkedClaim, now_ms: int) -> int:
    if claim.stage == "proposed":
        return now_ms + PROPOSAL_RECHECK_MS
    return min(now_ms + RECHECK_MS, claim.ready_ms or now_ms + RECHECK_MS)


async def _next_stage(context: JobContext, patient_session: Session, claim: LinkedClaim) -> LinkedClaim:
    session = context.session
    if claim.stage in ("expired", "stopped"):
        return claim
    if obstacle := await obstacle_to(context, claim.device):
        return claim.ended("stopped", obstacle)
    if await has_new_guardian(session, claim):
        return claim.ended("expired")  # The device repeats the claim, which then goes to a reviewer.
    if claim.stage == "proposed":
        return claim if await _is_proposed(session, claim) else claim.ended("expired")
    try:
        if claim.stage == "received":
            _open(session, claim)
            return await _graded(context, claim)
        if claim.ready_ms is not None and claim.ready_ms <= await session.tip_ms():
            await enrolment.propose(session, patient_session, _open(session, claim), claim.sealed)
            return replace(claim, stage="proposed")
    except Refused as refusal:
        is_unusable = refusal.code.startswith(("codec.", *enrolment.FINAL_ERRORS))
        if nature_of(refusal) is not Nature.FINAL or not is_unusable:
            raise
        return claim.ended("expired")
    return claim


def _open(session: Session, claim: LinkedClaim) -> handover.Claim:
    opened = handover.open_claim(session, claim.sealed)
    if (bytes(opened.patient), bytes(opened.key)) != (claim.device.account, claim.device.key):
        raise Refused("identity.bad_proof", "the claim is for another account or key")
    return opened


async def _graded(context: JobContext, claim: LinkedClaim) -> LinkedClaim:
    """Send a claim to a reviewer if the document may be another person's, or if it would end a guardianship."""
    if claim.check is not None and not await is_valid(context.session, claim.check, claim.device):
        claim = replace(claim, check=None)
    comparison = await read(context, lambda transaction: _compare(transaction, claim))
    has_guardian = await _has_guardian(context.session, claim.device.account)
    is_settled = comparison.is_certain and not claim.was_stopped and not has_guardian
    return replace(claim, stage="notice" if is_settled else "review")


def _compare(transaction: DatabaseTransaction, claim: LinkedClaim) -> identity_documents.DocumentComparison:
    document = claim.check.document if claim.check else None
    return identity_documents.compare_with_registration(transaction, claim.device.account, document)


async def _has_guardian(session: Session, account: bytes) -> bool:
    return bool(
        representation.current(await account_of(session, account), representation.GUARDIAN, session.clock_ms)
    )


async def _is_proposed(session: Session, claim: LinkedClaim) -> bool:
    proposals = await client.proposals(session, claim.device.account)
    return any(
        (proposal.key, proposal.proposer) == (claim.device.key, session.identity) for proposal in proposals
    )
