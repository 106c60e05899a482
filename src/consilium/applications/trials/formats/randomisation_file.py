"""A JSON file of seeds, commitments and allocations, with which any program can verify a randomisation.

    {"how": "…", "blocks": [4], "shares": [1, 1], "commitments": […], "revealed_seeds": […], "lists": {"0": "BABA…"}}

Seeds and commitments are hexadecimal, and arms are letters in list order. A single block size may be given as
`block`. Files written here also contain the list's `root` and the `participants` with their positions,
which `check` reports as not read.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from hashlib import sha256
from string import ascii_uppercase
from typing import Final

import msgspec

from consilium.applications.trials.contract.trial import BLOCK_PLACES_MAX, PLACES_MAX, SEEDERS, Design
from consilium.applications.trials.errors import BAD_FILE, OTHER_LIST
from consilium.applications.trials.model import allocation_list as lists
from consilium.formats import dates, strict, text_files

FILE_BYTES_MAX: Final = 4 * 1024 * 1024
HOW: Final = (
    's = sha256(seed1 "|" seed2) of the raw bytes; in block b of a stratum, sort the slots j by '
    'sha256(s "|" stratum "|" b "|" j), numbers as decimal text from 0; the first ones get arm A, the next B, each as '
    "many as its share; of several lengths a block has the one at "
    'sha256(s "|" stratum "|" b "|length") modulo their number; commitment = sha256(seed); root = RFC 6962 over all '
    'places, stratum by stratum: sha256(s "|" stratum "|" place "|salt") "|" stratum "|" place "|" arm, from 0'
)


class SeedsMissing(Exception):
    """The lists cannot be verified because not all seeds have been revealed."""


class File(msgspec.Struct, frozen=True):
    """The fields of a randomisation file that verification needs."""

    commitments: list[str]
    revealed_seeds: list[str | None]
    lists: dict[str, str]
    block: int | None = None
    blocks: tuple[int, ...] = ()
    shares: tuple[int, ...] = (1, 1)
    committed_at: str = ""
    first_enrolment: str = ""


def write(
    design: Design,
    root: bytes,
    commitments: Sequence[bytes],
    seeds: Sequence[bytes],
    positions: Mapping[bytes, tuple[int, int]],
) -> str:
    """Serialise a trial's randomisation. `positions` maps each participant to their stratum and position."""
    used_counts = [
        sum(participant_stratum == stratum for participant_stratum, _ in positions.values())
        for stratum in range(design.strata)
    ]
    secret = lists.secret_of(seeds)
    arms_by_stratum = {
        str(stratum): letters(lists.stratum_list(secret, str(stratum), design)[:count])
        for stratum, count in enumerate(used_counts)
    }
    document = {
        "how": HOW,
        "blocks": design.blocks,
        "shares": design.shares,
        "commitments": [commitment.hex() for commitment in commitments],
        "revealed_seeds": [seed.hex() for seed in seeds],
        "lists": arms_by_stratum,
        "places": design.places,
        "root": root.hex(),
        "participants": {
            participant_id.hex(): list(position) for participant_id, position in positions.items()
        },
    }
    return json.dumps(document, indent=1) + "\n"


def letters(arms: Sequence[int]) -> str:
    """Format arm indexes as the letters A, B, C."""
    return "".join(ascii_uppercase[arm] for arm in arms)


def check(raw: bytes) -> int:
    """Verify a published randomisation by repeating it, and return the number of allocations.

    Raises:
        SeedsMissing: A seed is not revealed.
        Refused: `trials.other_list` with the first difference, or `trials.bad_file`.
    """
    file = _read(raw)
    commitments = [bytes.fromhex(commitment_hex) for commitment_hex in file.commitments]
    if len(set(commitments)) < SEEDERS:
        raise OTHER_LIST(
            f"{SEEDERS} seeds are required, because the provider of a single seed would know the list"
        )
    if file.committed_at[:10] > file.first_enrolment[:10] > "":
        raise OTHER_LIST(f"the seeds were committed on {file.committed_at[:10]}, after the first enrolment")
    revealed_seeds = [bytes.fromhex(seed_hex or "") for seed_hex in file.revealed_seeds]
    for number, seed in enumerate(revealed_seeds, start=1):
        if seed and sha256(seed).digest() not in commitments:
            raise OTHER_LIST(f"seed {number} does not fit its commitment")
    seeds_by_hash = {sha256(seed).digest(): seed for seed in revealed_seeds}
    seeds = [seeds_by_hash[commitment] for commitment in commitments if commitment in seeds_by_hash]
    if len(seeds) < len(commitments):
        raise SeedsMissing(f"{len(commitments) - len(seeds)} of {len(commitments)} seeds are missing")
    secret = lists.secret_of(seeds)
    for stratum, published_arms in file.lists.items():
        design = Design(list(file.shares), list(file.blocks or (file.block or 0,)), 1, len(published_arms))
        derived_arms = letters(lists.stratum_list(secret, stratum, design))
        wrong_positions = [
            str(position)
            for position, pair in enumerate(zip(published_arms.upper(), derived_arms, strict=True), 1)
            if len(set(pair)) > 1
        ]
        if wrong_positions:
            raise OTHER_LIST(
                f"{stratum}, places {', '.join(wrong_positions[:8])}{', …' if len(wrong_positions) > 8 else ''}"
            )
    return sum(map(len, file.lists.values()))


def _read(raw: bytes) -> File:
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        document = text_files.read_json(raw, "the file")
        file = msgspec.convert(document, File)
        for text in (*file.revealed_seeds, *file.commitments):
            bytes.fromhex(text or "")
        for text in filter(None, (file.committed_at, file.first_enrolment)):
            dates.parse_day(text[:10])
    except (msgspec.DecodeError, RecursionError, ValueError) as error:
        raise BAD_FILE(f"not a randomisation file: {error}") from None
    if file.block is not None and file.blocks not in ((), (file.block,)):
        raise BAD_FILE("`block` and `blocks` give different block sizes")
    block_sizes = file.blocks or (file.block,)
    share_sum = sum(file.shares)
    if (
        not share_sum
        or any(not block_size or block_size < 0 or block_size % share_sum for block_size in block_sizes)
        or min(file.shares) < 1
    ):
        raise BAD_FILE("each block size must be a multiple of the shares' sum")
    if any((block_size or 0) > BLOCK_PLACES_MAX for block_size in block_sizes):
        raise BAD_FILE(f"a block has at most {BLOCK_PLACES_MAX} places")
    if len(file.shares) > len(ascii_uppercase) or sum(map(len, file.lists.values())) > PLACES_MAX:
        raise BAD_FILE(f"at most {PLACES_MAX} places")
    if len(file.revealed_seeds) > len(file.commitments):
        raise BAD_FILE("there are more seeds than commitments")
    for name in document:
        if name not in (*File.__struct_fields__, "how"):
            strict.skipped(name)
    return file
