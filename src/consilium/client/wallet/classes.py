"""The class map, which reveals the sensitivity category of each of a patient's compartments.

The chain holds only a commitment per compartment: a tagged hash of network, patient, compartment, category and a
blinding value that only the patient's wallet can derive. The class map opens all these commitments. The patient
gives it to authors, who verify it against the chain and reject the whole map if one entry is wrong.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.client.wallet.file import Wallet
from consilium.contracts.kernel.classes import (
    CLASSES,
    CLASSES_MAX,
    NAMES,
    ClassCode,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused

CLASS_MAP_VERSION: Final = 1

_COMMITMENT: Final = Tag("consilium/class-commitment/1")


class ClassEntry(codec.Wire, frozen=True):
    """The sensitivity category and blinding value that open one compartment's commitment."""

    compartment: codec.Bytes16
    class_code: ClassCode
    blinding: codec.Bytes32


class ClassMap(codec.Wire, frozen=True):
    """A patient's compartments with their sensitivity categories.

    It is secret, and shared only as the patient chooses.
    """

    version: codec.Uint
    chain_id: codec.Bytes32
    patient: codec.Bytes16
    entries: Annotated[tuple[ClassEntry, ...], msgspec.Meta(min_length=1, max_length=CLASSES_MAX)]

    def compartment(self, class_code: int) -> bytes:
        """Return the compartment of a sensitivity category. Raises Refused `records.unknown_class`."""
        for entry in self.entries:
            if entry.class_code == class_code:
                return entry.compartment
        raise Refused("records.unknown_class", NAMES.get(class_code, str(class_code)))

    def class_of(self, compartment: bytes) -> int | None:
        """Return a compartment's sensitivity category, or None if it is not in the map."""
        for entry in self.entries:
            if entry.compartment == compartment:
                return entry.class_code
        return None

    def __repr__(self) -> str:
        return f"ClassMap({self.patient.hex()})"


def class_commitment(
    chain_id: bytes, patient: bytes, compartment_id: bytes, class_code: int, blinding: bytes
) -> Digest:
    """Return the on-chain commitment that conceals a compartment's sensitivity category."""
    return _COMMITMENT.digest(codec.encode((chain_id, patient, compartment_id, class_code, blinding)))


def committed(chain_id: bytes, wallet: Wallet, compartment_id: bytes, class_code: int) -> Digest:
    """Return the category commitment for one of the wallet owner's compartments."""
    blinding = wallet.class_blinding(compartment_id)
    return class_commitment(chain_id, wallet.identity, compartment_id, class_code, blinding)


def class_map_of(
    chain_id: bytes, wallet: Wallet, compartments: Mapping[bytes, records.Compartment]
) -> ClassMap:
    """Recover a patient's class map from the wallet and the on-chain compartments.

    Raises Refused `records.class_map_wrong` if another wallet made a commitment.
    """
    entries = []
    for compartment_id in sorted(compartments):
        stored_commitment = compartments[compartment_id].class_commitment
        blinding = wallet.class_blinding(compartment_id)
        for category_code in CLASSES:
            if (
                class_commitment(chain_id, wallet.identity, compartment_id, category_code, blinding)
                == stored_commitment
            ):
                entries.append(ClassEntry(compartment_id, category_code, blinding))
                break
        else:
            raise Refused("records.class_map_wrong", compartment_id.hex())
    return ClassMap(CLASS_MAP_VERSION, chain_id, wallet.identity, tuple(entries))


def recommit_classes(chain_id: bytes, wallet: Wallet, known: ClassMap | Mapping[bytes, int]) -> list[bytes]:
    """Recompute the category commitments with a new wallet's blinding values, ordered by compartment id.

    `known` is a class map, or each compartment's category. Once the commitments are on the chain, the new wallet's
    recovery phrase can recover the class map.
    """
    if isinstance(known, ClassMap):
        known = {entry.compartment: entry.class_code for entry in known.entries}
    return [committed(chain_id, wallet, compartment, code) for compartment, code in sorted(known.items())]


def verify_class_map(
    class_map: ClassMap, chain_id: bytes, compartments: Mapping[bytes, records.Compartment]
) -> None:
    """Check that a class map opens exactly these compartments' commitments.

    Raises Refused `records.class_map_wrong`.
    """
    entries_by_compartment = {entry.compartment: entry for entry in class_map.entries}
    category_codes = {entry.class_code for entry in class_map.entries}
    is_complete = len(category_codes) == len(class_map.entries) and sorted(entries_by_compartment) == sorted(
        compartments
    )
    if class_map.version != CLASS_MAP_VERSION or class_map.chain_id != chain_id or not is_complete:
        raise Refused("records.class_map_wrong", class_map.patient.hex())
    for compartment_id, compartment in compartments.items():
        entry = entries_by_compartment[compartment_id]
        commitment = class_commitment(
            chain_id, class_map.patient, compartment_id, entry.class_code, entry.blinding
        )
        is_general = entry.class_code == CLASSES[0]
        if compartment.patient != class_map.patient or compartment.general != is_general:
            raise Refused("records.class_map_wrong", compartment_id.hex())
        if commitment != compartment.class_commitment:
            raise Refused("records.class_map_wrong", compartment_id.hex())
