"""`consilium patients`: find a patient whom this institution has never seen, and let one be found."""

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
from consilium.appkit.cli.durations import desk_time
from consilium.appkit.cli.inputs import duration, identity_id, wall_ms, when
from consilium.appkit.cli.output import Answer, ExitStatus, Report, example, table
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported
from consilium.appkit.cli.signing import Made, Signer, anybody, institution, person, signed
from consilium.cli.context.institutions import Agreed, asked_institutions, institution_targets
from consilium.cli.context.nodes import Target, target
from consilium.cli.patients import linking, tag_keys
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Found, Member, Shown
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.user_files import free_path
from consilium.client.wallet import cards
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
        "The node of an institution to ask; may be given again.",
        show_default="those of the configuration, or else all, through --node",
    ),
]
NumberFile = Annotated[
    Path | None,
    option("--file FILE", "Where what was typed or scanned stands.", show_default="standard input"),
]


def _signed_up(
    code: Annotated[
        str | None, argument("CODE", "The code.", show_default="read from --file or standard input")
    ] = None,
    file: NumberFile = None,
) -> dict[str, str]:
    typed = _typed(code, file, "Sign-up code").encode()
    refuse_repeated(typed, "the sign-up code")
    try:
        return msgspec.json.decode(typed, type=dict[str, str])
    except msgspec.DecodeError as error:
        raise Refused("codec.malformed", f"this is no sign-up code: {error}") from None


@app.command(
    "enrol", epilog=example("consilium patients enrol --node demo/node-0   # then scan the code, or paste it")
)
@signed(by=institution)
async def enrol(session: Session, code: Annotated[dict[str, str], Made(_signed_up)]) -> Answer:
    """Enrol somebody who made a wallet in the portal, by the sign-up code that their page shows."""
    who = (await records.enrol_signed(session, code)).hex()
    return Answer({"identity": who}, f"patient {who} is enrolled")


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
            "What the patient shows. A number is never an argument: others of this machine could read it.",
            show_default="read from --file or standard input",
        ),
    ] = None,
    file: NumberFile = None,
    institution: Institutions = None,
    wallet_file: options.Signer = None,
    speaks_for: options.As = None,
    passphrase_file: options.PassphraseFile = None,
) -> Answer:
    """Find a patient by a card, a one-time key, or an official number such as `gb-nhs:943 476 5919`.

    A card or key shows that the patient is there; a number does not. No institution learns the number, and each logs
    the question. Nobody found is an answer, with status 0: look who did not answer.
    """
    text = _typed(shown, file, "Card, one-time key, id, or number (us-ssn:…)")
    if shown is not None and _is_number(text):
        raise Refused("cli.bad_value", "give a number on standard input: arguments can be read by others")
    number = _number(text) if _is_number(text) else None
    chosen = target(node)
    who = anybody(chosen, wallet_file, speaks_for, passphrase_file)
    needs_others = number is not None or _is_key(text)
    targets = institution_targets(institution, chosen) if needs_others else []

    async def run(session: Session) -> Answer:
        async with asked_institutions(session, targets) as asked:
            if number is not None:
                found = await patients.find(session, number, asked.members, partial=True)
                return _found_answer(found, asked.silent)
            if _is_key(text):
                return _shown_answer(await patients.take_card(session, text, asked.members))
            return _shown_answer(await _shown(session, text))

    return asyncio.run(_with(chosen, who, run))


async def _shown(session: Session, text: str) -> Shown:
    if not (text.startswith("did:") or re.fullmatch(r"[0-9a-fA-F]{32}", text)):
        if len(text) < cards.CARD_CHARS:
            raise Refused(
                "patients.bad_card", "too short for a card; a number has its kind before it, as in us-ssn:…"
            )
        return await patients.read_card(session, text)
    identity = identity_id(text)
    if (await session.identity_of(identity)).kind != "patient":
        raise Refused("records.not_a_patient", identity.hex())
    return Shown(identity, False, "an id alone does not show who brings it")


def _shown_answer(found: Shown) -> Answer:
    value = {"patient": found.patient.hex(), "verified": found.verified, "why": found.why}
    word = "present" if found.verified else "NOT verified"
    return Answer(value, f"patient {found.patient.hex()}, {word}: {found.why}")


def _found_answer(found: Found, silent: Sequence[tuple[str, Refused]]) -> Answer:
    missing = [{"institution": one.institution.hex(), **_why(one.refusal)} for one in found.faults]
    missing += [{"node": url, **_why(refusal)} for url, refusal in silent]
    value = {
        "patients": [
            {"patient": one.patient.hex(), "registered_by": [where.hex() for where in one.institutions]}
            for one in found.matches
        ],
        "verified": False,
        "why": "a number does not show who brings it: compare name and birth date with the records",
        "unanswered": missing,
    }
    lines = [
        f"patient {one.patient.hex()}, registered by {', '.join(where.hex() for where in one.institutions)}"
        for one in found.matches
    ]
    if len(found.matches) > 1:
        lines.append("several accounts have this number: find out which is whose before you record anything")
    lines.append(str(value["why"]) if found.matches else "nobody is registered with this number")
    lines += [_missing(one) for one in missing]
    return Answer(value, "\n".join(lines))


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
    agreed: Annotated[Agreed, option("--agreed", "Who agreed to it.")],
    file: NumberFile = None,
    institution: Institutions = None,
) -> Answer:
    """Let a patient whom the node's institution enrolled be found by an official number, such as `us-ssn:…`.

    The number is read from standard input or --file. It is stored nowhere: the node keeps a hash that takes several
    institutions to compute.
    """
    number = _number(_typed(None, file, "Official number (us-ssn:…)"))
    chosen = target(node)
    who = Signer(chosen.institution())
    targets = institution_targets(institution, chosen)

    async def run(session: Session) -> Answer:
        async with asked_institutions(session, targets) as asked:
            await patients.register(session, patient, number, asked.members, agreed=agreed.value)
        value = {"patient": patient.hex(), "scheme": number.scheme}
        return Answer(value, f"patient {patient.hex()} is found by the number, {number.scheme}")

    return asyncio.run(_with(chosen, who, run))


@app.command("forget", epilog=example("consilium patients forget --node demo/node-0 --patient 5b0c…"))
@signed(by=lambda node: Signer(node.institution()))
async def forget(session: Session, patient: options.Patient) -> Answer:
    """Let a patient be found at the node's institution no more."""
    count = await patients.forget(session, patient)
    return Answer(
        {"patient": patient.hex(), "numbers": count}, f"{patient.hex()}: numbers forgotten: {count}"
    )


# --- what patients do -----------------------------------------------------------------------------------------------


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
    valid: Annotated[int, option("--valid TIME", "For how long, up to 10m.", parser=duration)] = "10m",  # type: ignore[assignment]
    picture: Annotated[
        Path | None, option("--picture FILE", "The QR code as .png or .svg.", parser=free_path)
    ] = None,
) -> Answer:
    """Show at a desk that you are there: a QR code to scan, and a one-time key to type."""
    text = patients.card(session, ttl_ms=valid, reader=for_, now_ms=await desk_time(session))
    try:
        key, problem = await patients.leave_card(session, text), None
    except Refused as refusal:
        key, problem = None, refusal
    until_ms = cards.read_card(text).not_after_ms
    value = {"patient": session.identity.hex(), "card": text, "key": key, "not_after_ms": until_ms}
    said = f"one-time key: {key}" if problem is None else f"no one-time key: {problem.words}"
    if picture is not None:
        qr.draw(text, picture)
    return Answer(value, Group(qr.shown(text), Text(f"{text}\n{said}\nuntil {when(until_ms)}")))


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
    """List who looked for you by a number, and found you, as each institution's log has it."""

    async def ask(session: Session, member: Member) -> dict[str, Any]:
        found = await patients.seen(session, member)
        lines = [
            {"time_ms": one.time_ms, "institution": one.institution.hex(), "asker": one.asker.hex()}
            for one in found.lines
        ]
        return {"numbers": found.numbers, "lines": lines}

    def show(answers: Sequence[dict[str, Any]]) -> Any:
        rows = [
            (one["institution"], when(line["time_ms"]), line["institution"], line["asker"])
            for one in answers
            for line in one.get("lines", [])
        ]
        return table(f"found {len(rows)} times", ("at", "when", "by institution", "by"), rows)

    return _ask_each(report, node, wallet_file, speaks_for, passphrase_file, institution, ask, show)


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
    """Be found by no number any more, at all institutions that are asked."""

    async def ask(session: Session, member: Member) -> dict[str, Any]:
        return {"numbers": await patients.withdraw(session, member)}

    def show(answers: Sequence[dict[str, Any]]) -> Any:
        return f"numbers forgotten: {sum(one.get('numbers', 0) for one in answers)}"

    return _ask_each(report, node, wallet_file, speaks_for, passphrase_file, institution, ask, show)


# --- inside ---------------------------------------------------------------------------------------------------------


def _typed(argument: str | None, file: Path | None, what: str) -> str:
    """From the argument, the file, or standard input, where somebody at a terminal is asked."""
    if argument is not None and file is not None:
        raise typer.BadParameter("give either --file or what the patient shows")
    if argument is not None:
        text = argument
    elif file is not None:
        text = read_edited(file, INPUT_CHARS_MAX).decode("utf-8", "replace")
    elif sys.stdin.isatty():
        text = str(typer.prompt(what, err=True))
    else:
        text = sys.stdin.read(INPUT_CHARS_MAX)
    if not text.strip():
        raise Refused("cli.bad_value", "nothing was typed or scanned")
    return text.strip()


def _is_number(text: str) -> bool:
    return re.match(r"[A-Za-z]{2}-[A-Za-z-]+\s*:", text) is not None


def _is_key(text: str) -> bool:
    return len(re.sub(r"[\s-]+", "", text)) == cards.KEY_CHARS


def _number(text: str) -> OfficialNumber:
    scheme, colon, written = text.partition(":")
    if not colon:
        raise Refused("patients.unknown_scheme", "write the kind before the number, as in us-ssn:…")
    return official_number(scheme, written)


async def _with(node: Target, who: Signer, run: Callable[[Session], Awaitable[Answer]]) -> Answer:
    async with node.connect() as (rpc, genesis):
        return await run(Session(rpc, genesis, who.wallet, clock_ms=wall_ms, sender=who.speaks_for))


def _ask_each(
    report: Report,
    node: str,
    wallet_file: Path,
    speaks_for: bytes | None,
    passphrase_file: Path | None,
    institution: Sequence[str] | None,
    ask: Callable[[Session, Member], Awaitable[dict[str, Any]]],
    show: Callable[[Sequence[dict[str, Any]]], Any],
) -> Answer:
    """Ask each institution as the wallet's patient. One that does not answer is named, and the command ends with 1."""
    chosen = target(node)
    who = person(chosen, wallet_file, speaks_for, passphrase_file)
    targets = institution_targets(institution, chosen)

    async def run(session: Session) -> Answer:
        async with asked_institutions(session, targets) as asked:
            answers = [{"node": url, **_why(refusal)} for url, refusal in asked.silent]
            for member in asked.members:
                try:
                    answers.append({"institution": member.institution.hex(), **await ask(session, member)})
                except Refused as refusal:
                    answers.append({"institution": member.institution.hex(), **_why(refusal)})
        missing = [one for one in answers if "code" in one]
        for one in missing:
            report.note(_missing(one))
        return Answer(answers, show(answers), ExitStatus.REFUSED if missing else ExitStatus.OK)

    return asyncio.run(_with(chosen, who, run))


def _missing(one: dict[str, Any]) -> str:
    where = one.get("institution")  # what says that a node is silent names its address
    return f"no answer from {where}: {one['message']}" if where else f"no answer: {one['message']}"


def _why(refusal: Refused) -> dict[str, Any]:
    return {"code": refusal.code, "message": refusal.words}


tag_keys.join(app)
linking.join(app)
