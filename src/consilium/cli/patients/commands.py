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
from consilium.cli.patients import linking, tag_keys
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Found, Member, Shown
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
        raise Refused("codec.malformed", f"this is not a sign-up code: {error}") from None


@app.command(
    "enrol", epilog=example("consilium patients enrol --node demo/node-0   # then scan the code, or paste it")
)
@signed(by=institution)
async def enrol(session: Session, code: Annotated[dict[str, str], Made(_signed_up)]) -> Answer:
    """Enrol a patient who created a wallet in the portal, using the sign-up code that the portal shows."""
    who = (await records.enrol_signed(session, code)).hex()
    return Answer({"identity": who}, f"patient {who} is enrolled")


@app.command("wallets", epilog=example("consilium patients wallets --node demo/node-0"))
@reported
def wallets(node: options.NodeFolder) -> Answer:
    """List the wallets that this institution manages in its database, oldest first.

    Each name begins with the patient's id. The node need not be running.
    """
    config = node_config(node)
    store = open_managed_wallets(config, passphrase)
    with store.database:
        found = sorted((one.added_ms, one.name, one.identity) for one in store.all())
    folder = folder_of(config) or Path()
    values = [
        {"patient": identity.hex(), "wallet": str(folder / name), "added_ms": added_ms}
        for added_ms, name, identity in found
    ]
    return Answer(values, "\n".join(name for _, name, _ in found))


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
    text = _typed(shown, file, "Card, one-time key, id, or national identifier (us-ssn:…)")
    if shown is not None and _is_number(text):
        raise Refused(
            "cli.bad_value",
            "give a national identifier on standard input, because other users can see arguments",
        )
    number = _number(text) if _is_number(text) else None
    chosen = target(node)
    who = anybody(chosen, wallet_file, speaks_for, passphrase_file)
    needs_others = number is not None or _is_key(text)
    targets = institution_targets(institution, chosen) if needs_others else []

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, targets) as asked:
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
                "patients.bad_card",
                "too short for a card; a national identifier needs its scheme as a prefix, as in us-ssn:…",
            )
        return await patients.read_card(session, text)
    identity = identity_id(text)
    if (await session.identity_of(identity)).kind != "patient":
        raise Refused("records.not_a_patient", identity.hex())
    return Shown(identity, False, "an id alone does not prove who is presenting it")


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
        "why": "an identifier does not prove who is presenting it: compare name and birth date with the records",
        "unanswered": missing,
    }
    lines = [
        f"patient {one.patient.hex()}, registered by {', '.join(where.hex() for where in one.institutions)}"
        for one in found.matches
    ]
    if len(found.matches) > 1:
        lines.append(
            "several accounts have this identifier: confirm which is the patient's before you record anything"
        )
    lines.append(str(value["why"]) if found.matches else "no patient is registered with this identifier")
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
    agreed: Annotated[AgreeingParty, option("--agreed", "Who agreed to the registration.")],
    file: NumberFile = None,
    institution: Institutions = None,
) -> Answer:
    """Make a patient of the node's institution discoverable by a national identifier, such as `us-ssn:…`.

    The identifier is read from standard input or --file. It is never stored: the node keeps only a keyed hash that
    several institutions must compute together.
    """
    number = _number(_typed(None, file, "National identifier (us-ssn:…)"))
    chosen = target(node)
    who = Signer(chosen.institution())
    targets = institution_targets(institution, chosen)

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, targets) as asked:
            await patients.register(session, patient, number, asked.members, agreed=agreed.value)
        value = {"patient": patient.hex(), "scheme": number.scheme}
        return Answer(value, f"patient {patient.hex()} can now be found by their {number.scheme} identifier")

    return asyncio.run(_with(chosen, who, run))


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
    text = patients.card(session, ttl_ms=valid, reader=for_, now_ms=await quorum_clock_time(session))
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
    """List who found you by your national identifier, according to each institution's log."""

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
    """Remove your national identifiers from patient discovery at all queried institutions."""

    async def ask(session: Session, member: Member) -> dict[str, Any]:
        return {"numbers": await patients.withdraw(session, member)}

    def show(answers: Sequence[dict[str, Any]]) -> Any:
        return f"identifiers removed: {sum(one.get('numbers', 0) for one in answers)}"

    return _ask_each(report, node, wallet_file, speaks_for, passphrase_file, institution, ask, show)


# --- shared code ------------------------------------------------------------------------------------------------------


def _typed(argument: str | None, file: Path | None, what: str) -> str:
    """Read input from the argument, the file or standard input, prompting on a terminal."""
    if argument is not None and file is not None:
        raise typer.BadParameter("give either --file or an argument, not both")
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
        raise Refused(
            "patients.unknown_scheme", "put the identifier's scheme before the number, as in us-ssn:…"
        )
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
    """Query each institution as the wallet's patient. If one fails, report it and exit with status 1."""
    chosen = target(node)
    who = person(chosen, wallet_file, speaks_for, passphrase_file)
    targets = institution_targets(institution, chosen)

    async def run(session: Session) -> Answer:
        async with connect_institutions(session, targets) as asked:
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
    where = one.get("institution")  # for an unreachable node, the message already has its address
    return f"no answer from {where}: {one['message']}" if where else f"no answer: {one['message']}"


def _why(refusal: Refused) -> dict[str, Any]:
    return {"code": refusal.code, "message": refusal.words}


tag_keys.join(app)
linking.join(app)
