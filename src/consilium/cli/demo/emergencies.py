"""Steps of the full demo (`proofs`): consent for sensitive records, and two-person break-glass access."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from consilium.client.operations.consent import consent as consenting, emergency
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records as recording
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.runtime.clock import wall_ms
from consilium.testkit.local_cluster import LocalCluster

HOUR_MS = 3_600 * 1_000
NODES = 4
ISSUERS = (2, 3)
"""The institutions of a local cluster that issue credentials."""

Ask = Callable[[Session, str, tuple[bytes, ...], bool], Awaitable[int]]
"""Requests records for a purpose, checks the expected decision, and returns how many matched the originals."""
Say = Callable[[str], None]


@dataclass(frozen=True)
class Ward:
    """Two practitioners of one institution, with licences that another institution issued and bound to their keys."""

    institution: int
    lee: Wallet
    kim: Wallet
    licences: tuple[bytes, bytes]


async def consent_to_sensitive(
    owner: Session, reader: Session, sensitive: tuple[bytes, ...], ask: Ask, say: Say
) -> int:
    """Show that sensitive records need a consent for their own compartments. Return the number of records read."""
    opened = await owner.state(records.PATIENTS, owner.identity)
    compartments = list(opened.compartments) if opened is not None else []
    known = {one: await owner.state(records.COMPARTMENTS, one) for one in compartments}
    general = [one for one, value in known.items() if value is not None and value.general]
    wanted = []
    for record in sensitive:
        entry = await owner.state(records.RECORDS, record)
        wanted += [] if entry is None else [entry.compartment, *entry.also]
    now_ms = wall_ms()

    async def permit(places: list[bytes]) -> bytes:
        consent, _ = await consenting.grant(
            owner,
            reader.identity,
            ["TREAT"],
            not_before_ms=now_ms - HOUR_MS,
            not_after_ms=now_ms + HOUR_MS,
            compartments=places,
        )
        return consent

    first = await permit(general)
    say("  the patient consents to the general category only; a request for the sensitive records:")
    await ask(reader, "TREAT", sensitive, False)
    second = await permit(list(dict.fromkeys(wanted)))
    say(
        "  the patient consents to these compartments too; on the next request, two custodians decrypt them "
        "together:"
    )
    identical = await ask(reader, "TREAT", sensitive, True)
    for consent in (first, second):
        await consenting.revoke(owner, consent)
    return identical


async def staff(cluster: LocalCluster, institution: int) -> Ward:
    """Enrol two practitioners, with licences from an institution that does not employ them."""
    issuer = cluster.session(next(one for one in ISSUERS if one != institution))
    people, licences = [], []
    for name in ("lee", "kim"):
        wallet = Wallet.create(name, "practitioner")
        await recording.enrol(cluster.session(institution), "practitioner", wallet)
        not_after_ms = await issuer.tip_ms() + 24 * HOUR_MS
        licence, _ = await credentials.issue(issuer, wallet.identity, "licence", not_after_ms, holder=wallet)
        people.append(wallet)
        licences.append(licence)
    return Ward(institution, people[0], people[1], (licences[0], licences[1]))


async def break_glass(
    cluster: LocalCluster, patient: bytes, ward: Ward, wanted: tuple[bytes, ...], ask: Ask, say: Say
) -> tuple[int, int]:
    """Show break-glass access: denial without consent, a two-person declaration, patient notification and review.

    Returns the number of records read and the number of notifications to the patient.
    """
    clinician = cluster.session(ward.institution, ward.lee)
    say(f"  a clinician of institution {ward.institution + 1} requests emergency access without consent:")
    await ask(clinician, emergency.PURPOSE, wanted, False)
    glass, _ = await emergency.declare(
        clinician,
        patient,
        "danger-to-life",
        ward.licences[0],
        await clinician.tip_ms() + HOUR_MS,
        second=ward.kim,
        second_credential=ward.licences[1],
    )
    say(
        f"  two licensed clinicians break the glass ({glass.hex()[:8]}…), each with their own key; the next "
        "request:"
    )
    identical = await ask(clinician, emergency.PURPOSE, wanted, True)
    reviewer = (ward.institution + 1) % NODES
    await emergency.review(cluster.session(reviewer), glass, "justified")
    told = await emergency.notices_of(cluster.clients[reviewer], patient)
    say(
        f"  the patient was notified {len(told)} times; institution {reviewer + 1} has reviewed it: justified"
    )
    return identical, len(told)
