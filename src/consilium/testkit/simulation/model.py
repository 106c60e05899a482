"""What should be true. This module imports nothing from the product, and it refers to everybody by name.

An answer is True, False or None. None means that both outcomes are correct, for example because a request timed out
during a partition and may still take effect. The rules come from the manual: the access table, the table of how a
request is decided, and the pages on authorization, families and erasure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from consilium.testkit.simulation.facts import Answer as Answer, Fact as Fact, note_change, note_read

CLINICIANS: Final = ("Grey", "House", "Ito", "Jones", "Kim")

GENERAL: Final = "general"
CATEGORIES: Final = frozenset({GENERAL, "hiv", "psychiatry"})
"""The categories that the stories use. A provision that has all of them covers every category."""
ONLY_GENERAL: Final = frozenset({GENERAL})
FULL_ROLES: Final = frozenset({"clinician", "unassigned"})
PHARMACY_KINDS: Final = (
    "AllergyIntolerance",
    "Immunization",
    "MedicationDispense",
    "MedicationRequest",
    "MedicationStatement",
)
LIMITED_ROLES: Final[dict[str, dict[str, frozenset[str]]]] = {
    "prescription.pharmacist": dict.fromkeys(PHARMACY_KINDS, CATEGORIES) | {"Observation": ONLY_GENERAL},
    "claims.billing-clerk": dict.fromkeys(("Condition", "Encounter"), ONLY_GENERAL),
    "recovery.receptionist": {},
}
"""The categories that each role may read, for each kind of record that the stories write."""
PAYMENT_ROLES: Final = frozenset({"claims.billing-clerk"})
CLOCK_MARGIN_MS: Final = 5 * 60_000
"""The ledger's time lags behind the clock, so a deadline is uncertain within this distance."""


def any_of(answers: Iterable[Answer]) -> Answer:
    """Return True if an answer is True, or else None if an answer is None."""
    distinct_answers = set(answers)
    return True if True in distinct_answers else None if None in distinct_answers else False


def negate(answer: Answer) -> Answer:
    """Return the opposite of a certain answer."""
    return None if answer is None else not answer


def all_of(*answers: Answer) -> Answer:
    """Return False if an answer is False, or else None if an answer is None."""
    return negate(any_of(map(negate, answers)))


@dataclass
class Person:
    """A patient or a staff member.

    Attributes:
        institution: The member that enrolled or employs them.
        states: Labels for the report.
        suspended: Whether their employer has suspended them, or their last licence has ended.
        death_ms: When an attested death takes effect.
        linked_account: The name of the same patient's other account.
    """

    name: str
    institution: str
    is_staff: bool = False
    states: set[str] = field(default_factory=set)
    roles: frozenset[str] = frozenset({"unassigned"})
    suspended: Fact = field(default_factory=Fact)
    erased: Fact = field(default_factory=Fact)
    death_attested: Fact = field(default_factory=Fact)
    death_ms: int = 0
    birth_date: str = ""
    linked_account: str = ""


@dataclass
class Item:
    """Stored content with a unique marker.

    Attributes:
        author: The institution that stored it.
        kind: A FHIR resource type, or the name of an application's kind of data.
        stored: Whether the product has acknowledged it, and must still have it.
        rule: Decides who may receive an application's item. The default is the rule for charts.
        is_logged: Whether the patient's log must show each read by another person.
        outlives_erasure: Whether the manual lets it stay after its patient's erasure, as under a retention rule.
        replaced: Whether a correction or a deletion has followed it, so that it is only in the history.
        corrects: The item's previous version.
        writer: The person who sent it to a gateway, and can read it there until it is on the ledger.
        source: The application's item for which this chart entry was filed. Its readers also receive the marker.
        filed: Whether such an entry is in the chart or waits for its batch.
    """

    marker: str
    patient: str
    author: str
    kind: str
    category: str = GENERAL
    stored: Fact = field(default_factory=lambda: Fact(explains_refusals=False))
    erased: Fact = field(default_factory=Fact)
    rule: Callable[[Person], Answer] | None = None
    is_logged: bool = True
    outlives_erasure: bool = False
    replaced: Fact = field(default_factory=Fact)
    corrects: Item | None = None
    writer: str = ""
    source: Item | None = None
    filed: Fact = field(default_factory=lambda: Fact(True))

    @property
    def first_version(self) -> Item:
        """The oldest version of the same record."""
        return self.corrects.first_version if self.corrects else self


@dataclass
class Provision:
    """A consent, a block, an appointment or an emergency, which concerns a person or an institution for a period.

    It is `suspended` after the patient has lost a key, until they confirm it.
    """

    patient: str
    grantee: str
    categories: frozenset[str]
    until_ms: int
    granted: Fact = field(default_factory=Fact)
    revoked: Fact = field(default_factory=Fact)
    suspended: Fact = field(default_factory=Fact)
    representative: str = ""
    """The person who granted it for the patient, if any."""

    def __post_init__(self) -> None:
        note_change((self.patient, self.grantee))


@dataclass(frozen=True)
class Disclosure:
    """A response that showed one person another person's content."""

    reader: str
    patient: str
    time_ms: int
    route: str
    logged_at: str = ""
    """The institution that keeps the entry. The default is the reader's institution."""


@dataclass
class Merge:
    """A hospital's merge of two accounts. Its number counts that hospital's merges."""

    hospital: str
    number: int
    survivor: str
    retired: str
    is_undone: bool = False


class Model:
    """The people, items and provisions of one story."""

    def __init__(self, now_ms: Callable[[], int], has_left: Callable[[str], bool]) -> None:
        self.now_ms = now_ms
        self.has_left = has_left
        self.people: dict[str, Person] = {}
        self.items: dict[str, Item] = {}
        self.consents: dict[str, Provision] = {}
        self.blocks: dict[str, Provision] = {}
        self.guardians: list[Provision] = []
        self.delegates: list[Provision] = []
        self.executors: list[Provision] = []
        self.emergencies: list[Provision] = []
        self.disclosures: list[Disclosure] = []
        self.merges: list[Merge] = []
        self.is_opt_out = False
        """Whether the members may have voted for `opt-out`. The patients of this model never record a choice."""
        self._referral_recipients: set[tuple[str, str]] = set()

    @property
    def accounts(self) -> list[str]:
        """The names of all patients, including the dead and the erased."""
        return [person.name for person in self.people.values() if not person.is_staff]

    @property
    def patients(self) -> list[str]:
        """The names of the patients who can act."""
        return [name for name in self.accounts if self.is_active(name)]

    @property
    def staff(self) -> list[str]:
        """The staff members' names."""
        return [person.name for person in self.people.values() if person.is_staff]

    def chart(self, patient: str) -> list[Item]:
        """Return a patient's items, except those of applications."""
        return [item for item in self.items.values() if item.patient == patient and item.rule is None]

    def merged_with(self, patient: str, hospital: str) -> set[str]:
        """Return the other accounts that a hospital treats as this patient."""
        accounts = [patient]
        for account in accounts:
            for merge in self.merges:
                pair = (merge.survivor, merge.retired)
                if merge.hospital == hospital and not merge.is_undone and account in pair:
                    accounts += [other for other in pair if other not in accounts]
        return set(accounts[1:])

    def other_accounts(self, patient: str, hospital: str) -> set[str]:
        """Return the accounts that any chain of links and of a hospital's merges connects with this one."""
        accounts = [patient]
        for account in accounts:
            neighbours = {*self.merged_with(account, hospital), self.people[account].linked_account}
            accounts += sorted(neighbours - {"", *accounts})
        return set(accounts[1:])

    def has_merged_block(self, patient: str, reader: Person) -> bool:
        """Return whether a merged or linked account may block a staff member or their employer at a gateway."""
        accounts = self.other_accounts(patient, reader.institution)
        for account in accounts:
            note_read((account, reader.name))
            note_read((account, reader.institution))
        return any(
            block.patient in accounts
            and block.grantee in (reader.name, reader.institution)
            and self.is_in_force(block) is not False
            for block in self.blocks.values()
        )

    def note_referral(self, patient: str, sender: str, recipient: str) -> None:
        """Remember a referral that is about to be sent. Only one from the account's holder needs no consent."""
        if self._may_hold(sender, patient):
            if self.is_opt_out:
                note_change((patient, recipient))
            self._referral_recipients.add((patient, recipient))

    def _may_hold(self, hospital: str, account: str) -> bool:
        """Return whether a hospital holds an account, or may have taken it over from a former member."""
        holder = self.people[account].institution
        return holder == hospital or self.has_left(holder)

    def may_treat(self, hospital: str, patient: str) -> bool:
        """Return whether a hospital may have attested a treatment that opens a patient's general records.

        Under `opt-out`, a hospital that holds one of her accounts does so while it cares for her, and so does the
        recipient of that hospital's referral. The model does not know when care begins or ends.
        """
        if not self.is_opt_out or patient not in self.people:
            return False
        accounts = (patient, *self.other_accounts(patient, hospital))
        is_holder = any(self._may_hold(hospital, account) for account in accounts)
        return is_holder or (patient, hospital) in self._referral_recipients

    def is_before(self, deadline_ms: int) -> Answer:
        """Return whether a deadline is still in the future."""
        return None if abs(deadline_ms - self.now_ms()) < CLOCK_MARGIN_MS else self.now_ms() < deadline_ms

    def is_dead(self, name: str) -> Answer:
        """Return whether a person's death has taken effect. Another account's death counts only where it is known."""
        person = self.people[name]
        hospitals = {"", *(merge.hospital for merge in self.merges)}
        accounts = {account for hospital in hospitals for account in self.other_accounts(name, hospital)}
        has_other_death = any(self.people[account].death_attested.holds is not False for account in accounts)
        has_own_death = all_of(person.death_attested.holds, negate(self.is_before(person.death_ms)))
        return any_of((has_own_death, None if has_other_death else False))

    def is_active(self, name: str) -> bool:
        """Return whether a person is known, and is certainly neither dead nor erased nor suspended."""
        if (person := self.people.get(name)) is None:
            return False
        return any_of((self.is_dead(name), person.erased.holds, person.suspended.holds)) is False

    def is_in_force(self, provision: Provision) -> Answer:
        """Return whether a provision has been granted, and has not ended or been suspended."""
        has_ended = any_of((provision.revoked.holds, provision.suspended.holds))
        return all_of(provision.granted.holds, negate(has_ended), self.is_before(provision.until_ms))

    def covers(
        self, provisions: Iterable[Provision], patient: str, grantee: str, category: str = GENERAL
    ) -> Answer:
        """Return whether one of a patient's provisions is in force for a grantee and a category."""
        note_read((patient, grantee))
        return any_of(
            all_of(self.is_in_force(provision), _includes(provision.categories, category))
            for provision in provisions
            if (provision.patient, provision.grantee) == (patient, grantee)
        )

    def is_blocked(self, patient: str, name: str, category: str = GENERAL) -> Answer:
        """Return whether a patient has denied a person or an institution a category by name."""
        return self.covers(self.blocks.values(), patient, name, category)

    def _may_have_pending_block(self, patient: str, reader: Person) -> bool:
        """Return whether a block of a reader may still wait at a node, which then applies it to every category."""
        return any(
            (block.patient, block.grantee, block.granted.holds) == (patient, reader.name, None)
            and self.is_in_force(block) is not False
            for block in self.blocks.values()
        )

    def represents(self, name: str, patient: str, *, as_guardian: bool = False) -> Answer:
        """Return whether a person can act for a patient. A block or the death of either one ends that power."""
        appointments = self.guardians if as_guardian else [*self.guardians, *self.delegates]
        obstacles = (self.is_blocked(patient, name), self.is_dead(patient), self.is_dead(name))
        return all_of(self.covers(appointments, patient, name), negate(any_of(obstacles)))

    def allows(self, reader_name: str, item: Item) -> Answer:
        """Return whether a person may receive an item. Somebody whom the model does not know receives nothing."""
        if (reader := self.people.get(reader_name)) is None:
            return False
        if item.rule is not None:
            has_access = item.rule(reader)
        elif reader.is_staff:
            # Only an employer knows its staff's roles, and no custodian can ask a former member.
            has_role = any_of((_role_allows(reader, item), all_of(self.has_left(reader.institution), None)))
            has_access = all_of(has_role, self._staff_may_read(reader, item))
        else:
            has_access = reader.name == item.patient or self._relative_may_read(reader, item)
        if (
            has_access
            and reader.is_staff
            and (
                self.has_merged_block(item.patient, reader)
                or self._may_have_pending_block(item.patient, reader)
            )
        ):
            has_access = None
        return all_of(has_access, item.filed.holds, negate(reader.suspended.holds), negate(item.erased.holds))

    def owes(self, reader_name: str, item: Item) -> bool:
        """Return whether a complete read must include an item."""
        return all_of(item.stored.holds, negate(item.replaced.holds), self.allows(reader_name, item)) is True

    def _staff_may_read(self, reader: Person, item: Item) -> Answer:
        if reader.name == item.writer and item.stored.holds is None:
            return None
        patient, category, parties = item.patient, item.category, (reader.name, reader.institution)
        has_consent = any_of(
            self.covers(self.consents.values(), patient, party, category) for party in parties
        )
        has_treatment = all_of(category == GENERAL, self.may_treat(reader.institution, patient), None)
        is_permitted = all_of(
            any_of((has_consent, has_treatment)),
            any_of((not reader.roles <= PAYMENT_ROLES, all_of(self.has_left(reader.institution), None))),
            negate(self.is_blocked(patient, reader.institution, category)),
            negate(self.is_dead(patient)),
        )
        has_basis = any_of((reader.institution == item.author, is_permitted))
        may_read = all_of(has_basis, negate(self.is_blocked(patient, reader.name, category)))
        # An emergency overrides everything above, but only for the requests that name it as their purpose.
        return any_of((may_read, all_of(self.covers(self.emergencies, patient, reader.name, category), None)))

    def _relative_may_read(self, reader: Person, item: Item) -> Answer:
        as_guardian = all_of(
            self.represents(reader.name, item.patient, as_guardian=True), item.category == GENERAL
        )
        as_executor = all_of(
            self.covers(self.executors, item.patient, reader.name, item.category),
            self.is_dead(item.patient),
            negate(self.is_dead(reader.name)),
            negate(self.is_blocked(item.patient, reader.name, item.category)),
        )
        return any_of((as_guardian, as_executor))

    def states_of(self, name: str) -> set[str]:
        """Return the labels of a person's states, for the report of what a run has reached."""
        person = self.people[name]
        answers = {
            "dead": self.is_dead(name),
            "death attested": person.death_attested.holds,
            "erased": person.erased.holds,
            "suspended": person.suspended.holds,
            "linked": bool(person.linked_account),
            "sensitive records": any(item.category != GENERAL for item in self.chart(name)),
            "erased records": any(item.erased.holds for item in self.chart(name)),
        }
        provisions_by_kind: dict[str, Iterable[Provision]] = {
            "consent": self.consents.values(),
            "block": self.blocks.values(),
            "guardian": self.guardians,
            "delegate": self.delegates,
            "executor": self.executors,
            "emergency": self.emergencies,
        }
        return {*person.states, *(label for label, answer in answers.items() if answer)} | {
            kind if self.is_in_force(provision) else f"{kind} ended"
            for kind, provisions in provisions_by_kind.items()
            for provision in provisions
            if provision.patient == name
        }


def _includes(categories: frozenset[str], category: str) -> Answer:
    """Return whether a provision with these categories applies to a record.

    An author without the patient's wallet files a sensitive record under every sensitive category. A provision for
    only some of them may therefore apply to it or not.
    """
    if category == GENERAL:
        return GENERAL in categories
    return True if categories == CATEGORIES else None if categories - {GENERAL} else False


def _role_allows(reader: Person, item: Item) -> Answer:
    """Return whether a staff member's roles cover a record. The model does not know every role."""
    return any_of(
        item.category in LIMITED_ROLES[role].get(item.kind, ())
        if role in LIMITED_ROLES
        else role in FULL_ROLES or None
        for role in reader.roles
    )
