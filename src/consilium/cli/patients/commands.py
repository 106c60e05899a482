"""`consilium patients`: find a patient across institutions, and register a patient for discovery."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer
from rich.console import Group
from rich.text import Text

from consilium.appkit.cli import options, qr
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.durations import quorum_clock_time
from consilium.appkit.cli.inputs import duration, identity_id, passphrase, wall_ms, when
from consilium.appkit.cli.managed_wallets import open_managed_wallets
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, Signer, anybody, institution, person, signed
from consilium.cli.context.institutions import AgreeingParty, connect_institutions, institution_targets
from consilium.cli.context.nodes import Target, node_config, target
from consilium.cli.identity.enrolment import enrolment_phrase
from consilium.cli.patients import linking, tag_keys
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member, PatientMatches, Shown
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.user_files import free_path
from consilium.client.wallet import cards
from consilium.database.wallet_folder import folder_of
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.formats.national_identifiers import OfficialNumber, official_number
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import read_edited

INPUT_CHARS_MAX: Final = 4_096

app = group()

Institutions = Annotated[
    list[str] | None,
    option(
        "--institution DIR|URL",
        "The node of an institution to query. Repeatable.",
        show_default="the configured institutions, or else all, through --node",
    ),
]
NumberFile = Annotated[
    Path | None,
    option("--file FILE", "A file with the typed or scanned input.", show_default="standard input"),
]


def _read_signup_code(
    code: Annotated[
        str | None, argument("CODE", "The code.", show_default="read from --file or standard input")
    ] = None,
    file: NumberFile = None,
) -> dict[str, str]:
    code_bytes = _read_input(code, file, "Sign-up code").encode()
    refuse_repeated(code_bytes, "the sign-up code")
    try:
        return msgspec.json.decode(code_bytes, type=dict[str, str])
    except msgspec.DecodeError as error:
        raise Refused("codec.malformed", f"this is not a sign-up code: {error}") from None


@app.command(
    "enrol", epilog=example("consilium patients enrol --node demo/node-0   # then scan the code, or paste it")
)
@signed(by=institution)
async def enrol(session: Session, code: Annotated[dict[str, str], Made(_read_signup_code)]) -> Answer:
    """Enrol a patient who created a wallet in the portal, using the sign-up code that the portal shows."""
    phrase = await enrolment_phrase(session, code)
    patient_hex = (await records.enrol_signed(session, code)).hex()
    return Answer({"identity": patient_hex}, f"patient {patient_hex} {phrase}")


@app.command("wallets", epilog=example("consilium patients wallets --node demo/node-0"))
@reported
def wallets(node: options.NodeFolder) -> Answer:
    """List the wallets that this institution manages in its database, oldest first.

    Each name begins with the patient's id. The node need not be running.
    """
    config = node_config(node)
    store = open_managed_wallets(config, passphrase)
    with store.database:
        wallet_rows = sorted(
            (stored_wallet.added_ms, stored_wallet.name, stored_wallet.identity)
            for stored_wallet in store.all()
        )
    folder = folder_of(config) or Path()
    json_output = [
        {"patient": identity.hex(), "wallet": str(folder / name), "added_ms": added_ms}
        for added_ms, name, identity in wallet_rows
    ]
    return Answer(json_output, "\n".join(name for _, name, _ in wallet_rows))


# --- finding --------------------------------------------------------------------------------------------------------


@app.command(
    "find",
    epilog=example(
        "consilium patients find --node demo/node-1   # then type us-ssn:…, or scan a card",
        "consilium patients find K7F2-9QXM-4TWA --node demo/node-1",
    ),
)
@reported
def find(
    node: options.Node,
    shown: Annotated[
        str | None,
        argument(
            "CARD|KEY|ID",
            "The patient's card, one-time key or id. Give a national identifier on standard input, because "
            "other users can see arguments.",
            show_default="read from --file or standard input",
        ),
    ] = None,
    file: NumberFile = None,
    institution: Institutions = None,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Find a patient by card, one-time key or national identifier, such as `gb-nhs:943 476 5919`.

    A card or key proves that the patient is present; an identifier does not. The other institutions do not learn
    the identifier, and each logs the query. No match still gives exit status 0, so check whether any institution
    failed to respond.
    """
    input_text = _read_input(shown, file, "Card, one-time key, id, or national identifier (us-ssn:…)")
    if shown is not None and _is_national_identifier(input_text):
        raise Refused(
            "cli.bad_value",
            "give a national identifier on standard input, because other users can see arguments",
        )
    national_identifier = (
        _parse_national_identifier(input_text) if _is_national_identifier(input_text) else None
    )
    node_target = target(node)
    signer = anybody(node_target, wallet_file, speaks_for, passphrase_file)
    needs_institutions = national_identifier is not None or _is_one_time_key(input_text)
    institution_nodes = institution_targets(institution, node_target) if needs_institutions else []

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, institution_nodes) as connections:
            if national_identifier is not None:
                search_result = await patients.find(
                    session, national_identifier, connections.members, partial=True
                )
                return _search_answer(search_result, connections.failures)
            if _is_one_time_key(input_text):
                return _identification_answer(
                    await patients.take_card(session, input_text, connections.members)
                )
            return _identification_answer(await _identify_by_card_or_id(session, input_text))

    return asyncio.run(_run_in_session(node_target, signer, run))


async def _identify_by_card_or_id(session: Session, card_or_id: str) -> Shown:
    if not (card_or_id.startswith("did:") or re.fullmatch(r"[0-9a-fA-F]{32}", card_or_id)):
        if len(card_or_id) < cards.CARD_CHARS:
            raise Refused(
                "patients.bad_card",
                "too short for a card; a national identifier needs its scheme as a prefix, as in us-ssn:…",
            )
        return await patients.read_card(session, card_or_id)
    patient_id = identity_id(card_or_id)
    if (await session.identity_of(patient_id)).kind != "patient":
        raise Refused("records.not_a_patient", patient_id.hex())
    return Shown(patient_id, False, "an id alone does not prove who is presenting it")


def _identification_answer(identification: Shown) -> Answer:
    json_output = {
        "patient": identification.patient.hex(),
        "verified": identification.verified,
        "why": identification.why,
    }
    verdict = "present" if identification.verified else "NOT verified"
    return Answer(json_output, f"patient {identification.patient.hex()}, {verdict}: {identification.why}")


def _search_answer(search_result: PatientMatches, unreachable_nodes: Sequence[tuple[str, Refused]]) -> Answer:
    failures = [
        {"institution": fault.institution.hex(), **_error_fields(fault.refusal)}
        for fault in search_result.faults
    ]
    failures += [{"node": url, **_error_fields(refusal)} for url, refusal in unreachable_nodes]
    json_output = {
        "patients": [
            {
                "patient": match.patient.hex(),
                "registered_by": [institution.hex() for institution in match.institutions],
            }
            for match in search_result.matches
        ],
        "verified": False,
        "why": "an identifier does not prove who is presenting it: compare name and birth date with the records",
        "unanswered": failures,
    }
    lines = [
        f"patient {match.patient.hex()}, "
        f"registered by {', '.join(institution.hex() for institution in match.institutions)}"
        for match in search_result.matches
    ]
    if len(search_result.matches) > 1:
        lines.append(
            "several accounts have this identifier: confirm which is the patient's before you record anything"
        )
    lines.append(
        str(json_output["why"]) if search_result.matches else "no patient is registered with this identifier"
    )
    lines += [_describe_failure(failure) for failure in failures]
    return Answer(json_output, "\n".join(lines))


# --- registering ----------------------------------------------------------------------------------------------------


@app.command(
    "register",
    epilog=example(
        "consilium patients register --node demo/node-0 --patient 5b0c… --agreed patient < number"
    ),
)
@reported
def register(
    node: options.Node,
    patient: options.Patient,
    agreed: Annotated[AgreeingParty, option("--agreed", "Who agreed to the registration.")],
    file: NumberFile = None,
    institution: Institutions = None,
) -> Answer:
    """Make a patient of the node's institution discoverable by a national identifier, such as `us-ssn:…`.

    The identifier is read from standard input or --file. It is never stored: the node keeps only a keyed hash that
    several institutions must compute together. Only `consilium patients find` needs this registration. The providers'
    gateways find each other's patients without it once the members have chosen a default for sharing.
    """
    national_identifier = _parse_national_identifier(
        _read_input(None, file, "National identifier (us-ssn:…)")
    )
    node_target = target(node)
    signer = Signer(node_target.institution())
    institution_nodes = institution_targets(institution, node_target)

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, institution_nodes) as connections:
            await patients.register(
                session, patient, national_identifier, connections.members, agreed=agreed.value
            )
        json_output = {"patient": patient.hex(), "scheme": national_identifier.scheme}
        return Answer(
            json_output,
            f"patient {patient.hex()} can now be found by their {national_identifier.scheme} identifier",
        )

    return asyncio.run(_run_in_session(node_target, signer, run))


@app.command("forget", epilog=example("consilium patients forget --node demo/node-0 --patient 5b0c…"))
@signed(by=lambda node: Signer(node.institution()))
async def forget(session: Session, patient: options.Patient) -> Answer:
    """Remove a patient's national identifiers from this institution's discovery index."""
    count = await patients.forget(session, patient)
    return Answer(
        {"patient": patient.hex(), "numbers": count}, f"{patient.hex()}: identifiers removed: {count}"
    )


# --- commands for patients --------------------------------------------------------------------------------------------


@app.command(
    "card", epilog=example("consilium patients card --node https://hospital.example:7200 --wallet ada.wallet")
)
@signed(by=person)
async def card(
    session: Session,
    for_: Annotated[
        bytes | None,
        option("--for ID", "The only institution that may read it.", parser=identity_id, show_default="any"),
    ] = None,
    valid: Annotated[
        int, option("--valid TIME", "How long it is valid, up to 10m.", parser=duration)
    ] = "10m",  # type: ignore[assignment]
    picture: Annotated[
        Path | None,
        option("--picture FILE", "Also write the QR code to this .png or .svg file.", parser=free_path),
    ] = None,
) -> Answer:
    """Show a QR code and a one-time key that prove your presence at a reception desk."""
    card_text = patients.card(session, ttl_ms=valid, reader=for_, now_ms=await quorum_clock_time(session))
    try:
        one_time_key, problem = await patients.leave_card(session, card_text), None
    except Refused as refusal:
        one_time_key, problem = None, refusal
    until_ms = cards.read_card(card_text).not_after_ms
    json_output = {
        "patient": session.identity.hex(),
        "card": card_text,
        "key": one_time_key,
        "not_after_ms": until_ms,
    }
    key_line = f"one-time key: {one_time_key}" if problem is None else f"no one-time key: {problem.words}"
    if picture is not None:
        qr.draw(card_text, picture)
    return Answer(
        json_output, Group(qr.shown(card_text), Text(f"{card_text}\n{key_line}\nuntil {when(until_ms)}"))
    )


@app.command("seen", epilog=example("consilium patients seen --node demo/node-0 --wallet ada.wallet"))
@reported
def seen(
    report: Report,
    node: options.Node,
    wallet_file: options.Wallet,
    institution: Institutions = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """List who found you by your national identifier, according to each institution's log."""

    async def query_member(session: Session, member: Member) -> dict[str, Any]:
        lookup_log = await patients.seen(session, member)
        lines = [
            {"time_ms": lookup.time_ms, "institution": lookup.institution.hex(), "asker": lookup.asker.hex()}
            for lookup in lookup_log.lines
        ]
        return {"numbers": lookup_log.numbers, "lines": lines}

    def format_answers(answers: Sequence[dict[str, Any]]) -> Any:
        rows = [
            (answer["institution"], when(line["time_ms"]), line["institution"], line["asker"])
            for answer in answers
            for line in answer.get("lines", [])
        ]
        return table(f"found {len(rows)} times", ("at", "when", "by institution", "by"), rows)

    return _query_institutions(
        report, node, wallet_file, speaks_for, passphrase_file, institution, query_member, format_answers
    )


@app.command("withdraw", epilog=example("consilium patients withdraw --node demo/node-0 --wallet ada.wallet"))
@reported
def withdraw(
    report: Report,
    node: options.Node,
    wallet_file: options.Wallet,
    institution: Institutions = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Remove your national identifiers from patient discovery at all queried institutions."""

    async def query_member(session: Session, member: Member) -> dict[str, Any]:
        return {"numbers": await patients.withdraw(session, member)}

    def format_answers(answers: Sequence[dict[str, Any]]) -> Any:
        return f"identifiers removed: {sum(answer.get('numbers', 0) for answer in answers)}"

    return _query_institutions(
        report, node, wallet_file, speaks_for, passphrase_file, institution, query_member, format_answers
    )


# --- shared code ------------------------------------------------------------------------------------------------------


def _read_input(argument: str | None, file: Path | None, prompt: str) -> str:
    """Read input from the argument, the file or standard input, prompting on a terminal."""
    if argument is not None and file is not None:
        raise typer.BadParameter("give either --file or an argument, not both")
    if argument is not None:
        text = argument
    elif file is not None:
        text = read_edited(file, INPUT_CHARS_MAX).decode("utf-8", "replace")
    elif sys.stdin.isatty():
        text = str(typer.prompt(prompt, err=True))
    else:
        text = sys.stdin.read(INPUT_CHARS_MAX)
    if not text.strip():
        raise Refused("cli.bad_value", "nothing was typed or scanned")
    return text.strip()


def _is_national_identifier(input_text: str) -> bool:
    return re.match(r"[A-Za-z]{2}-[A-Za-z-]+\s*:", input_text) is not None


def _is_one_time_key(input_text: str) -> bool:
    return len(re.sub(r"[\s-]+", "", input_text)) == cards.KEY_CHARS


def _parse_national_identifier(input_text: str) -> OfficialNumber:
    scheme, colon, number_text = input_text.partition(":")
    if not colon:
        raise Refused(
            "patients.unknown_scheme", "put the identifier's scheme before the number, as in us-ssn:…"
        )
    return official_number(scheme, number_text)


async def _run_in_session(
    node: Target, signer: Signer, run: Callable[[Session], Awaitable[Answer]]
) -> Answer:
    async with node.connect() as (rpc, genesis):
        return await run(Session(rpc, genesis, signer.wallet, clock_ms=wall_ms, sender=signer.speaks_for))


def _query_institutions(
    report: Report,
    node: str,
    wallet_file: Path,
    speaks_for: bytes | None,
    passphrase_file: Path | None,
    institution_options: Sequence[str] | None,
    query_member: Callable[[Session, Member], Awaitable[dict[str, Any]]],
    format_answers: Callable[[Sequence[dict[str, Any]]], Any],
) -> Answer:
    """Query each institution on behalf of the wallet's patient.

    If an institution does not answer, the function reports that, and the exit status is 1.
    """
    node_target = target(node)
    signer = person(node_target, wallet_file, speaks_for, passphrase_file)
    institution_nodes = institution_targets(institution_options, node_target)

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, institution_nodes) as connections:
            answers = [{"node": url, **_error_fields(refusal)} for url, refusal in connections.failures]
            for member in connections.members:
                try:
                    answers.append(
                        {"institution": member.institution.hex(), **await query_member(session, member)}
                    )
                except Refused as refusal:
                    answers.append({"institution": member.institution.hex(), **_error_fields(refusal)})
        failures = [answer for answer in answers if "code" in answer]
        for failure in failures:
            report.note(_describe_failure(failure))
        return Answer(answers, format_answers(answers), ExitStatus.REFUSED if failures else ExitStatus.OK)

    return asyncio.run(_run_in_session(node_target, signer, run))


def _describe_failure(failure: dict[str, Any]) -> str:
    institution = failure.get("institution")  # for an unreachable node, the message already has its address
    return (
        f"no answer from {institution}: {failure['message']}"
        if institution
        else f"no answer: {failure['message']}"
    )


def _error_fields(refusal: Refused) -> dict[str, Any]:
    return {"code": refusal.code, "message": refusal.words}


tag_keys.add_to(app)
linking.add_to(app)
