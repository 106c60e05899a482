"""Say in plain words what a proposal, a vote or a key change will do."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

import msgspec

from consilium.appkit import hooks, plugins
from consilium.appkit.cli.timestamps import when
from consilium.cli.identity.key_files import TIME_MS_MAX, describe_key_change
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.network import governance
from consilium.client.session import Session
from consilium.contracts.access.summaries import SetSummaryKey
from consilium.contracts.custody.resharing import Leave
from consilium.contracts.kernel import settings
from consilium.contracts.network import adoption, ballot, documents, offline_key, rules
from consilium.contracts.network.admission import Admit
from consilium.contracts.network.operator_list import RequestedOperation
from consilium.contracts.network.operators import DeclareOperators
from consilium.contracts.network.renewal import ReplaceKeys
from consilium.contracts.network.replacement import ReplaceKey
from consilium.contracts.network.withdrawal import WithdrawProposal
from consilium.contracts.people import identity
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX
from consilium.runtime.display_names import sanitise_name

MIB: Final = 1024 * 1024


async def describe_request(session: Session, requested: RequestedOperation) -> str:
    """Return the sentence that an operator approves. It names each institution that runs a validator."""
    body = None
    if (spec := plugins.registry().operations.get(requested.name)) is not None:
        with suppress(Refused):  # The network may run another version of an application.
            body = codec.decode(requested.body, spec.body, OPERATION_BODY_BYTES_MAX)
    if body is None:
        return (
            f"Send {requested.name!r}, which this program cannot read. Its content is {requested.body.hex()}."
        )
    sentence = (
        await _describe_vote(session, body)
        or _describe_own_change(body)
        or await _describe_application_vote(session, requested.name, body)
    )
    names = {
        validator["institution"]: sanitise_name(validator["name"])
        for validator in (await session.rpc.status())["validators"]
        if validator.get("name")
    }
    return re.sub(
        r"\b[0-9a-f]{32}\b",
        lambda match: f"{names[match[0]]} ({match[0]})" if match[0] in names else match[0],
        sentence,
    )


async def _describe_vote(session: Session, body: codec.Wire) -> str:
    match body:
        case ballot.Vote(proposal_id, approve):
            return f"Vote {'for' if approve else 'against'} {await _describe_proposal(session, proposal_id)}."
        case WithdrawProposal(proposal_id):
            return f"Withdraw {await _describe_proposal(session, proposal_id)}."
        case rules.SwitchRules(name, version, from_ms):
            action = f"run version {version} of" if version else "turn off"
            subject = "the protocol" if name == "shared" else f"the application {name}"
            return f"Vote to {action} {subject} from {when(min(from_ms, TIME_MS_MAX))}."
        case adoption.Adopt(name, None):
            return f"Vote to use no document as {name!r}."
        case adoption.Adopt(name, bytes() as digest):
            title = ""
            with suppress(Refused):
                about = await CertifiedState(session.rpc).judge(lambda state: documents.about(state, digest))
                title = f" ({about.name!r}, version {about.version!r})"
            return f"Vote to adopt the document {digest.hex()}{title} as {name!r}."
        case writing.Stop(author):
            return f"Vote to ban {author.hex()} from writing to charts without a reason."
    change = body.member if isinstance(body, Admit) else getattr(body, "change", None)
    if isinstance(change, ballot.Votable):
        return f"Propose to {await _describe_effect(session, change)}."
    return ""


async def _describe_proposal(session: Session, proposal_id: bytes) -> str:
    if (proposal := await session.state(ballot.PROPOSALS, proposal_id)) is None:
        return f"the proposal {proposal_id.hex()}, which does not exist yet and so could be about anything"
    return f"the proposal of {proposal.proposer.hex()} to {await _describe_effect(session, proposal.change)}"


async def _describe_effect(session: Session, change: ballot.Votable) -> str:
    match change:
        case ballot.ChangeSettings():
            return f"change the {describe_change(change, await CertifiedState(session.rpc).judge(settings.current))}"
        case ballot.ChangeQuotas():
            return f"change the {describe_change(change)}"
        case ballot.AdmitInstitution() | ballot.AdmitMember():
            roles = change.institution.roles if isinstance(change, ballot.AdmitMember) else change.roles
            return f"{describe_change(change)}, with the roles {', '.join(roles) or '(none)'}"
    return describe_change(change)


def _describe_own_change(body: codec.Wire) -> str:
    match body:
        case identity.AddKey(key, _):
            return f"Allow key {key.hex()} to sign everything for the institution."
        case identity.RevokeKey(key):
            return f"Revoke the institution's signing key {key.hex()}."
        case ReplaceKeys(encryption_key, author_point):
            return f"Encrypt all new data to the keys {encryption_key.hex()} and {author_point.hex()}."
        case ReplaceKey(old_key, new_key, _, _):
            return f"Replace the key {old_key.hex()} of the institution's validator with {new_key.hex()}."
        case offline_key.Register(key, statement, grace_ms):
            heading = (
                f"Make {key.hex()} the offline key, which alone can then change the institution's keys. "
                f"The present signing keys expire {grace_ms / 60_000:,.0f} minutes later."
            )
            return " ".join([heading, *describe_key_change(statement.change)])
        case offline_key.Statement():
            return " ".join(["Change the institution's online keys.", *describe_key_change(body.change)])
        case DeclareOperators([]):
            return "Remove all operators, so that votes and key changes no longer need two people."
        case DeclareOperators(new_operators):
            return f"Make these keys the only operators: {', '.join(entry.key.hex() for entry in new_operators)}."
        case Leave(True):
            return "Announce that the institution leaves the network, so that others take over the records it stores."
        case Leave(False):
            return "Withdraw the announcement that the institution leaves the network."
        case SetSummaryKey(key_id, commitments, holders):
            return (
                f"Encrypt new emergency summaries to the key {key_id.hex()}, which any {len(commitments)} of these "
                f"practitioners can use together: {', '.join(holder.hex() for holder in holders)}."
            )
    return ""


async def _describe_application_vote(session: Session, operation_name: str, body: codec.Wire) -> str:
    for find_forms in hooks.VOTE_FORMS.providers():
        for form in await find_forms(session):
            if form.operation == operation_name and form.describe is not None:
                return "".join(filter(str.isprintable, form.describe(body)))
    return f"Send {operation_name} with {_format(body)}."


def _format(value: object) -> str:
    """Show every field of an operation whose application does not describe it."""
    if isinstance(value, msgspec.Struct):
        fields = (f"{name}={_format(getattr(value, name))}" for name in value.__struct_fields__)
        return f"{type(value).__name__}({', '.join(fields)})"
    if isinstance(value, list):
        return f"[{', '.join(map(_format, value))}]"
    return value.hex() if isinstance(value, bytes) else ascii(value)


def describe_change(change: ballot.Votable, current_settings: settings.Settings | None = None) -> str:
    """Describe a proposed change. For settings, list those that differ from `current_settings`, or all if it is
    None.
    """
    match change:
        case ballot.AddValidator(key, institution):
            return f"add validator {key.hex()} of {institution.hex()}"
        case ballot.RemoveValidator(key):
            return f"remove validator {key.hex()}"
        case ballot.SuspendInstitution(institution):
            return f"suspend {institution.hex()}"
        case ballot.ReinstateInstitution(institution):
            return f"reinstate {institution.hex()}"
        case ballot.AdmitInstitution():
            return f"admit institution {governance.admitted(change).hex()}"
        case ballot.AdmitMember(name, admission, validator):
            description = f"admit {sanitise_name(name)}, institution {governance.admitted(admission).hex()}"
            return description if validator is None else f"{description}, and its validator {validator.hex()}"
        case ballot.ChangeRoles(institution, roles):
            return f"set the roles of {institution.hex()} to {', '.join(roles) or 'nothing'}"
        case ballot.ChangeResearch(opt_out, budget):
            condition = "unless the patient objects" if opt_out else "only with consent"
            return f"allow research {condition}, with a privacy budget of {budget} micro-rho for each person"
        case ballot.ChangeSharing(default, providers):
            condition = "unless the patient refuses" if default == "opt-out" else "only if the patient agrees"
            provider_ids = ", ".join(provider.hex() for provider in providers) or "none"
            return f"share general records {condition} ({default}), among these providers: {provider_ids}"
        case ballot.GrantAllowance(institution, size_bytes):
            return f"let {institution.hex()} add {size_bytes / MIB:,.0f} MiB of state beyond its quota within 90 days"
        case ballot.ChangeReplication(factor):
            return f"set the replication factor to {factor}"
        case ballot.RenewKeys(institution, renewer):
            if institution == renewer:
                return f"let {renewer.hex()} start new epochs for the compartments whose secrets it held"
            return f"let {renewer.hex()} take over the patients of {institution.hex()} and start new epochs"
        case ballot.ReplaceValidator(institution, old_key, new_key, _):
            return (
                f"replace the lost validator key {old_key.hex()} of {institution.hex()} with {new_key.hex()}"
            )
        case ballot.RestoreKeys(institution, key, _, _, _):
            return f"replace all keys of {institution.hex()}; its new signing key is {key.hex()}"
        case ballot.ReplaceOfflineKey(institution, offline_key, _):
            return f"replace the offline key of {institution.hex()} with {offline_key.hex()}"
        case ballot.ReplaceOperators(institution, new_operators):
            operator_keys = ", ".join(operator.key.hex() for operator in new_operators)
            return f"set the operators of {institution.hex()} to {operator_keys or 'an empty list'}"
        case ballot.ChangeQuotas(new_quotas):
            return (
                f"quotas: {new_quotas.member_bytes} bytes a day for members, {new_quotas.patient_bytes} in 30 days "
                "for patients"
            )
        case ballot.ChangeSettings(new_settings):
            differences = [
                f"{name} = {msgspec.json.encode(value).decode()}"
                for name, value in msgspec.structs.asdict(new_settings).items()
                if current_settings is None or value != getattr(current_settings, name)
            ]
            return f"settings: {', '.join(differences) or 'as they are'}"
