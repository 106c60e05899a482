"""Parse the arguments of the `consilium rewards` commands: programmes, rewards, codes and national identifiers."""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from difflib import get_close_matches
from pathlib import Path
from typing import Final, NamedTuple

import typer

from consilium.appkit import Node, find_node, hooks
from consilium.applications.rewards import contract
from consilium.applications.rewards.client import queries
from consilium.applications.rewards.client.queries import ProgrammeDetails
from consilium.applications.rewards.errors import BAD_CODE, NOTHING_TO_EARN_BY
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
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
"""Matches a file name, as opposed to a code or link."""


class Reward(NamedTuple):
    """A reward option as the user typed it: the activity's name (such as `visit.attended`), the amount, and the maximum
    times per year.
    """

    fact: str
    amount: str
    times: int

    def to_contract_kind(self, digits: int, again_ms: int) -> contract.Kind:
        """Convert to the contract's form, with the amount in minor units. Raises `money.*` errors."""
        return contract.Kind(self.fact, units(self.amount, digits), self.times, again_ms)


def reward(option_text: str) -> Reward:
    """Parse `visit.attended=5` or `visit.attended=5x20`. Raises `cli.bad_value` if it is invalid."""
    match = _KIND.fullmatch(option_text)
    times_per_year = int(match[3] or contract.TIMES_MAX) if match else 0
    if match is None or not 0 < times_per_year <= contract.TIMES_MAX:
        raise Refused(
            "cli.bad_value",
            f"{option_text[:100]!r}: write visit.attended=5, or visit.attended=5x20 for 20 times a year",
        )
    return Reward(match[1].lower(), match[2], times_per_year)


def require_known_facts(typed_rewards: Sequence[Reward]) -> None:
    """Raise `cli.bad_value` if a reward is for an activity that no application attests.

    No member could earn such a reward, so its money would stay locked.
    """
    providers = hooks.EARNED_BY.providers()
    known_facts = sorted([contract.KEPT.name, *(fact for facts in providers for fact in facts())])
    for typed_reward in typed_rewards:
        if typed_reward.fact not in known_facts:
            suggestions = ", ".join(
                get_close_matches(typed_reward.fact, known_facts, cutoff=0.8) or known_facts
            )
            raise Refused(
                "cli.bad_value",
                f"{typed_reward.fact!r} is not an activity that can be rewarded; choose from {suggestions}",
            )


def require_within(reward_rules: Sequence[contract.Kind], year_max: int) -> None:
    """Raise `cli.bad_value` if a reward exceeds the yearly maximum, because it could never be paid."""
    for reward_rule in reward_rules:
        if reward_rule.amount > year_max:
            raise Refused("cli.bad_value", f"the reward for {reward_rule.fact} is more than --year-max")


def currency_of(amounts: Sequence[str]) -> str | None:
    """Return the currency code written with these amounts, or None. Raises `money.bad_currency` if they differ."""
    currency_codes = {code for amount in amounts if (code := money.with_currency(amount)[1]) is not None}
    if len(currency_codes) > 1:
        raise Refused(
            "money.bad_currency",
            f"the amounts must be in one currency, but are in {' and '.join(sorted(currency_codes))}",
        )
    return next(iter(currency_codes), None)


def units(amount_text: str, decimal_places: int) -> int:
    """Parse a positive amount into minor units. Raises `money.*` errors."""
    amount = money.minor_units(money.with_currency(amount_text)[0], decimal_places)
    if amount <= 0:
        raise Refused("money.not_positive", amount_text)
    return amount


def programme_name(text: str) -> str:
    """Validate a programme name, which must display exactly as typed. Raises `cli.bad_value`."""
    name = " ".join(text.split())
    if not name or cleaned(name) != name:
        raise Refused(
            "cli.bad_value",
            f"{text[:100]!r} is not a valid name: use {contract.NAME_CHARS_MAX} characters at most",
        )
    return name


async def own_name(session: Session, name: str) -> str:
    """Return the spelling of the institution's existing programme with a similar name, or else `name`.

    The id is derived from the exact spelling, so a variant would open a second programme.
    """
    own_names = [
        details.rules.name
        for details in await queries.programmes(session)
        if details.rules.owner == session.identity
    ]
    return (
        name
        if name in own_names
        else next(
            (existing_name for existing_name in own_names if likeness(existing_name) == likeness(name)), name
        )
    )


async def programme(session: Session, name_or_id: str, owner: bytes | None) -> ProgrammeDetails:
    """Find a programme by id or loosely matched name. `owner` selects between programmes with the same name.

    Raises:
        Refused: `rewards.unknown` or `cli.ambiguous`.
    """
    if re.fullmatch(r"[0-9a-f]{32}", name_or_id.strip().lower()):
        details = await queries.programme(session, bytes.fromhex(name_or_id.strip()))
        if details is not None:
            return details
    active_programmes = await queries.programmes(session)
    matches = [
        active_programme
        for active_programme in active_programmes
        if likeness(active_programme.rules.name) == likeness(name_or_id)
        and owner in (None, active_programme.rules.owner)
    ]
    if (
        len({active_programme.rules.owner for active_programme in matches}) == 1
    ):  # `--of` cannot distinguish programmes of the same owner
        return next(
            (active_programme for active_programme in matches if active_programme.rules.name == name_or_id),
            matches[0],
        )
    if matches:
        choices_text = " or ".join(active_programme.rules.owner.hex() for active_programme in matches[:3])
        raise Refused("cli.ambiguous", f"{name_or_id[:64]!r}: select the owner with --of {choices_text}")
    ended_programme = await queries.programme(
        session, programme_of(owner or session.identity, " ".join(name_or_id.split()))
    )
    if ended_programme is None:
        choices_text = ", ".join(
            cleaned(active_programme.rules.name) for active_programme in active_programmes[:5]
        )
        raise contract.UNKNOWN(f"{name_or_id[:64]!r}; active programmes: {choices_text or 'none'}")
    return ended_programme


# --- codes ----------------------------------------------------------------------------------------------------------


def member(text: str) -> Member:
    """Parse a member code, or a file that contains one. Raises `rewards.bad_code`."""
    return _typed_or_in_file(text, codes.MEMBER, codes.read_member)


def card(text: str) -> bytes:
    """Parse an applicant's card code, or a file that contains one. Raises `rewards.bad_code`."""
    return _typed_or_in_file(text, codes.JOIN, codes.read_card)


def activity_key(code_or_path: str) -> SigningKey:
    """Return the key that proves an activity.

    The input is an attendance code, another application's code or file, or a key seed of 64 hexadecimal digits.

    Raises:
        Refused: `rewards.nothing_to_earn_by` or `rewards.bad_code`.
    """
    readers = hooks.EARNING_KEY.providers()
    for read_key in readers:
        key = read_key(code_or_path)
        if key is not None:
            return key
    seed = code_or_path.strip().rsplit("/", 1)[-1]
    if re.fullmatch(r"[0-9a-f]{64}", seed):
        return SigningKey(bytes.fromhex(seed))
    if named_file(code_or_path) is None and not re.match(
        rf"\W*(?:\S*[#/=])?{codes.KEPT}\b", code_or_path, re.IGNORECASE
    ):
        no_file_hint = "; there is no such file" if _FILE.fullmatch(code_or_path) else ""
        raise NOTHING_TO_EARN_BY(f"{code_or_path[:40]!r}{no_file_hint}")
    return _typed_or_in_file(code_or_path, codes.KEPT, codes.attendance_key)


def _typed_or_in_file[T](code_or_path: str, prefix: str, parse_code: Callable[[str], T]) -> T:
    path = named_file(code_or_path)
    if path is None and _FILE.fullmatch(code_or_path):
        raise BAD_CODE(f"{code_or_path[:100]!r}: there is no such file")
    if path is None:
        return parse_code(code_or_path)
    file_text = as_utf8(read_given(path, FILE_BYTES_MAX)).decode("utf-8", "replace")
    found_codes = {
        " ".join(code.split()).upper() for code in re.findall(_CODE.format(prefix), file_text, re.IGNORECASE)
    }
    if len(found_codes) != 1:
        several_codes_text = f"it contains {len(found_codes)} {prefix} codes; type the one that you mean"
        raise BAD_CODE(
            f"{path}: {several_codes_text if found_codes else f'it contains no code that begins with {prefix}'}"
        )
    return parse_code(found_codes.pop())


# --- national identifiers ---------------------------------------------------------------------------------------------


def number(path_text: str) -> OfficialNumber:
    """Read a national identifier from a file, or from standard input for `-`.

    It is never an argument, because other users of the machine could read that. Raises `patients.*` or `cli.*`
    errors.
    """
    if path_text != STANDARD_INPUT:
        typed_text = as_utf8(read_given(Path(path_text), NUMBER_CHARS_MAX)).decode("utf-8", "replace")
    elif sys.stdin.isatty():
        typed_text = str(typer.prompt("National identifier (us-ssn:…)", err=True))
    else:
        typed_text = sys.stdin.read(NUMBER_CHARS_MAX)
    scheme, colon, digits = typed_text.strip().partition(":")
    if not colon:
        raise Refused(
            "patients.unknown_scheme", "write the identifier's type before the number, as in us-ssn:…"
        )
    return official_number(scheme.strip(), digits)


def nodes(context: typer.Context, locations: list[str] | None) -> list[Node] | None:
    """Resolve an option's node folders or URLs, as a Typer `callback`. Raises the same errors as `--node`."""
    if context.resilient_parsing or not locations:
        return None
    return [find_node(context, location) for location in locations]


@asynccontextmanager
async def institutions(session: Session, other_nodes: Sequence[Node]) -> AsyncIterator[list[patients.Member]]:
    """Connect to the institutions that jointly hash national identifiers: this one and those named, or else all.

    Raises:
        Refused: `rpc.*` or `patients.disabled`.
    """
    if not other_nodes:
        yield await patients.all_members(session)
        return
    async with AsyncExitStack() as stack:
        clients = [session.rpc]
        for node in other_nodes:
            client, _ = await stack.enter_async_context(node.connect())
            clients.append(client)
        yield [await patients.member_of(rpc_client) for rpc_client in clients]


def scheme(text: str) -> str:
    """Validate an identifier scheme such as `us-ssn`. Raises `cli.bad_value`.

    A programme's scheme is permanent, so a typing error would exclude every applicant.
    """
    scheme_name = text.strip().lower()
    if scheme_name not in SCHEMES and not (
        re.match(r"[a-z]{2}-", scheme_name) and scheme_name[3:] in ANYWHERE
    ):
        raise Refused(
            "cli.bad_value", f"{text[:40]!r}: the identifier types are {', '.join(sorted(SCHEMES))}"
        )
    return scheme_name
