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
    places: Mapping[bytes, tuple[int, int]],
) -> str:
    """Serialise a trial's randomisation. `places` maps each participant to their stratum and position."""
    taken = [sum(one == stratum for one, _ in places.values()) for stratum in range(design.strata)]
    secret = lists.secret_of(seeds)
    found = {
        str(stratum): letters(lists.stratum_list(secret, str(stratum), design)[:count])
        for stratum, count in enumerate(taken)
    }
    value = {
        "how": HOW,
        "blocks": design.blocks,
        "shares": design.shares,
        "commitments": [one.hex() for one in commitments],
        "revealed_seeds": [one.hex() for one in seeds],
        "lists": found,
        "places": design.places,
        "root": root.hex(),
        "participants": {who.hex(): list(place) for who, place in places.items()},
    }
    return json.dumps(value, indent=1) + "\n"


def letters(arms: Sequence[int]) -> str:
    """Format arm indexes as the letters A, B, C."""
    return "".join(ascii_uppercase[one] for one in arms)


def check(raw: bytes) -> int:
    """Verify a published randomisation by repeating it, and return the number of allocations.

    Raises:
        SeedsMissing: A seed is not revealed.
        Refused: `trials.other_list` with the first difference, or `trials.bad_file`.
    """
    file = _read(raw)
    committed = [bytes.fromhex(one) for one in file.commitments]
    if len(set(committed)) < SEEDERS:
        raise OTHER_LIST(
            f"{SEEDERS} seeds are required, because the provider of a single seed would know the list"
        )
    if file.committed_at[:10] > file.first_enrolment[:10] > "":
        raise OTHER_LIST(f"the seeds were committed on {file.committed_at[:10]}, after the first enrolment")
    revealed = [bytes.fromhex(one or "") for one in file.revealed_seeds]
    for number, seed in enumerate(revealed, start=1):
        if seed and sha256(seed).digest() not in committed:
            raise OTHER_LIST(f"seed {number} does not fit its commitment")
    known = {sha256(one).digest(): one for one in revealed}
    seeds = [known[one] for one in committed if one in known]
    if len(seeds) < len(committed):
        raise SeedsMissing(f"{len(committed) - len(seeds)} of {len(committed)} seeds are missing")
    secret = lists.secret_of(seeds)
    for stratum, given in file.lists.items():
        design = Design(list(file.shares), list(file.blocks or (file.block or 0,)), 1, len(given))
        drawn = letters(lists.stratum_list(secret, stratum, design))
        wrong = [
            str(place)
            for place, pair in enumerate(zip(given.upper(), drawn, strict=True), 1)
            if len(set(pair)) > 1
        ]
        if wrong:
            raise OTHER_LIST(f"{stratum}, places {', '.join(wrong[:8])}{', …' if len(wrong) > 8 else ''}")
    return sum(map(len, file.lists.values()))


def _read(raw: bytes) -> File:
    if len(raw) > FILE_BYTES_MAX:
        raise BAD_FILE(f"{len(raw)} bytes; the limit is {FILE_BYTES_MAX}")
    try:
        value = text_files.read_json(raw, "the file")
        file = msgspec.convert(value, File)
        for text in (*file.revealed_seeds, *file.commitments):
            bytes.fromhex(text or "")
        for text in filter(None, (file.committed_at, file.first_enrolment)):
            dates.parse_day(text[:10])
    except (msgspec.DecodeError, RecursionError, ValueError) as error:
        raise BAD_FILE(f"not a randomisation file: {error}") from None
    if file.block is not None and file.blocks not in ((), (file.block,)):
        raise BAD_FILE("`block` and `blocks` give different block sizes")
    lengths = file.blocks or (file.block,)
    share = sum(file.shares)
    if not share or any(not one or one < 0 or one % share for one in lengths) or min(file.shares) < 1:
        raise BAD_FILE("each block size must be a multiple of the shares' sum")
    if any((one or 0) > BLOCK_PLACES_MAX for one in lengths):
        raise BAD_FILE(f"a block has at most {BLOCK_PLACES_MAX} places")
    if len(file.shares) > len(ascii_uppercase) or sum(map(len, file.lists.values())) > PLACES_MAX:
        raise BAD_FILE(f"at most {PLACES_MAX} places")
    if len(file.revealed_seeds) > len(file.commitments):
        raise BAD_FILE("there are more seeds than commitments")
    for name in value:
        if name not in (*File.__struct_fields__, "how"):
            strict.skipped(name)
    return file
