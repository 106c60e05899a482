"""The routes that issue and verify SMART Health Cards, and that publish the issuer's keys and revocation lists."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from consilium.appkit import PUBLIC, Context, FhirOperation, Request, Response, Route
from consilium.applications.vaccination.database import keys
from consilium.applications.vaccination.database.cards import IssuedCard
from consilium.applications.vaccination.errors import BAD_TRUST_LIST
from consilium.applications.vaccination.formats.health_cards import inputs, jws, qr_codes, trust, verification
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.routes import issue_parameters
from consilium.applications.vaccination.routes.paths import patient_in_path
from consilium.applications.vaccination.routes.settings import Settings
from consilium.applications.vaccination.workflows.registry import DoseRegistry
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused

DEFINITION: Final = (
    "http://hl7.org/fhir/uv/smart-health-cards-and-links/OperationDefinition/patient-i-health-cards-issue"
)
CATCH_UP_TIMEOUT_S: Final = 5.0
PRESENTED_BYTES_MAX: Final = 1024 * 1024
NO_CACHE: Final = {"Cache-Control": "no-cache"}


class QrCode(msgspec.Struct, frozen=True):
    """The `shc:/` text of a QR code, and its image."""

    text: str
    png: bytes


class PrintableCard(msgspec.Struct, frozen=True):
    """A health card with the details that are needed to print it. `doses` lists the ids of its doses."""

    jws: str
    against: str
    performer: str
    doses: list[str]
    qr_codes: list[QrCode]


async def issue(context: Context, request: Request) -> Response:
    """Handle the FHIR operation `$health-cards-issue` by issuing cards for the patient's matching doses."""
    accounts, issued_cards = await _all_cards(context, request, issue_parameters.read(request))
    parameters = [{"name": "verifiableCredential", "valueString": card.jws} for card in issued_cards]
    response_fields = (
        {"parameter": [*parameters, *_resource_links(context, issued_cards)]} if issued_cards else {}
    )
    return Response({"resourceType": "Parameters", **response_fields}, patients=accounts)


async def printable(context: Context, request: Request) -> Response:
    """Return a patient's cards with their QR codes."""
    accounts, issued_cards = await _all_cards(context, request)
    registry = DoseRegistry(context)

    def draw(card: IssuedCard) -> PrintableCard:
        codes = [QrCode(text, qr_codes.image(text, "png")) for text in qr_codes.write(card.jws)]
        last_dose, dose_ids = card.doses[-1], [registry.id_of(dose).hex() for dose in card.doses]
        return PrintableCard(card.jws, last_dose.vaccination.label, last_dose.performer, dose_ids, codes)

    return Response(await asyncio.to_thread(lambda: [draw(card) for card in issued_cards]), patients=accounts)


async def download(context: Context, request: Request) -> Response:
    """Return a patient's cards as a file for a wallet."""
    accounts, issued_cards = await _all_cards(context, request)
    headers = {"Content-Disposition": f'attachment; filename="vaccinations{inputs.FILE_SUFFIX}"'}
    return Response(
        inputs.write_file([card.jws for card in issued_cards]), headers=headers, patients=accounts
    )


async def verify(context: Context, request: Request) -> dict[str, Any]:
    """Verify presented cards against the operator's trust list and this institution's own keys. Nothing is stored."""
    registry, now_s = DoseRegistry(context), context.session.clock_ms / 1000
    institution_name = context.institution_name(context.session.identity)
    presented = await asyncio.to_thread(inputs.read, request.body)
    revocation_ids = await asyncio.to_thread(_revocation_ids, presented)
    await registry.catch_up(revocation_ids)
    own_issuer = await registry.store.run(
        lambda transaction: _own_issuer(transaction, registry.iss, institution_name, revocation_ids)
    )

    def verify_body() -> dict[str, Any]:
        return verification.describe(
            presented, _load_trust_list(context) | {own_issuer.iss: own_issuer}, now_s
        )

    return await asyncio.to_thread(verify_body)


async def key_set(context: Context, request: Request) -> Response:
    """Return the public keys. The first request creates the signing key, so that verifiers can enrol it early."""
    registry = await _synced_registry(context)
    if not (published_keys := await registry.store.run(keys.published)):
        await registry.store.run(
            lambda transaction: keys.signing_key(transaction, context.session.clock_ms), write=True
        )
        published_keys = await registry.store.run(keys.published)
    return Response({"keys": [key.public.jwk() for key in published_keys]}, headers=NO_CACHE)


async def revocation_list(context: Context, request: Request) -> Response:
    """Return the revoked cards of one key."""
    registry = await _synced_registry(context)
    crl = await registry.store.run(lambda transaction: keys.revocation_list(transaction, request.path["kid"]))
    return Response(crl, headers=NO_CACHE)


async def _synced_registry(context: Context) -> DoseRegistry:
    """Return the dose registry after applying the certificate withdrawals that the ledger has recorded.

    If the node is down, skip that step, so that verifiers still get the keys and the last known revocation lists.
    """
    registry = DoseRegistry(context)
    with suppress(Refused, TimeoutError):
        async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
            await registry.catch_up()
    return registry


async def _all_cards(
    context: Context, request: Request, selection: issue_parameters.Selection | None = None
) -> tuple[list[bytes], list[IssuedCard]]:
    """Return a patient's accounts and cards. No card mixes accounts, because staff can undo a merge."""
    registry, issued_cards = DoseRegistry(context), list[IssuedCard]()
    async with registry.locked(await patient_in_path(context, request)) as accounts:
        for account in accounts:
            try:
                doses = await _attestable_doses(registry, account)
            except Refused as error:
                if account == accounts[0] or error.code not in ("gateway.denied", "gateway.reason_required"):
                    raise
                continue
            if selection is None:
                issued_cards += await registry.cards(doses)
            else:
                selected_doses = [dose for dose in doses if selection.includes(dose.vaccination)]
                issued_cards += await registry.cards(selected_doses, selection.identity_claims)
    return accounts, issued_cards


async def _attestable_doses(registry: DoseRegistry, account: bytes) -> list[Dose]:
    """Return a patient's doses, except those whose Immunization has since been withdrawn from the chart."""
    stored_doses = await registry.of_patient(account)
    try:
        chart = await registry.context.chart(account, "Immunization", permitted_only=True)
    except Refused as error:
        # A service needs only the route's permission. A single-patient token needs the SMART scope instead.
        if error.code != "gateway.out_of_scope" or registry.context.caller.patient is not None:
            raise
        return stored_doses
    completed_references = {
        f"Immunization/{immunization['id']}"
        for immunization in chart
        if immunization.get("status") == "completed"
    }
    return [dose for dose in stored_doses if not dose.source or dose.source in completed_references]


def _resource_links(context: Context, issued_cards: Sequence[IssuedCard]) -> list[dict[str, Any]]:
    return [
        {
            "name": "resourceLink",
            "part": [
                {"name": "vcIndex", "valueInteger": index},
                {"name": "bundledResource", "valueUri": f"resource:{position}"},
                {"name": "hostedResource", "valueUri": f"{context.fhir_url}/{dose.source}"},
            ],
        }
        for index, card in enumerate(issued_cards)
        for position, dose in enumerate(card.doses, start=1)
        if dose.source
    ]


def _revocation_ids(presented: inputs.Presented) -> set[str]:
    """Return the revocation ids that the cards claim, without verifying their signatures."""
    revocation_ids = set()
    for compact_jws in presented.cards:
        with suppress(Refused):  # The verification reports a malformed card.
            if revocation_id := jws.decode(compact_jws).rid:
                revocation_ids.add(revocation_id)
    return revocation_ids


def _own_issuer(
    transaction: DatabaseTransaction, iss: str, institution_name: str, revocation_ids: Collection[str]
) -> trust.Issuer:
    """Return this institution as an issuer, with revocation lists that cover only the given ids."""
    public_keys = [key.public for key in keys.published(transaction)]
    revoked_ids_by_key = keys.revoked_among(transaction, revocation_ids)
    revocation_lists = [
        trust.RevocationList(key.kid, "rid", key.crl_version or 0, revoked_ids_by_key.get(key.kid, []))
        for key in public_keys
    ]
    return trust.Issuer(iss, institution_name, public_keys, revocation_lists)


def _load_trust_list(context: Context) -> trust.TrustList:
    settings: Settings = context.settings
    issuers = trust.load(context.folder / settings.trust_list) if settings.trust_list else {}
    if trust.ANY_ISSUER in issuers:
        raise BAD_TRUST_LIST("trust_list must be a directory snapshot; list a key set under `trusted`")
    for issuer in settings.trusted:
        issuers |= trust.load(context.folder / issuer.keys, issuer.iss, issuer.name)
    return issuers


ROUTES: Final = (
    FhirOperation(
        "Patient/{id}/$health-cards-issue",
        issue,
        "issue",
        "Issue SMART Health Cards for a patient's certified doses.",
        definition=DEFINITION,
        is_read=True,
        patient_tokens=True,
    ),
    Route(
        "GET",
        "patients/{id}/cards",
        printable,
        "issue",
        "Get a patient's cards with their QR codes.",
        returns=list[PrintableCard],
    ),
    Route(
        "GET",
        "patients/{id}/cards/file",
        download,
        "issue",
        "Get a patient's cards as a file.",
        produces=inputs.MEDIA_TYPE,
    ),
    Route(
        "POST",
        "verifications",
        verify,
        "verify",
        "Verify a JWS, a card file or the text of QR codes.",
        accepts=("*/*",),
        is_read=True,
        bytes_max=PRESENTED_BYTES_MAX,
    ),
    Route(
        "GET", ".well-known/jwks.json", key_set, PUBLIC, "Get the keys that verify this institution's cards."
    ),
    Route(
        "GET",
        ".well-known/crl/{kid}.json",
        revocation_list,
        PUBLIC,
        "Get a key's revocation list.",
        returns=trust.RevocationList,
    ),
)
