"""`consilium sharing agree`, `refuse` and `show`: one patient's choice about sharing."""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec.structs import replace

from consilium.appkit.cli import options
from consilium.appkit.cli.nodes import Node, require_known
from consilium.appkit.cli.output import Answer
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.signing import Second, SecondSignature, Signer, anybody, committed, nobody, signed
from consilium.appkit.cli.timestamps import when
from consilium.cli.context.audit import reviewer_of
from consilium.cli.context.exchange_store import audit, exchange_database
from consilium.cli.context.nodes import Target
from consilium.cli.records.review import By
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.consent import sharing
from consilium.client.session import Session, new_id
from consilium.contracts.access.sharing import Choose
from consilium.contracts.network import rules
from consilium.contracts.people.choices import AGREED, REFUSED, Choice, Decision
from consilium.contracts.people.identity import IDENTITIES, INSTITUTION, PATIENT
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.database import Database
    from consilium.database.exchange.forms import Form

REFERENCE_CHARS_MAX: Final = 200
_METHOD_TEXTS: Final = {
    "key": "with her own key",
    "guardian": "through a guardian",
    "desk": "at a provider's desk",
    "import": "in a provider's system",
}


class Evidence(StrEnum):
    """How a patient gave her choice to the institution."""

    SIGNED = "signed"
    SPOKEN = "spoken"
    GUARDIAN = "guardian"


PatientOption = Annotated[
    bytes | None, variant(options.Patient, "The patient's id.", show_default="the signer")
]
EvidenceOption = Annotated[Evidence, option("--evidence", "How she gave her choice to the institution.")]
Reference = Annotated[str, option("--reference TEXT", "Where the institution keeps her form.")]
TakenBy = Annotated[str, variant(By, "The name of the person who took her choice.")]


@signed(by=anybody)
async def agree(
    session: Session,
    second: Second,
    patient: PatientOption = None,
    evidence: EvidenceOption = Evidence.SIGNED,
    reference: Reference = "",
    by: TakenBy = "",
    *,
    chosen: Node,
) -> Answer:
    """Record that the providers who treat a patient may read her general records, until she withdraws.

    The patient, her guardian or the institution that holds her account signs. To lift a refusal that someone else has
    recorded, the institution needs a second provider as a co-signer.
    """
    is_cosigned = second.signer is not None or second.draft is not None
    if await _is_person(session):
        if is_cosigned:
            raise Refused("cli.bad_value", "only an institution's record of an agreement takes a co-signer")
        return await _choose_with_key(session, patient or session.identity, AGREED, keep_permits=False)
    form = await _form(session, patient, AGREED, evidence, reference, by, keep_permits=False)
    with exchange_database(chosen) as database:
        if is_cosigned:
            return await _record_cosigned(session, database, form, second, by)
        return await _record(session, database, form, by)


@signed(by=anybody)
async def refuse(
    session: Session,
    patient: PatientOption = None,
    keep_permits: Annotated[
        bool, option("--keep-permits", "Leave the permits that she has granted in force.")
    ] = False,
    evidence: EvidenceOption = Evidence.SIGNED,
    reference: Reference = "",
    by: TakenBy = "",
    *,
    chosen: Node,
) -> Answer:
    """Record that a patient refuses to share her records, which also ends her earlier permits.

    The refusal reaches her accounts at the other providers. Each hospital still reads its own records, and emergency
    access still works.
    """
    if await _is_person(session):
        return await _choose_with_key(
            session, patient or session.identity, REFUSED, keep_permits=keep_permits
        )
    form = await _form(session, patient, REFUSED, evidence, reference, by, keep_permits=keep_permits)
    with exchange_database(chosen) as database:
        return await _record(session, database, form, by)


def _reader(
    node: Node, wallet_file: options.Signer = None, passphrase_file: options.PassphraseFile = None
) -> Signer:
    """Read with the given wallet, as the institution of the node's folder, or else without a wallet."""
    if wallet_file is None and not (isinstance(node, Target) and node.config is not None):
        return nobody(node)
    return anybody(node, wallet_file, None, passphrase_file)


@signed(by=_reader)
async def show(session: Session, patient: PatientOption = None, *, chosen: Node) -> Answer:
    """Show a patient's choice about sharing. An institution also sees each provider's answer to its search for her."""
    signer = await session.state(IDENTITIES, session.identity)
    if patient is None and (signer is None or signer.kind != PATIENT):
        raise Refused("cli.bad_value", "give --patient, or the patient's own --wallet")
    account = patient or session.identity
    await require_known(session.rpc, account)
    choice, rule = await sharing.choice_of(session, account), await sharing.rule(session)
    json_output: dict[str, Any] = {
        "patient": account.hex(),
        "default": rule and rule.default,
        "decision": choice and choice.decision,
        "method": choice and choice.method,
        "chosen_ms": (choice and choice.chosen_ms) or None,
        "recorded_by": choice.recorded_by.hex() if choice and choice.recorded_by else None,
    }
    lines = [
        _describe(choice),
        f"The members' default is {rule.default}." if rule else "The members have not chosen a default.",
    ]
    if signer is not None and signer.kind != PATIENT and isinstance(chosen, Target) and chosen.config:
        providers = [member for member in (rule.providers if rule else ()) if member != session.identity]
        with exchange_database(chosen) as database:
            json_output["providers"] = answers = await database.query(_answers, database, account, providers)
        lines += [f"{answer['provider']}: {answer['answer']}" for answer in answers]
    return Answer(json_output, "\n".join(lines))


def _describe(choice: Choice | None) -> str:
    if choice is None:
        return "The patient has not been asked."
    date = f" on {when(choice.chosen_ms)}" if choice.chosen_ms else ""
    recorder = f" {choice.recorded_by.hex()} recorded it." if choice.recorded_by else ""
    return f"The patient {choice.decision} {_METHOD_TEXTS[choice.method]}{date}.{recorder}"


def _answers(database: Database, account: bytes, providers: list[bytes]) -> list[dict[str, Any]]:
    """Return the state of each provider's pair, or else its last answer."""
    from consilium.database.exchange import matches, registrations

    with database.read() as transaction:
        registration = registrations.find(transaction, account)
        pairs = sorted(matches.of_account(transaction, account), key=lambda match: match.state == "linked")
    pairs_by_member = {match.member: match for match in pairs}
    answers = []
    for member in providers:
        match = pairs_by_member.get(member)
        result = registration.results.get(member) if registration else None
        answers.append(
            {
                "provider": member.hex(),
                "answer": match.state if match else result.grade if result else "not searched",
                "account": match.other.hex() if match and match.state == "linked" else None,
                "searched_ms": result.time_ms if result else None,
            }
        )
    return answers


async def _is_person(session: Session) -> bool:
    signer = await session.state(IDENTITIES, session.identity)
    return signer is None or signer.kind != INSTITUTION


async def _choose_with_key(
    session: Session, patient: bytes, decision: Decision, *, keep_permits: bool
) -> Answer:
    commit = await sharing.choose(session, patient, decision, keep_permits=keep_permits)
    json_output = {"patient": patient.hex(), "decision": decision, "state": "recorded", **committed(commit)}
    return Answer(json_output, f"The patient has {decision} to share her records.")


async def _form(
    session: Session,
    patient: bytes | None,
    decision: Decision,
    evidence: Evidence,
    reference: str,
    name: str,
    *,
    keep_permits: bool,
) -> Form:
    from consilium.database.exchange.forms import Form

    if patient is None:
        raise Refused("cli.bad_value", "give --patient, or the patient's own --wallet")
    if len(reference) > REFERENCE_CHARS_MAX:
        raise Refused("cli.bad_value", f"--reference: use at most {REFERENCE_CHARS_MAX} characters")
    # This choice is newer than the one in force, even if this machine's clock is behind.
    current = await sharing.choice_of(session, patient)
    return Form(
        new_id(),
        patient,
        decision,
        max(session.clock_ms, current.chosen_ms + 1 if current else 0),
        evidence.value,
        reviewer_of(name).name,
        reference=reference,
        keeps_permits=keep_permits,
    )


async def _record(session: Session, database: Database, form: Form, name: str) -> Answer:
    from consilium.ingest.choice_forms import ChoiceForms

    await require_known(session.rpc, form.account)
    await require_sharing_version(session)
    form = await ChoiceForms(session, database).record(form)
    if form.state == "refused":
        raise Refused(form.refusal, form.account.hex())
    await audit(database, f"choice {form.id.hex()} about sharing: {form.decision}", name, [form.account])
    if form.state == "pending":
        return Answer(_fields(form), "The choice is stored. The gateway submits it when the ledger is back.")
    return Answer(_fields(form), f"The patient has {form.decision} to share her records.")


async def _record_cosigned(
    session: Session, database: Database, form: Form, second: SecondSignature, name: str
) -> Answer:
    """Submit or draft the agreement before storing its form, because the gateway could not add the co-signature."""
    from consilium.database.exchange import forms

    form = replace(form, chosen_ms=min(form.chosen_ms, await session.tip_ms() + 1))
    body = Choose(form.account, form.id, AGREED, form.chosen_ms)
    answer = await second.submit(session, "sharing.choose", body, _fields(form), "")
    if second.draft is None:
        return await _record(session, database, form, name)

    def store() -> None:
        with database.write() as transaction:
            forms.save(transaction, form)

    await database.run(store)
    await audit(database, f"choice {form.id.hex()} about sharing: drafted", name, [form.account])
    return answer


async def require_sharing_version(session: Session) -> None:
    """Raise Refused if the ledger cannot take a choice yet, so that no form waits for an upgrade."""
    time_ms = await session.tip_ms()
    version = await CertifiedState(session.rpc).judge(lambda state: rules.shared_version(state, time_ms))
    if version < rules.SHARING_VERSION_MIN:
        raise Refused(
            "sharing.not_allowed",
            f"the network runs protocol version {version}, and choices need {rules.SHARING_VERSION_MIN}",
        )


def _fields(form: Form) -> dict[str, Any]:
    return {
        "patient": form.account.hex(),
        "decision": form.decision,
        "state": form.state,
        "form": form.id.hex(),
    }
