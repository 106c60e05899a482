"""Work out what withholding or sharing records changes in one account. The functions here are CPU-heavy.

`web/portal/withholding/plans.ts` does the same in the browser.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from consilium.client.continuations import chain_from
from consilium.client.operations.charts.family import Family
from consilium.client.operations.charts.record_links import ChartLinks
from consilium.client.operations.consent.withholding_conditions import (
    Denial,
    Name,
    lasting_name,
    names_in,
    naming,
)
from consilium.client.operations.withholding import stays
from consilium.contracts.kernel.conditions import Condition, meets
from consilium.formats.fhir.values import Resource


@dataclass(frozen=True)
class Plan:
    """What a choice changes in one account. Show it to the patient, and then pass it to `withholding.apply`.

    Attributes:
        chart: The account's records, with the headers of those that could be read.
        withheld: The records that become withheld, including all versions and parts.
        shared: The records that become readable again.
        kept: The chosen records that stay as they are, such as a stay's allergies or a result of a withheld report.
        sharers: The other records that share a withheld part. They stay readable without it.
        unread: The chosen records that could not be read, so that they or their parts are not covered.
        conditions: The conditions to grant.
        replaced: The denials that they replace.
        ends_stay: Whether the records that arrive later for a withheld stay are no longer withheld.
    """

    chart: ChartLinks
    withheld: frozenset[bytes] = frozenset()
    shared: frozenset[bytes] = frozenset()
    kept: frozenset[bytes] = frozenset()
    sharers: frozenset[bytes] = frozenset()
    unread: frozenset[bytes] = frozenset()
    conditions: Sequence[Condition] = field(default=(), repr=False)
    replaced: Sequence[bytes] = ()
    ends_stay: bool = False


def for_records(
    chart: ChartLinks,
    record_ids: Collection[bytes],
    rules: Sequence[Condition] = (),
    kept_ids: Collection[bytes] = (),
) -> Plan:
    """Plan to withhold records with their parts. Those that `rules` select need not be listed."""
    family = Family(chart, record_ids)
    selection = family.select("withhold")
    read_ids = selection.taken & chart.links.keys()
    listed_ids = read_ids - selected(chart, rules)
    # An original from a file has no name, but custodians find it from its converted records.
    nameless_ids = {
        record_id
        for record_id in listed_ids - family.originals
        if not lasting_name(chart.links[record_id].header)
    }
    return Plan(
        chart,
        withheld=selection.taken - nameless_ids - chart.unread_ids(),
        kept=frozenset(kept_ids),
        sharers=frozenset().union(*selection.shared.values()),
        unread=selection.unread | nameless_ids | (frozenset() if family.is_complete else chart.unread_ids()),
        conditions=[*rules, *naming(_names_of(chart, listed_ids))],
    )


def for_stay(
    chart: ChartLinks,
    resources: Mapping[bytes, Resource],
    member_ids: set[bytes],
    kept_ids: set[bytes] | None,
) -> Plan:
    """Plan to withhold a stay's records, and those that name it later. With None, no type of record stays shared."""
    encounter_ids = [record_id for record_id in member_ids if chart.type_of(record_id) == "Encounter"]
    types = None if kept_ids is None else list(stays.STAY_TYPES)
    rules = [
        Condition(0, resource_types=types, institutions=listed.institutions, related=listed.instances)
        for listed in naming(stays.names_of_encounters(chart, resources, encounter_ids))
    ]
    return for_records(chart, member_ids.difference(kept_ids or ()), rules, kept_ids or ())


def for_missing_parts(chart: ChartLinks, denials: Mapping[bytes, Denial]) -> Plan:
    """Plan to withhold the parts that these denials do not name. `kept` has the records that they name."""
    selected_ids = selected(chart, [condition for denial in denials.values() for condition in denial])
    part_ids = (Family(chart, selected_ids).select("withhold").taken & chart.links.keys()) - selected_ids
    missing_ids = frozenset(part_id for part_id in part_ids if lasting_name(chart.links[part_id].header))
    return Plan(
        chart, missing_ids, kept=frozenset(selected_ids), conditions=naming(_names_of(chart, missing_ids))
    )


def for_sharing(chart: ChartLinks, record_ids: Collection[bytes], denials: Mapping[bytes, Denial]) -> Plan:
    """Plan to share records again. A part stays withheld while it belongs to another withheld record."""
    withheld_ids = selected(chart, [condition for denial in denials.values() for condition in denial])
    chosen_ids = Family(chart, record_ids).select("withhold").taken & withheld_ids
    needed_ids = Family(chart, withheld_ids - chosen_ids).select("withhold").taken
    shared_ids = chosen_ids - needed_ids
    shared_names = {
        (facts.institution, name)
        for record_id, facts in stays.facts_in(chart).items()
        if record_id in shared_ids
        for name in facts.instances
    }

    def is_affected(condition: Condition) -> bool:
        stay_names = {
            (author, tag) for author in condition.institutions or () for tag in condition.related or ()
        }
        return bool(stay_names & shared_names or selected(chart, [condition]) & shared_ids)

    replaced_ids = [consent_id for consent_id, denial in denials.items() if any(map(is_affected, denial))]
    conditions, ends_stay = [], False
    for condition in (condition for consent_id in replaced_ids for condition in denials[consent_id]):
        if is_affected(condition):
            selected_names = _names_of(chart, selected(chart, [condition]))
            conditions += naming({*names_in(condition), *selected_names} - shared_names)
            ends_stay |= bool(condition.related)
        else:
            conditions.append(condition)
    kept_ids = frozenset(chosen_ids & needed_ids)
    unread_ids = frozenset(chart.versions(record_ids) & chart.unread_ids())
    return Plan(
        chart,
        shared=shared_ids,
        kept=kept_ids,
        unread=unread_ids,
        conditions=conditions,
        replaced=replaced_ids,
        ends_stay=ends_stay,
    )


def selected(chart: ChartLinks, conditions: Sequence[Condition]) -> set[bytes]:
    """Return the records that a denial with these conditions applies to, and their later versions."""
    names = {name for condition in conditions for name in names_in(condition)}
    rules = [condition for condition in conditions if not names_in(condition)]
    record_ids = [
        record_id
        for record_id, facts in stays.facts_in(chart).items()
        if any((facts.institution, name) in names for name in facts.instances)
        or any(meets(rule, facts) for rule in rules)
    ]
    later_ids = {record_id: line.later for record_id, line in chart.lines.items() if line.later}
    return {
        version for record_id in record_ids for version in chain_from(record_id, later_ids)
    } & chart.links.keys()


def _names_of(chart: ChartLinks, record_ids: Collection[bytes]) -> list[Name]:
    return [
        (chart.lines[record_id].author, name)
        for record_id in record_ids
        if (name := lasting_name(chart.links[record_id].header))
    ]
