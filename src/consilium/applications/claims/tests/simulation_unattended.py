"""North runs unattended as a payer. It never denies South's claims, keeps its limit, and pays each claim once."""

from dataclasses import dataclass, field

from consilium import sdk
from consilium.appkit import hooks
from consilium.applications.claims.tests import x12_messages
from consilium.applications.claims.tests.simulation import APP, RETENTION_MS, wait_for_keys
from consilium.client import new_id
from consilium.testkit.simulation.actions.people import ISSUER
from consilium.testkit.simulation.backups import renew_backups
from consilium.testkit.simulation.declarations import (
    DRAINED,
    USED_ONCE,
    Action,
    Violation,
    invariant,
    pick,
    require,
)
from consilium.testkit.simulation.workplaces import SetUp, employ, employee, today

FREQUENCY = 0.15
PAYER, PROVIDER = "North", "South"
CLERK, REVIEWER = employee(PROVIDER, "biller"), employee(PAYER, "assessor")
CURRENCY, FUNDS, CLAIM_MAX = "NZD", 100_000_00, 200
SETTINGS = f"""
[claims.unattended]
currency = "{CURRENCY}"
claim_max = "{CLAIM_MAX}"
daily_max = "5000"
pay = true
batch_min = 2
"""
PLAN = {
    "form": 1,
    "name": "Unattended",
    "version": 1,
    "from": "2030-01-01",
    "currency": CURRENCY,
    "services": [
        {"title": "Cosmetic", "codes": [f"{x12_messages.CPT}|15788"], "pays_percent": 0},
        {"title": "Everything else", "pays_percent": 100},
    ],
}


@dataclass
class Billing:
    """South's coverage ids by patient, and by number each attempted claim's charge and whether it is clean."""

    currency: bytes = b""
    opened_ms: int = 0
    coverages: dict = field(default_factory=dict)
    claims: dict = field(default_factory=dict)


class Open(SetUp, frozen=True):
    """North publishes a plan, deposits money and switches on unattended mode. South hires a billing clerk."""

    async def prepare(self, world):
        bank, billing = world.institution(ISSUER).session, world.state(Billing)
        billing.currency = (await hooks.ISSUE.provider()(bank, CURRENCY, FUNDS)).id
        billing.opened_ms = world.model.now_ms()
        await hooks.PAYMENTS.provider()(bank, billing.currency, [(world.identity(PAYER), FUNDS, new_id())])
        await employ(world, PROVIDER, "biller", "claims.billing-clerk")
        await employ(world, PAYER, "assessor", "claims.claims-reviewer")
        (await world.http(REVIEWER).post(f"{APP}/plans", PLAN)).accepted()
        with (world.institution(PAYER).folder / "applications.toml").open("a") as settings_file:
            settings_file.write(SETTINGS)
        await renew_backups(world, [world.institution(PAYER)])


class Bill(Action, frozen=True):
    """South bills North {charge} dollars for {patient}'s service {code}."""

    weight = 3
    patient: str
    code: str
    charge: int

    @classmethod
    def choose(cls, world, rng):
        require(Open.has_run(world))
        count = len(world.state(Billing).claims)
        code = "15788" if rng.random() < 0.2 else str(99200 + count)
        return cls(pick(rng, world.model.patients), code, rng.choice((50, 120, CLAIM_MAX, CLAIM_MAX + 1)))

    async def run(self, world):
        billing, number = world.state(Billing), f"{self.patient}-{self.code}"
        require(Open.has_run(world) and world.model.is_active(self.patient) and number not in billing.claims)
        require({PAYER, PROVIDER} <= set(world.members))
        await world.once(wait_for_keys, *(world.institution(name).wallet.point for name in (PROVIDER, PAYER)))
        if self.patient not in billing.coverages:
            member = {
                "patient": world.identity(self.patient).hex(),
                "name": self.patient,
                "plan": "unattended",
            }
            card = (await world.http(REVIEWER).post(f"{APP}/coverages", member)).accepted().json
            await world.settle()
            registration = await world.http(CLERK).post(f"{APP}/cards", {"code": card["code"]})
            billing.coverages[self.patient] = registration.accepted().json["id"]
        billing.claims[number] = self.charge, self.code != "15788" and self.charge <= CLAIM_MAX
        form = {
            "number": number,
            "lines": [{"code": self.code, "day": today(world), "charge": str(self.charge)}],
        }
        path = f"{APP}/desk/members/{billing.coverages[self.patient]}/claims"
        (await world.http(CLERK).post(path, form)).accepted()


@invariant("end")
async def only_clean_claims_are_approved_and_each_is_paid_once(world):
    billing = world.state(Billing)
    if not billing.claims or not {PAYER, PROVIDER} <= set(world.members):
        return
    for _ in range(2):  # The first round decides, and the second pays.
        await world.network.jump(35)
        await world.settle()
    rows = (await world.http(CLERK).get(f"{APP}/claims?all=true&limit=500")).accepted().json["claims"]
    states = {row["number"]: row["state"] for row in rows if row["number"] in billing.claims}
    is_current = world.model.is_before(billing.opened_ms + RETENTION_MS)
    for number, state in states.items() if is_current else ():
        if state == "open":
            raise Violation(DRAINED, f"the unattended payer has not answered {number}")
        if state not in (("granted", "paid", "pended") if billing.claims[number][1] else ("pended",)):
            raise Violation(USED_ONCE, f"the unattended payer left {number} in the state {state}")
    balances = await sdk.accounts.balance(world.institution(ISSUER).session, world.identity(PROVIDER))
    received = sum(balance.units for balance in balances if balance.currency.id == billing.currency)
    paid = sum(100 * billing.claims[number][0] for number, state in states.items() if state == "paid")
    hidden = sum(100 * charge for number, (charge, _) in billing.claims.items() if number not in states)
    if is_current and not paid <= received <= paid + hidden:
        raise Violation(USED_ONCE, f"South has received {received} cents for paid claims of {paid}")
