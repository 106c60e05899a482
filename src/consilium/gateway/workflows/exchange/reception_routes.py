"""Portal routes with which staff record a patient's choice about sharing. They need the action `sharing`.

GET    /staff/sharing/PATIENT            show her choice, and what each other provider has answered
POST   /staff/sharing/PATIENT/choice     record a choice, with the status 202 while it is not in force
POST   /staff/sharing/PATIENT/answers    store her answers about a doubtful match, and search again

A staff member whom the patient has blocked, even in one category, can do none of this for her.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final, Literal

import msgspec
from aiohttp import web

from consilium.client.certified_state import CertifiedState
from consilium.client.session import Session
from consilium.contracts.network import rules
from consilium.contracts.people import choices
from consilium.contracts.people.choices import AGREED, ChangeSharing, Choice, Choices, Decision
from consilium.database.exchange import forms, schema
from consilium.database.exchange.forms import Form
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate import disclosures
from consilium.gateway.workflows.exchange.reception_answers import (
    Answers,
    ReceptionAnswers,
    Text,
    demographics_of,
)
from consilium.gateway.workflows.exchange.reception_permits import (
    CATEGORIES,
    HexId,
    PermitRequest,
    ReceptionPermits,
)
from consilium.gateway.workflows.exchange.staff_access import ACCOUNT_PATTERN, StaffAccess, staff_name
from consilium.gateway.workflows.staff.routes import ROOT
from consilium.gateway.workflows.staff.search_status import Searches, SearchStatus
from consilium.ingest.choice_forms import ChoiceForms
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.runtime.transient_errors import is_transient_error

SHARING: Final = f"{ROOT}/sharing/{{patient:{ACCOUNT_PATTERN}}}"
LOG_SOURCE: Final = "consents"
FORMS_SHOWN_MAX: Final = 50


class ChoiceRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's choice. The client chooses `form`, and repeats it if it sends the request again.

    `end_permits` are the earlier forms whose permits for sensitive categories she withdraws.
    """

    form: HexId
    decision: Decision
    evidence: Literal["signed", "spoken", "guardian"]
    reference: Text = ""
    keep_permits: bool = False
    sensitive: PermitRequest | None = None
    end_permits: Annotated[list[HexId], msgspec.Meta(max_length=FORMS_SHOWN_MAX)] = []


@dataclass(frozen=True, slots=True)
class _LedgerFacts:
    """What the ledger says about sharing an account. `is_enrolled` is false until its enrolment is certified."""

    rule: ChangeSharing | None
    has_choices: bool
    is_provider: bool
    is_enrolled: bool
    entry: Choices
    choice: Choice | None

    @property
    def has_refused(self) -> bool:
        return self.choice is not None and self.choice.decision != AGREED

    def can_lift(self, institution: bytes) -> bool:
        """Return whether a refusal is in force, and an agreement at this institution's desk would lift it."""
        agreement = Choice(AGREED, "desk", institution, 0)
        return (
            self.has_refused
            and self.choice != choices.OPT_OUT_PREFERENCE
            and all(choices.may_lift(agreement, refusal) for refusal in self.entry.refusals)
        )


class ReceptionRoutes:
    """Handles the requests of reception's sharing page. The constructor blocks."""

    def __init__(self, access: StaffAccess, institution: Session, status: SearchStatus) -> None:
        self._access = access
        self._institution = institution
        self._status = status
        self._database = access.directory.database
        self._answers = ReceptionAnswers(self._database, lambda: institution.clock_ms)
        self._permits = ReceptionPermits(institution, self._database)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        return [
            web.get(SHARING, self._show),
            web.post(f"{SHARING}/choice", self._choose),
            web.post(f"{SHARING}/answers", self._answer),
        ]

    async def _show(self, request: web.Request) -> web.Response:
        _, account = await self._admit(request)
        facts, searches = await self._facts(account), await self._status.searches(account)
        own_id, name_of = self._institution.identity, self._status.name_of
        stored_forms = await self._database.query(self._forms, account)
        can_permit = facts.rule is not None and await self._permits.wallet(account) is not None
        providers = sorted(facts.rule.providers if facts.rule else (), key=name_of)
        disclosures.declare("Patient", account)
        request_facts.report_access(source=LOG_SOURCE, read=[account])
        return private_json_response(
            {
                "default": facts.rule and facts.rule.default,
                "can_record": facts.has_choices and facts.is_provider,
                "choice": self._describe_choice(facts, searches),
                "can_lift_refusal": facts.can_lift(own_id),
                "forms": list(map(_describe_form, stored_forms[-FORMS_SHOWN_MAX:])),
                "institution": name_of(own_id),
                "provider_names": {provider.hex(): name_of(provider) for provider in providers},
                "providers": self._status.providers(searches, facts.rule),
                "still_refusing": await self._still_refusing(facts, searches),
                "is_refusal_local": await self._database.query(self._is_part2),
                "answers_left": await self._database.query(self._answers.attempts_left, account),
                "permits": await self._permits.active(account, stored_forms[-FORMS_SHOWN_MAX:]),
                "sensitive_categories": list(CATEGORIES) if can_permit else [],
            }
        )

    async def _choose(self, request: web.Request) -> web.Response:
        requester, account = await self._admit(request)
        body = await read_value(request, ChoiceRequest)
        form = Form(
            id=bytes.fromhex(body.form),
            account=account,
            decision=body.decision,
            chosen_ms=self._institution.clock_ms,
            evidence=body.evidence,
            taken_by=staff_name(requester),
            staff=requester.session.identity,
            reference=body.reference.strip(),
            keeps_permits=body.keep_permits,
        )
        await self._permits.end(account, await self._database.query(self._forms, account), body.end_permits)
        form = await self._record(form, body.sensitive)
        await self._access.record(requester, f"form {body.form} about sharing: {form.state}", account)
        if form.state == "refused":
            raise Refused(form.refusal)
        description = _describe_form(form)
        if body.sensitive is not None:
            description["sensitive"] = outcome = await self._permits.grant(form, body.sensitive)
            await self._access.record(requester, f"permit of form {body.form}: {outcome.state}", account)
        return private_json_response(description, 200 if form.state == "recorded" else 202)

    async def _record(self, form: Form, permit: PermitRequest | None) -> Form:
        """Check a form, and record it. It stays pending if the node is down, or the account is not enrolled yet."""
        facts, stored_forms = None, await self._database.query(self._forms, form.account)
        earlier = next((stored for stored in stored_forms if stored.id == form.id), None)
        if earlier is not None and _content(earlier) != _content(form):
            raise Refused("gateway.key_reused", "this form's id belongs to another choice")
        try:
            facts = await self._facts(form.account)
        except Refused as refusal:
            # An outage must not lose a refusal. An agreement needs the checks below.
            if not is_transient_error(refusal) or form.decision == AGREED or permit is not None:
                raise
        if facts is not None:
            if earlier is None:
                _require_recordable(form, facts)
            if facts.choice is not None:  # This choice is newer, even if the gateway's clock is behind.
                form = msgspec.structs.replace(
                    form, chosen_ms=max(form.chosen_ms, facts.choice.chosen_ms + 1)
                )
            if permit is not None:
                await self._permits.check(form, permit, facts.rule)
        try:
            return await ChoiceForms(self._institution, self._database).record(form)
        except Refused:
            stored_forms = await self._database.query(self._forms, form.account)
            pending_form = next((stored for stored in stored_forms if stored.id == form.id), None)
            if pending_form is None or (facts is not None and facts.is_enrolled):
                raise
            return pending_form

    async def _answer(self, request: web.Request) -> web.Response:
        requester, account = await self._admit(request)
        answers = demographics_of(await read_value(request, Answers))
        if (await self._facts(account)).rule is None:
            raise Refused("sharing.not_chosen")
        self._access.directory.count_lookup(requester, account + msgspec.json.encode(answers))
        await self._database.run(self._answers.store, account, answers)
        await self._access.record(requester, "answers for a search at other providers: stored", account)
        return private_json_response(
            {"answers_left": await self._database.query(self._answers.attempts_left, account)}
        )

    async def _admit(self, request: web.Request) -> tuple[FhirRequester, bytes]:
        requester = await self._access.authenticate(request)
        account = bytes.fromhex(request.match_info["patient"])
        await self._access.require_patient(requester, account)
        return requester, account

    async def _facts(self, account: bytes) -> _LedgerFacts:
        institution = self._institution
        read = partial(_read_facts, account, institution.identity, await institution.tip_ms())
        return await CertifiedState(institution.rpc).judge(read)

    async def _still_refusing(self, facts: _LedgerFacts, searches: Searches) -> list[str]:
        """Return the linked providers at which a refusal stands, although she has agreed here."""
        links = [match for match in searches.matches if match.state == "linked" and not facts.has_refused]
        refusing_members = await CertifiedState(self._institution.rpc).judge(
            lambda state: {link.member for link in links if choices.has_refused(state, link.other)}
        )
        return sorted(map(self._status.name_of, refusing_members))

    def _is_part2(self) -> bool:
        with self._database.read() as transaction:
            return bool(schema.setting(transaction, schema.PART_2))

    def _forms(self, account: bytes) -> Sequence[Form]:
        with self._database.read() as transaction:
            return forms.of_account(transaction, account)

    def _describe_choice(self, facts: _LedgerFacts, searches: Searches) -> dict[str, Any] | None:
        """Describe the choice in force. A refusal that may be a stranger's shows only that sharing `is_paused`."""
        if (choice := facts.choice) is None:
            return None
        is_paused = facts.has_refused and choice == facts.entry.copied and searches.has_only_doubtful_refusals
        recorder = None if is_paused else choice.recorded_by
        return {
            "decision": choice.decision,
            "method": None if is_paused else choice.method,
            "recorded_by": recorder and recorder.hex(),
            "recorded_by_name": recorder and self._status.name_of(recorder),
            "chosen_ms": None if is_paused else choice.chosen_ms or None,
            "is_paused": is_paused,
        }


def _read_facts(account: bytes, institution: bytes, time_ms: int, state: StateReader) -> _LedgerFacts:
    return _LedgerFacts(
        rule=choices.RULE.get(state),
        has_choices=rules.shared_version(state, time_ms) >= rules.SHARING_VERSION_MIN,
        is_provider=choices.is_provider(state, institution),
        is_enrolled=choices.holder_of(state, account) is not None,
        entry=choices.choices_of(state, account),
        choice=choices.choice_of(state, account),
    )


def _require_recordable(form: Form, facts: _LedgerFacts) -> None:
    """Refuse a form before it is stored. Without a list of providers, an agreement can only withdraw a refusal."""
    if not facts.has_choices or (facts.rule is None and form.decision == AGREED and not facts.has_refused):
        raise Refused("sharing.not_chosen")
    if form.decision == AGREED and facts.choice == choices.OPT_OUT_PREFERENCE:
        raise Refused("sharing.refusal_stands", "the patient has set the preference `opt_out`")
    if not facts.is_provider:
        raise Refused("sharing.not_a_provider")


def _content(form: Form) -> tuple[object, ...]:
    return form.decision, form.evidence, form.reference, form.keeps_permits


def _describe_form(form: Form) -> dict[str, Any]:
    return {
        "form": form.id.hex(),
        "decision": form.decision,
        "evidence": form.evidence,
        "reference": form.reference,
        "keep_permits": form.keeps_permits,
        "chosen_ms": form.chosen_ms,
        "taken_by": form.taken_by,
        "state": form.state,
        "refusal": form.refusal,
    }
