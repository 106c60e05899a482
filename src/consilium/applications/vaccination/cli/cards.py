"""The `consilium vaccination` commands for SMART Health Cards. They import the JOSE library only when they run."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated, Any

import typer

from consilium.appkit import Answer, ExitStatus, argument, example, one_line, option, reported, wall_ms
from consilium.client import named_file, read_given
from consilium.formats import text_files
from consilium.ledger.api import Refused


@reported
def verify(
    cards: Annotated[
        list[str],
        argument("CARD...", "A file, the scanned text of each QR code, a JWS, or - for standard input."),
    ],
    trust_list: Annotated[
        Path,
        option(
            "--trust FILE",
            "The trusted keys: a VCI directory snapshot, or one issuer's jwks.json.",
            envvar="CONSILIUM_CARD_TRUST_LIST",
        ),
    ],
    issuer: Annotated[
        str | None,
        option("--issuer URL", "The issuer to whom the jwks.json belongs.", show_default="not checked"),
    ] = None,
    revocation_lists: Annotated[
        list[Path] | None,
        option("--crl FILE", "A revocation list. Repeatable.", show_default="crl/KID.json beside jwks.json"),
    ] = None,
    link: Annotated[
        str | None,
        option("--link LINK", "The SMART Health Link, or its key, that decrypts CARD. A file may hold it."),
    ] = None,
) -> Answer:
    """Verify SMART Health Cards of any issuer offline. Exits with 1 unless every card is valid.

    The command takes keys and revocation lists only from the trust list, and opens no address.
    """
    from consilium.applications.vaccination.formats.health_cards import inputs, trust, verification

    issuers = trust.load(trust_list, issuer, crls=revocation_lists or ())
    key = None if link is None else text_files.decode(_content(link, inputs.INPUT_BYTES_MAX))
    contents = [_content(card_argument, inputs.INPUT_BYTES_MAX) for card_argument in cards]
    presented_cards = inputs.read_all(contents, key)
    json_output = verification.describe(presented_cards, issuers, wall_ms() / 1000)
    if trust.ANY_ISSUER in issuers and presented_cards.cards:
        json_output["note"] = "The issuer's address was not checked. Pass --issuer to tie the keys to it."
    is_valid = bool(presented_cards.cards) and all(card["status"] == "valid" for card in json_output["cards"])
    return Answer(
        json_output,
        "\n".join(map(one_line, _lines(json_output))),
        ExitStatus.OK if is_valid else ExitStatus.REFUSED,
    )


def _content(file_or_text: str, bytes_max: int) -> bytes:
    """Return the content of the file that an argument names, or else the argument itself."""
    if file_or_text == "-":
        return sys.stdin.buffer.read(bytes_max + 1)
    if (path := named_file(file_or_text)) is not None:
        return read_given(path, bytes_max)
    if len(file_or_text) < 43 or file_or_text.endswith(
        (".txt", ".json", ".smart-health-card")
    ):  # A link's key is the shortest.
        raise Refused("cli.unreadable", f"{file_or_text}: there is no such file")
    return file_or_text.encode(errors="replace")


def _lines(json_output: dict[str, Any]) -> list[str]:
    lines = []
    for card in json_output.get("cards", ()):
        lines.append("VALID" if card["status"] == "valid" else f"NOT VALID: {card['reason']}")
        if "iss" in card:
            lines.append(f"Issuer: {card.get('issuer', '')} {card['iss']}")
        lines += _content_lines(card) if "resources" in card else []
    if "content" in json_output:
        lines += ["DECRYPTED, NOT SIGNED", *_content_lines(json_output["content"])]
    if "link" in json_output:
        lines.append(f"Link to {json_output['link']['url']}")
    return [*lines, *filter(None, [json_output.get("note")])]


def _content_lines(content: dict[str, Any]) -> list[str]:
    patient = content["patient"]
    lines = [] if patient is None else [f"Patient: {patient['name']}, born {patient['born'] or 'unknown'}"]
    for dose in content["doses"]:
        vaccine = f"{', '.join(dose['against']) or dose['system']} ({dose['code']})"
        remark = " (subpotent)" if dose["subpotent"] else ""
        lines.append(f"{dose['date']}: {vaccine}, lot {dose['lot'] or 'unknown'}, {dose['status']}{remark}")
    counts = ", ".join(f"{count} {resource_type}" for resource_type, count in content["resources"].items())
    return [*lines, f"Resources: {counts}"]


def register(app: typer.Typer) -> None:
    """Add the commands to the application's group."""
    app.command(
        "verify",
        epilog=example(
            "consilium vaccination verify ada.smart-health-card --trust vci_snapshot.json",
            "consilium vaccination verify scan.txt --trust jwks.json --issuer https://issuer.example",
        ),
    )(verify)
