"""`consilium consent`: grant, revoke and list a patient's consents."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import typer

from consilium.appkit.cli import completion, naming, options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.inputs import identity_id, open_wallet, purpose_code, time_from_now, when
from consilium.appkit.cli.nodes import Node, require_known
from consilium.appkit.cli.output import Answer, Report, example, table
from consilium.appkit.cli.parameters import option, variant
from consilium.appkit.cli.signing import Made, person, signed, unsigned
from consilium.cli.consent import fhir_files
from consilium.cli.consent.conditions import (
    ConsentRestrictions,
    Limits,
    custodian_clients,
    report_undelivered,
    require_institutions,
)
from consilium.cli.consent.linked_denials import LinkedAccount, sync_linked_accounts
from consilium.cli.consent.options import CategoryWallet, CheckOption
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.network.history import ConsentLine, consents_of
from consilium.client.operations.records import records
from consilium.client.pending_restrictions import PENDING_NOTICE, RestrictingSession, RestrictionPending
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.access.consent import Effect, Provision
from consilium.contracts.kernel.classes import GENERAL, NAMES
from consilium.contracts.people.identity import IDENTITIES, PRACTITIONER
from consilium.gateway.protocols.consent.description import (
    OTHER_DENIAL,
    PERSONAL_DENIAL,
    WITHOUT_END_MS,
    sentences,
)
from consilium.ingest.consent.fhir_import import Draft
from consilium.ledger.errors import Refused

ALL: Final = "all"

app = group()

DenyOption = Annotated[bool, option("--deny", "Deny access instead. A denial overrides every permission.")]


def _parse_end(text: str) -> int:
    """Parse an end time as `time_from_now` does, but treat the year 9999 as no expiry."""
    return consenting.FOREVER if text.startswith("9999-") else time_from_now(text)


def _describe_purposes(purposes: Sequence[str] | None) -> str:
    return ", ".join(purposes) if purposes else "every purpose"


def _describe_end(time_ms: int) -> str:
    return "it is revoked" if time_ms >= WITHOUT_END_MS else when(time_ms)


def _chosen_classes(
    classes: Annotated[
        list[str] | None,
        option(
            "--class NAME",
            f"A sensitivity category: {', '.join(NAMES.values())}, or all. Repeatable.",
            autocompletion=completion.classes,
            show_default="general; with --deny all",
        ),
    ] = None,
    deny: DenyOption = False,
) -> list[int] | None:
    return class_codes(classes or ([ALL] if deny else [NAMES[GENERAL]]))


def class_codes(names: Sequence[str]) -> list[int] | None:
    """Return the sorted codes of the named sensitivity categories, or None for all.

    Raises `Refused` (`cli.bad_value`).
    """
    if ALL in names:
        return None
    codes = {name: code for code, name in NAMES.items()}
    for name in names:
        if name not in codes:
            raise Refused(
                "cli.bad_value",
                f"{name[:100]!r} is not a sensitivity category: use one of {', '.join(codes)}, or {ALL}",
            )
    return sorted({codes[name] for name in names})


@app.command(
    "grant",
    epilog=example(
        "consilium consent grant --node demo/node-0 --wallet ada.wallet --grantee 'St. Anna' --until 30d"
    ),
)
@signed(by=person)
async def grant(
    session: Session,
    report: Report,
    grantee: Annotated[
        bytes,
        option(
            "--grantee NAME|ID", "An institution or practitioner: name, id or did:key.", parser=identity_id
        ),
    ],
    until: Annotated[
        int,
        variant(
            options.Until,
            "When the consent expires: 30d, 12h, a date (end of day, UTC), or 2026-12-31T18:00:00+01:00. "
            "Use 9999-12-31 for no expiry.",
            parser=_parse_end,
        ),
    ],
    purposes: Annotated[
        list[str] | None,
        option(
            "--purpose",
            "An HL7 PurposeOfUse code. Repeatable.",
            parser=purpose_code,
            show_default="TREAT; with --deny every purpose",
        ),
    ] = None,
    begin: Annotated[
        int | None,
        option("--from TIME", "When the consent takes effect.", parser=time_from_now, show_default="now"),
    ] = None,
    deny: DenyOption = False,
    transferable: Annotated[
        bool,
        option("--transferable", "Allow the grantee to delegate the consent one level (`delegation pass`)."),
    ] = False,
    classes: Annotated[Sequence[int] | None, Made(_chosen_classes)] = (GENERAL,),
    knowing: CategoryWallet = None,
    linked: LinkedAccount = None,
    limits: Limits = ConsentRestrictions(),  # noqa: B008
    custodian: options.Custodian = None,
    check: CheckOption = False,
    *,
    chosen: Node,
) -> Answer:
    """Grant access to a patient's records for given purposes and a limited time.

    The patient's wallet signs the consent. The command describes it in a sentence before signing.
    """
    purposes = purposes or (None if deny else ["TREAT"])
    effect: Effect = "deny" if deny else "permit"
    compartments: Sequence[bytes] | Literal["everything"] = consenting.EVERYTHING
    class_map = ClassMap(1, session.chain_id, session.identity, ())
    if classes is not None:
        category_map = class_map = await records.class_map_from(session, knowing or session.wallet)
        compartments = sorted(category_map.compartment(code) for code in classes)
    if begin is None:
        # Use block time: a fast local clock would create a consent that is not yet valid.
        begin = min(await session.tip_ms(), until - 1)
    await require_institutions(session, limits)
    condition = limits.condition(effect)
    provision = Provision(
        depth=0,
        effect=effect,
        actors=[grantee],
        purposes=purposes,
        compartments=None if compartments == consenting.EVERYTHING else list(compartments),
        not_before=begin,
        not_after=until,
        conditional=condition is not None,
    )
    conditions = () if condition is None else (condition,)
    draft = Draft(session.identity, session.identity, (provision,), conditions, transferable=transferable)
    description = sentences(draft, class_map, limits.references)
    if deny:
        grantee_identity = await session.state(IDENTITIES, grantee)
        is_person = grantee_identity is not None and grantee_identity.kind == PRACTITIONER
        description.append(PERSONAL_DENIAL if is_person else OTHER_DENIAL)
    category_names = [ALL] if classes is None else [NAMES[code] for code in classes]
    if check:
        return Answer({"says": description, "classes": category_names}, " ".join(description))
    report.note(naming.current().readable(" ".join(description)))
    missed_custodians: list[bytes] = []
    consent_id, commit = new_id(), None
    async with custodian_clients(session, custodian if conditions else None) as vaults:
        with suppress(RestrictionPending):
            _, commit = await consenting.grant_provisions(
                RestrictingSession(session) if deny else session,
                [provision],
                conditions=conditions,
                vaults=vaults,
                transferable=transferable,
                identifier=consent_id,
                on_undelivered=missed_custodians.extend,
            )
    undelivered = report_undelivered(report, missed_custodians)
    linked_results = await sync_linked_accounts(session, linked, report) if deny and commit else []
    return Answer(
        {
            "consent": consent_id.hex(),
            "patient": session.identity.hex(),
            "grantee": grantee.hex(),
            "purposes": purposes or [],
            "effect": effect,
            "classes": category_names,
            "says": description,
            "not_before_ms": begin,
            "not_after_ms": until,
            "transaction": commit and commit.id.hex(),
            "height": commit and commit.height,
            "pending": commit is None,
            "linked": linked_results,
            "undelivered": undelivered,
        },
        f"consent {consent_id.hex()}: {effect} {grantee.hex()} for {_describe_purposes(purposes)} "
        f"until {_describe_end(until)}, records: {', '.join(category_names)}"
        + ("" if commit else f"\n{PENDING_NOTICE}"),
    )


@app.command(
    "revoke", epilog=example("consilium consent revoke 77a1… --node demo/node-0 --wallet ada.wallet")
)
@signed(by=person)
async def revoke(
    session: Session,
    report: Report,
    consent: options.Consent,
    linked: LinkedAccount = None,
) -> Answer:
    """Revoke a consent. From that block on, it authorises no access and no release of records."""
    try:
        commit = await consenting.revoke(RestrictingSession(session), consent)
    except RestrictionPending:
        return Answer({"consent": consent.hex(), "pending": True}, PENDING_NOTICE)
    linked_results = await sync_linked_accounts(session, linked, report)
    return Answer(
        {
            "consent": consent.hex(),
            "transaction": commit.id.hex(),
            "height": commit.height,
            "revoked_ms": commit.time_ms,
            "linked": linked_results,
        },
        f"consent {consent.hex()} is revoked, at height {commit.height}",
    )


def _subject(
    patient: Annotated[bytes | None, variant(options.Patient, "The patient's (or a grantee's) id.")] = None,
    wallet_file: Annotated[
        Path | None, variant(options.Wallet, "The patient's wallet, instead of the id.")
    ] = None,
    passphrase_file: options.PassphraseFile = None,
) -> bytes:
    if patient is not None and wallet_file is None:
        return patient
    if wallet_file is not None and patient is None:
        return open_wallet(wallet_file, passphrase_file).identity
    raise typer.BadParameter("give either --patient or --wallet")


@app.command(
    "list",
    epilog=example(
        "consilium consent list --node demo/node-0 --patient 5b0c…",
        "consilium consent list --node demo/node-0 --wallet ada.wallet",
    ),
)
@unsigned
async def list_(session: Session, subject: Annotated[bytes, Made(_subject)]) -> Answer:
    """List the consents that a patient has granted, with their current status."""
    await require_known(session.rpc, subject)
    consents, time_ms = await consents_of(session.rpc, subject), await session.tip_ms()
    rows = [
        (
            consent.consent.hex(),
            consent.effect,
            consent.grantee.hex() if consent.grantee is not None else "anybody",
            _describe_purposes(consent.purposes),
            when(consent.not_before_ms),
            _describe_end(consent.not_after_ms),
            consent.standing(time_ms),
        )
        for consent in consents
    ]
    columns = ("consent", "effect", "grantee", "purposes", "from", "until", "standing")
    return Answer(
        [_value(consent, time_ms) for consent in consents], table(f"{len(consents)} consents", columns, rows)
    )


def _value(consent: ConsentLine, time_ms: int) -> dict[str, Any]:
    return {
        "consent": consent.consent.hex(),
        "patient": consent.patient.hex(),
        "grantee": consent.grantee.hex() if consent.grantee is not None else None,
        "purposes": list(consent.purposes),
        "effect": consent.effect,
        "compartments": None
        if consent.compartments is None
        else [compartment.hex() for compartment in consent.compartments],
        "not_before_ms": consent.not_before_ms,
        "not_after_ms": consent.not_after_ms,
        "granted_ms": consent.granted_ms,
        "revoked_ms": consent.revoked_ms,
        "standing": consent.standing(time_ms),
        "transaction": consent.transaction.hex(),
        "parent": None if consent.parent is None else consent.parent.hex(),
    }


fhir_files.join(app)
