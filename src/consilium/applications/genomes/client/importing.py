"""Record a genome in a patient's chart, replacing the one that the institution recorded before.

The ids of an import's bundle and records are derived from the institution's wallet. The institution can therefore
recognise its earlier imports without decrypting anything, and to everybody else the ids look random.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import msgspec

from consilium.applications.genomes.errors import NO_BASIS, TOO_LARGE
from consilium.applications.genomes.formats import fhir
from consilium.applications.genomes.formats.splitting import Split, split
from consilium.applications.genomes.model.calling import Call
from consilium.applications.genomes.model.naming import RegionName, label_of
from consilium.applications.genomes.model.panel import Panel
from consilium.client import (
    ClassMap,
    HeaderFields,
    Payload,
    RecordLine,
    Session,
    corrections,
    files,
    general_compartment,
    import_records,
    lacks_reason,
    new_id,
    own_id,
    records_of,
    require_not_erased,
)
from consilium.contracts.api import classes
from consilium.formats import dates

RECORD_BYTES_MAX: Final = 3 * 1024 * 1024
"""Readers decrypt a record of this size in memory. A larger remainder is uploaded as a stream."""
PADDING_RECORDS_MAX: Final = 12
"""A random number of empty records keeps the size of the bundle from showing that it is a genome."""
PADDING_TYPE: Final = "application/vnd.consilium.padding"

_GZIP: Final = "application/gzip"
_LABELS: Final = ("R", fhir.SENSITIVITY)
_CLASSES: Final = (classes.GENETICS,)


@dataclass(frozen=True, slots=True)
class ImportedGenome:
    """The result of an import.

    Attributes:
        lines: The number of lines in each region.
        is_new: False if the institution's current genome of this patient already had the same content.
    """

    calls: Sequence[Call]
    lines: Mapping[str, int]
    remainder_lines: int
    is_new: bool


class _Ids(NamedTuple):
    """Derives the ids of one import from `genome`, which is the id of the remainder's record."""

    session: Session
    genome: bytes

    def of(self, part: str) -> bytes:
        """Return the id of a named part."""
        return own_id(self.session.wallet, f"genomes.{part}", self.session.chain_id, self.genome)


async def import_genome(
    session: Session, patient: bytes, path: Path, panel: Panel, class_map: ClassMap | None = None
) -> ImportedGenome:
    """Split a VCF by the panel's regions, call its phenotypes, and record everything in the category `genetics`.

    Nothing is recorded unless the whole file is valid. Importing the same file again changes nothing.

    Args:
        session: The session of the institution that writes the records.
        patient: The patient's id.
        path: The patient's VCF or BCF file on GRCh38.
        panel: The panel.
        class_map: The patient's category map. Without it, the records are filed under all sensitive categories.

    Returns:
        The phenotypes and the number of lines in each region.

    Raises:
        Refused: `genomes.no_basis`, `genomes.too_large`, `genomes.bad_panel`, `erasure.erased`, as `call_file`, and
            as `records.import_records`.
    """
    await require_not_erased(session, patient)
    await general_compartment(session, patient)
    if await lacks_reason(session, session.identity, patient):
        raise NO_BASIS(patient.hex())
    with TemporaryDirectory(prefix="consilium-genome-") as folder:
        parts = await asyncio.to_thread(split, path, panel, Path(folder))
        regions = {name: await asyncio.to_thread(_read_small, file) for name, file in parts.regions.items()}
        if large := [name for name, data in regions.items() if not data]:
            raise TOO_LARGE(f"the region {large[0]} has more than {RECORD_BYTES_MAX} bytes after compression")
        earlier, outdated = _current_import(session, await records_of(session.rpc, patient))
        is_new = earlier is None or earlier.of(parts.digest.hex()) not in outdated
        if is_new:
            ids, payloads = await _remainder(session, patient, parts.remainder, class_map)
            source = fhir.Provenance(patient, dates.format_instant(session.clock_ms), panel.digest)
            payloads |= _gene_payloads(ids, regions, parts.calls, source)
            await _record(ids, patient, parts, payloads, earlier, outdated, class_map)
    return ImportedGenome(parts.calls, parts.lines, parts.remainder_lines, is_new)


def _read_small(path: Path) -> bytes:
    """Return a file's content, or nothing if it is too large for a bundle."""
    return path.read_bytes() if path.stat().st_size <= RECORD_BYTES_MAX else b""


def _current_import(session: Session, lines: Sequence[RecordLine]) -> tuple[_Ids | None, set[bytes]]:
    """Return the institution's newest complete import, and those of its records that nothing has replaced."""
    own = [one for one in lines if one.author == session.identity]
    bundles = {one.bundle for one in own if one.visible}
    for line in sorted(own, key=lambda one: one.anchored_ms, reverse=True):
        ids = _Ids(session, line.record)
        if (bundle := ids.of("bundle")) in bundles:
            current = (one for one in own if one.visible and one.later is None)
            return ids, {one.record for one in current if one.bundle == bundle or one is line}
    return None, set()


async def _remainder(
    session: Session, patient: bytes, path: Path, class_map: ClassMap | None
) -> tuple[_Ids, dict[str, Payload]]:
    """Return the import's ids and the remainder's payload. A large remainder is uploaded now, and has no payload."""
    header = HeaderFields("Binary", "other-variants.vcf.gz", _GZIP, labels=_LABELS)
    if data := await asyncio.to_thread(_read_small, path):
        ids = _Ids(session, new_id())
        return ids, {"remainder": Payload(data, header, _CLASSES, ids.genome)}
    sent = await files.send(session, patient, path, header, classes=_CLASSES, class_map=class_map)
    return _Ids(session, sent.record), {}


def _gene_payloads(
    ids: _Ids, regions: Mapping[str, bytes], calls: Sequence[Call], source: fhir.Provenance
) -> dict[str, Payload]:
    """Return the variants and Observations of each region by the name of the part."""
    payloads = {}
    for name, data in regions.items():
        url, labels = RegionName(ids.genome, name).url, (*_LABELS, label_of(name))
        header = HeaderFields("Binary", f"{name}.vcf.gz", _GZIP, url, labels=labels)
        payloads[f"region {name}"] = Payload(data, header, _CLASSES, ids.of(f"region {name}"))
    for call in calls:
        genotype = fhir.genotype(call, secrets.token_hex(16), source)
        phenotype = fhir.phenotype(call, secrets.token_hex(16), genotype["id"], source)
        for part, resource in ((f"genotype {call.gene}", genotype), (f"phenotype {call.gene}", phenotype)):
            labels = (*_LABELS, label_of(call.gene))
            header = HeaderFields("Observation", resource["id"], "application/fhir+json", labels=labels)
            payloads[part] = Payload(msgspec.json.encode(resource), header, _CLASSES, ids.of(part))
    return payloads


async def _record(
    ids: _Ids,
    patient: bytes,
    parts: Split,
    payloads: Mapping[str, Payload],
    earlier: _Ids | None,
    outdated: set[bytes],
    class_map: ClassMap | None,
) -> None:
    """Anchor the payloads with padding in random order, and let them replace the `outdated` records."""
    replaced: dict[bytes, bytes] = {}
    if earlier is not None:
        pairs = {ids.genome: earlier.genome, **{ids.of(part): earlier.of(part) for part in payloads}}
        replaced = {new: old for new, old in pairs.items() if old in outdated}
    leftover = outdated.difference(replaced.values())
    count = max(len(leftover), 1 + secrets.randbelow(PADDING_RECORDS_MAX))
    # The id of one padding record depends on the content, so that a repeated import can be recognised.
    padding = [ids.of(parts.digest.hex()), *(new_id() for _ in range(count - 1))]
    replaced.update(zip(padding, leftover, strict=False))
    empty = Payload(b"\n", HeaderFields("Binary", "padding", PADDING_TYPE, labels=_LABELS), _CLASSES)
    bundle = [*payloads.values(), *(replace(empty, record=one) for one in padding)]
    await import_records(
        ids.session,
        patient,
        sorted(bundle, key=lambda one: one.record or b""),  # The ids are pseudorandom, so this shuffles.
        class_map=class_map,
        bundle=ids.of("bundle"),
        unsorted=class_map is None,
        closing=partial(corrections.correction_operations, ids.session, dict(sorted(replaced.items()))),
    )
