"""Cast the votes that have no proposal: a ban on an institution's writing, and the votes of applications.

For example, the ledger bans an institution once a quorum has each sent `writing.stop`. The first vote and the later
ones are the same operation, so the console uses one form for both.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.appkit import hooks
from consilium.appkit.routes import RouteError
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.session import Session
from consilium.contracts.network import ballot, rules
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation

INPUT_CHARS_MAX: Final = 64 * 1024


async def _installed_forms(session: Session) -> list[hooks.VoteForm]:
    return [form for find_forms in hooks.VOTE_FORMS.providers() for form in await find_forms(session)]


async def offered_forms(session: Session) -> list[hooks.VoteForm]:
    """Return the forms of the applications that the network runs, except those that have no option to choose."""
    time_ms = await session.tip_ms()
    rules_in_force = await CertifiedState(session.rpc).judge(lambda state: rules.in_force(state, time_ms))
    running_applications = {rule.name for rule in rules_in_force}
    return [
        form
        for form in await _installed_forms(session)
        if form.operation.partition(".")[0] in running_applications and (form.choices is None or form.choices)
    ]


def describe_forms(forms: Sequence[hooks.VoteForm]) -> list[dict[str, Any]]:
    """Return what the browser needs to show the applications' forms."""
    return [{"operation": form.operation, "choices": form.choices, "command": form.command} for form in forms]


async def require_form(session: Session, operation_name: str) -> hooks.VoteForm:
    """Return the form of an operation. Raises RouteError unless an application offers it as a vote."""
    for form in await offered_forms(session):
        if form.operation == operation_name:
            return form
    message = f"no application offers the vote {operation_name!r} at present"
    raise RouteError(Refused("gateway.bad_request", message), 422, field="kind")


def operation_of(form: hooks.VoteForm, form_input: str) -> Operation:
    """Build a vote from the chosen value or the uploaded text. Raises RouteError if that input is invalid."""
    if form.choices is not None and form_input not in form.choices:
        message = "this option is not offered; reload the page and choose again"
        raise RouteError(Refused("gateway.bad_request", message), 422, field="input")
    try:
        return Operation(form.operation, codec.encode(form.body(form_input)))
    except Refused as refusal:
        raise RouteError(refusal, 422, field="input") from None


async def is_decided(session: Session, operation_name: str, result: bytes) -> bool:
    """Return whether the result of an application's vote says that the change is in force."""
    # The vote may have removed its form's last option, so the form may no longer be offered.
    return any(
        form.is_decided(result)
        for form in await _installed_forms(session)
        if form.operation == operation_name
    )


async def open_bans(
    session: Session, status: Mapping[str, Any], proposal_ids: Sequence[bytes]
) -> list[hooks.OpenVote]:
    """Return the undecided votes on bans.

    Such a vote emits no event, and the ledger has no list of members. This therefore reads the entries of the founders,
    of the validators' institutions, and of the institutions that these proposals admit.
    """
    members = {validator.institution for validator in session.genesis.validators}
    members.update(bytes.fromhex(validator["institution"]) for validator in status["validators"])
    for proposal in filter(None, await session.states(ballot.PROPOSALS, proposal_ids)):
        change = proposal.change
        admission = change.institution if isinstance(change, ballot.AdmitMember) else change
        if isinstance(admission, ballot.AdmitInstitution):
            members.add(governance.admitted(admission))
    authors, period = sorted(members), status["tip_time_ms"] // writing.COUNTED_MS
    return [
        hooks.OpenVote(author.hex(), "", counts.stopping, (period + 1) * writing.COUNTED_MS)
        for author, counts in zip(authors, await session.states(writing.UNFOUNDED, authors), strict=True)
        if counts is not None and counts.period == period and counts.stopping
    ]


async def is_ban_decided(session: Session, author: bytes) -> bool:
    """Return whether an institution is banned, and no vote on a further ban is open."""
    counts = await session.state(writing.UNFOUNDED, author)
    return counts is not None and not counts.stopping and await session.tip_ms() < counts.stopped_until_ms
