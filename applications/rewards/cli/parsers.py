"""What people type about rewards: programmes by their names, what they reward, codes, and official numbers."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from difflib import get_close_matches
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import typer

from consilium.appkit import EarnedBy, EarningKey, Node, find_node, plugins
from consilium.applications.rewards import contract
from consilium.applications.rewards.errors import BAD_CODE, NOTHING_TO_EARN_BY
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.applications.rewards.operations import queries
from consilium.applications.rewards.operations.queries import Found
from consilium.client import Session, named_file, patients, read_given
from consilium.contracts.api import programme_of
from consilium.formats import (
    ANYWHERE,
    SCHEMES,
    OfficialNumber,
    as_utf8,
    clean_name as cleaned,
    money,
    name_likeness as likeness,
    official_number,
)
from consilium.ledger.api import Refused, SigningKey

FILE_BYTES_MAX: Final = 1024 * 1024
NUMBER_CHARS_MAX: Final = 256
STANDARD_INPUT: Final = "-"

_KIND: Final = re.compile(
    r"\s*([a-z]+\.[a-z_]+)\s*=\s*(.+?)\s*(?:(?:x|×|\*)\s*([0-9]{1,4}))?\s*", re.IGNORECASE
)
_CODE: Final = r"\b{}\b[\s\-\u2010-\u2015._:]+(?:[0-9A-Za-z]{{4}}[\s\-\u2010-\u2015]{{0,3}}){{7}}"

_FILE: Final = re.compile(r"[^#:]*[^#:.]\.[A-Za-z]\w{1,15}")
"""A name of a file, and no code or link."""

_T = TypeVar("_T")


class Reward(NamedTuple):
    """For a kind of fact so much, so often a year."""

    fact: str
    amount: str
    times: int

    def of(self, digits: int, again_ms: int) -> contract.Kind:
        """In minor units of a currency. Raises Refused `money.*`."""
        return contract.Kind(self.fact, units(self.amount, digits), self.times, again_ms)


def reward(text: str) -> Reward:
    """`visit.attended=5` or `visit.attended=5x20`. Raises Refused `cli.bad_value`."""
    found = _KIND.fullmatch(text)
    times = int(found[3] or contract.TIMES_MAX) if found else 0
    if found is None or not 0 < times <= contract.TIMES_MAX:
        raise Refused(
            "cli.bad_value",
            f"{text[:100]!r}: write visit.attended=5, or visit.attended=5x20 for 20 times a year",
        )
    return Reward(found[1].lower(), found[2], times)


def require_made(kinds: Sequence[Reward]) -> None:
    """That people can earn by these facts: the money of a programme for others would be locked for nobody. Raises
    Refused `cli.bad_value`."""
    offered: Iterator[EarnedBy] = plugins.all_offered("earned_by")
    known = sorted([contract.KEPT.name, *(fact for facts in offered for fact in facts())])
    for one in kinds:
        if one.fact not in known:
            told = ", ".join(get_close_matches(one.fact, known, cutoff=0.8) or known)
            raise Refused("cli.bad_value", f"nobody can earn by {one.fact!r}; there is {told}")


def require_within(kinds: Sequence[contract.Kind], year_max: int) -> None:
    """That each reward fits into a year's most: else nobody ever gets it. Raises Refused `cli.bad_value`."""
    for one in kinds:
        if one.amount > year_max:
            raise Refused("cli.bad_value", f"the reward for {one.fact} is more than --year-max")


def currency_of(sums: Sequence[str]) -> str | None:
    """The currency that stands beside sums; None where none does. Raises Refused `money.bad_currency`."""
    named = {code for one in sums if (code := money.with_currency(one)[1]) is not None}
    if len(named) > 1:
        raise Refused(
            "money.bad_currency", f"a programme has one currency, and not {' and '.join(sorted(named))}"
        )
    return next(iter(named), None)


def units(text: str, digits: int) -> int:
    """A sum in minor units, however it is written. Raises Refused `money.*`."""
    found = money.minor_units(money.with_currency(text)[0], digits)
    if found <= 0:
        raise Refused("money.not_positive", text)
    return found


def programme_name(text: str) -> str:
    """A name that everybody reads as it was typed. Raises Refused `cli.bad_value`."""
    name = " ".join(text.split())
    if not name or cleaned(name) != name:
        raise Refused(
            "cli.bad_value", f"{text[:100]!r} cannot be a name: {contract.NAME_CHARS_MAX} letters at most"
        )
    return name


async def own_name(session: Session, name: str) -> str:
    """What the session's institution calls its programme that reads like this; else the name as it is. An id follows
    from the exact letters, so another spelling would open a second programme."""
    own = [one.rules.name for one in await queries.programmes(session) if one.rules.owner == session.identity]
    return name if name in own else next((one for one in own if likeness(one) == likeness(name)), name)


async def programme(session: Session, text: str, owner: bytes | None) -> Found:
    """A programme by its id or name, however that is written. `owner` is whose it is, where two have one of this name.
    Raises Refused `rewards.unknown`, `cli.ambiguous`."""
    if re.fullmatch(r"[0-9a-f]{32}", text.strip().lower()):
        found = await queries.programme(session, bytes.fromhex(text.strip()))
        if found is not None:
            return found
    running = await queries.programmes(session)
    alike = [
        one
        for one in running
        if likeness(one.rules.name) == likeness(text) and owner in (None, one.rules.owner)
    ]
    if len({one.rules.owner for one in alike}) == 1:  # `--of` cannot tell one owner's apart
        return next((one for one in alike if one.rules.name == text), alike[0])
    if alike:
        told = " or ".join(one.rules.owner.hex() for one in alike[:3])
        raise Refused("cli.ambiguous", f"{text[:64]!r}: say whose it is, with --of {told}")
    over = await queries.programme(session, programme_of(owner or session.identity, " ".join(text.split())))
    if over is None:
        told = ", ".join(cleaned(one.rules.name) for one in running[:5])
        raise contract.UNKNOWN(f"{text[:64]!r}; there is {told or 'none'}")
    return over


# --- codes ----------------------------------------------------------------------------------------------------------


def member(text: str) -> Member:
    """Somebody's own code, or a file in which it stands. Raises Refused `rewards.bad_code`."""
    return _typed_or_in_file(text, codes.MEMBER, codes.read_member)


def card(text: str) -> bytes:
    """What somebody shows who wants to be admitted, or a file in which it stands. Raises Refused `rewards.bad_code`."""
    return _typed_or_in_file(text, codes.JOIN, codes.read_card)


def thing(text: str) -> SigningKey:
    """What people earn by: a code of a desk, or what another application knows, as a code or a file, or the secret of
    its key (64 hexadecimal digits). Raises Refused `rewards.nothing_to_earn_by`, `rewards.bad_code`."""
    readers: Iterator[EarningKey] = plugins.all_offered("earning_key")
    for read in readers:
        found = read(text)
        if found is not None:
            return found
    seed = text.strip().rsplit("/", 1)[-1]
    if re.fullmatch(r"[0-9a-f]{64}", seed):
        return SigningKey(bytes.fromhex(seed))
    if named_file(text) is None and not re.match(rf"\W*(?:\S*[#/=])?{codes.KEPT}\b", text, re.IGNORECASE):
        no_file = "; there is no such file" if _FILE.fullmatch(text) else ""
        raise NOTHING_TO_EARN_BY(f"{text[:40]!r}{no_file}")
    return _typed_or_in_file(text, codes.KEPT, codes.read_kept)


def _typed_or_in_file(text: str, word: str, read: Callable[[str], _T]) -> _T:
    path = named_file(text)
    if path is None and _FILE.fullmatch(text):
        raise BAD_CODE(f"{text[:100]!r}: there is no such file")
    if path is None:
        return read(text)
    written = as_utf8(read_given(path, FILE_BYTES_MAX)).decode("utf-8", "replace")
    found = {" ".join(one.split()).upper() for one in re.findall(_CODE.format(word), written, re.IGNORECASE)}
    if len(found) != 1:
        there = f"{len(found)} codes with {word} stand in it; type the one that you mean"
        raise BAD_CODE(f"{path}: {there if found else f'no code that begins with {word} stands in it'}")
    return read(found.pop())


# --- official numbers -----------------------------------------------------------------------------------------------


def number(text: str) -> OfficialNumber:
    """What stands in a file, or is typed where `-` is given: an argument could be read by others of this machine.
    Raises Refused `patients.*`, `cli.*`."""
    if text != STANDARD_INPUT:
        written = as_utf8(read_given(Path(text), NUMBER_CHARS_MAX)).decode("utf-8", "replace")
    elif sys.stdin.isatty():
        written = str(typer.prompt("Official number (us-ssn:…)", err=True))
    else:
        written = sys.stdin.read(NUMBER_CHARS_MAX)
    scheme, colon, digits = written.strip().partition(":")
    if not colon:
        raise Refused("patients.unknown_scheme", "write the kind before the number, as in us-ssn:…")
    return official_number(scheme.strip(), digits)


def nodes(context: typer.Context, named: list[str] | None) -> list[Node]:
    """A `callback` of an option that names nodes, by folder or address. Raises Refused as `--node` does."""
    return [] if context.resilient_parsing else [find_node(context, one) for one in named or ()]


@asynccontextmanager
async def institutions(session: Session, others: Sequence[Node]) -> AsyncIterator[list[patients.Member]]:
    """Those that make marks of numbers together: the session's and the named ones, or all if none is named. Raises
    Refused `rpc.*`, `patients.disabled`."""
    if not others:
        yield await patients.all_members(session)
        return
    async with AsyncExitStack() as stack:
        clients = [session.rpc]
        for one in others:
            client, _ = await stack.enter_async_context(one.connect())
            clients.append(client)
        yield [await patients.member_of(one) for one in clients]


def scheme(text: str) -> str:
    """A kind of official number, such as `us-ssn`. A programme keeps it for good, so a slip of the pen would shut
    everybody out. Raises Refused `cli.bad_value`."""
    found = text.strip().lower()
    if found not in SCHEMES and not (re.match(r"[a-z]{2}-", found) and found[3:] in ANYWHERE):
        raise Refused(
            "cli.bad_value", f"{text[:40]!r}: the kinds of numbers are {', '.join(sorted(SCHEMES))}"
        )
    return found
