"""A second opinion on money: a dict of balances, in which an issuer's is what it owes, below zero. All of them and all
that is held add up to nothing.

It knows the rules as one would tell them, and neither state, nor entries, nor events.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from consilium.applications.accounts import contract
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.facts import meant_for
from consilium.ledger import codec

Fact = tuple[str, bytes, bytes]
Earning = tuple[str, contract.Grant]
"""That somebody earned this: by which kind of fact."""


class No(Exception):
    """Not so."""


@dataclass
class Twin:
    """`time_ms` is now; `facts` are those that other applications made."""

    institutions: set[bytes]
    issuers: set[bytes]
    time_ms: int = 0
    balances: dict[tuple[bytes, bytes], int] = field(default_factory=lambda: defaultdict(int))
    issued: dict[bytes, contract.Open] = field(default_factory=dict)
    issuer_of: dict[bytes, bytes] = field(default_factory=dict)
    programmes: dict[bytes, tuple[bytes, int]] = field(default_factory=dict)
    holds: dict[bytes, contract.Hold] = field(default_factory=dict)
    left: dict[bytes, int] = field(default_factory=dict)
    paid: dict[tuple[bytes, ...], int] = field(default_factory=dict)
    facts: set[Fact] = field(default_factory=set)
    pledges: dict[tuple[bytes, bytes], contract.Pledge] = field(default_factory=dict)
    """By voucher and thing."""
    bound: dict[bytes, contract.Bind] = field(default_factory=dict)
    earned: list[Earning] = field(default_factory=list)

    def perform(self, sender: bytes, body: codec.Wire) -> None:
        """Do it, or nothing of it. Raises No."""
        before = self.balances.copy()
        try:
            getattr(self, type(body).__name__.lower())(sender, body)
        except No:
            self.balances = before
            raise

    def open(self, sender: bytes, body: contract.Open) -> None:
        currency = contract.currency_of(sender, body.code)
        known = self.issued.get(currency, body)
        if sender not in self.issuers or known.digits != body.digits:
            raise No
        if -self.balances[currency, sender] > body.limit:
            raise No
        self.issued[currency], self.issuer_of[currency] = body, sender

    def start(self, sender: bytes, body: contract.Start) -> None:
        programme = contract.programme_of(sender, body.name)
        if sender not in self.institutions or not self._is_ahead(body.until_ms) or programme in self.bound:
            raise No
        self.programmes[programme] = sender, body.until_ms

    def transfer(self, sender: bytes, body: contract.Transfer) -> None:
        owner, ends_ms = self._owner(body.source)
        if owner != sender or (body.source in self.bound and self.time_ms < ends_ms):
            raise No
        paid = dict(self.paid)
        for part in body.parts:
            if self.time_ms >= ends_ms and part.to != owner:
                raise No
            self._move(body.currency, body.source, -part.amount)
            self._arrive(body.currency, part.to, part.amount)
            self._name(paid, sender, body.currency, part)
        self.paid = paid

    def hold(self, sender: bytes, body: contract.Hold) -> None:
        owner, ends_ms = self._owner(body.source)
        names = {"key": (False, True, False), "fact": (True, False, True)}.get(
            body.rule, (True, False, False)
        )
        if owner != sender or self.time_ms >= ends_ms or body.hold in self.holds or body.source in self.bound:
            raise No
        if (body.to is not None, body.key is not None, body.fact is not None) != names:
            raise No
        if not self._is_ahead(body.until_ms) or (body.to is not None and not self._gets_money(body.to)):
            raise No
        self._move(body.currency, body.source, -body.amount)
        if body.fact is not None:
            self._promise(sender, body.currency, body)
        self.holds[body.hold], self.left[body.hold] = body, body.amount

    def take(self, sender: bytes, body: contract.Take) -> None:
        held = self.holds.get(body.hold)
        if held is None or self.time_ms >= held.until_ms or body.amount > self._free(body.hold):
            raise No
        to = held.to or sender
        if held.rule == "key" and (body.act is None or body.act.carrier != sender):
            raise No
        if not self._is_taken_at(held, to):
            raise No
        decides = {"key": sender, "payer": held.source}.get(held.rule, to)
        if self._owner(decides)[0] != sender:
            raise No
        fact = self._fact(sender, held)
        if fact is not None and (fact not in self.facts or body.amount != self.left[body.hold]):
            raise No
        self._arrive(held.currency, to, body.amount)
        paid = dict(self.paid)
        self._name(paid, sender, held.currency, contract.Part(to, body.amount, body.proof))
        self.paid = paid
        self.facts.discard(fact)
        self._lessen(body.hold, body.amount)

    def release(self, sender: bytes, body: contract.Release) -> None:
        held = self.holds.get(body.hold)
        if held is None:
            raise No
        is_receiver = held.to is not None and self._owner(held.to)[0] == sender
        if not is_receiver and self.time_ms < held.until_ms:
            raise No
        self._move(held.currency, held.source, self.left[body.hold])
        if held.fact is not None:
            self.paid.pop(self._promised(self._owner(held.source)[0], held.currency, held), None)
        self._lessen(body.hold, self.left[body.hold])

    def pledge(self, sender: bytes, body: contract.Pledge) -> None:
        held = self.holds.get(body.hold)
        if held is None or held.rule != "key":
            raise No
        others = self._waiting(body.hold)
        same = self._promised(b"", b"", body)
        if any(self._promised(b"", b"", one) == same and one.fact == body.fact for one in others):
            return
        if not self.time_ms < body.until_ms <= held.until_ms:
            raise No
        if not self._gets_money(body.to) or not self._is_taken_at(held, body.to):
            raise No
        if len(others) >= contract.PLEDGES_MAX or body.amount > self._free(body.hold):
            raise No
        if any(one.fact.subject == body.fact.subject for one in others):
            raise No
        receiver = self._owner(body.to)[0]
        self.paid.pop(self._promised(receiver, held.currency, body), None)
        self._promise(receiver, held.currency, body)
        self.pledges[body.hold, body.fact.subject] = body

    def collect(self, sender: bytes, body: contract.Collect) -> None:
        waits = self._waits(sender, body)
        fact = self._fact(sender, waits)
        if fact not in self.facts:
            raise No
        self._arrive(self.holds[body.hold].currency, waits.to, waits.amount)
        self.facts.discard(fact)
        del self.pledges[body.hold, body.subject]
        self._lessen(body.hold, waits.amount)

    def waive(self, sender: bytes, body: contract.Waive) -> None:
        waits = self._waits(sender, body)
        self.paid.pop(self._promised(sender, self.holds[body.hold].currency, waits), None)
        del self.pledges[body.hold, body.subject]

    def bind(self, sender: bytes, body: contract.Bind) -> None:
        programme = contract.programme_of(sender, body.name)
        if sender not in self.institutions or not self._is_ahead(body.until_ms):
            raise No
        if not self.institutions.issuperset(body.places):
            raise No
        known = self.bound.get(programme)
        if programme in self.programmes and (
            known is None
            or known.fact != body.fact
            or known.until_ms > body.until_ms
            or not set(known.places) <= set(body.places)
            or sender in set(body.places) - set(known.places)
        ):
            raise No
        self.programmes[programme], self.bound[programme] = (sender, body.until_ms), body

    def grant(self, sender: bytes, body: contract.Grant) -> None:
        bound = self.bound.get(body.programme)
        if bound is None or self.time_ms >= bound.until_ms or body.voucher in self.holds:
            raise No
        earning = bound.fact, body
        if earning not in self.earned:
            raise No
        self._move(body.currency, body.programme, -body.amount)
        self.earned.remove(earning)
        days = -(-(self.time_ms + bound.lifetime_ms) // DAY_MS)
        self.left[body.voucher] = body.amount
        self.holds[body.voucher] = contract.Hold(
            body.voucher,
            body.currency,
            body.programme,
            body.amount,
            "key",
            None,
            body.key,
            None,
            days * DAY_MS,
        )

    # --- what these have in common ---

    def _waiting(self, hold: bytes) -> list[contract.Pledge]:
        return [one for (of, _), one in self.pledges.items() if of == hold and self.time_ms < one.until_ms]

    def _free(self, hold: bytes) -> int:
        return self.left[hold] - sum(one.amount for one in self._waiting(hold))

    def _waits(self, sender: bytes, body: contract.Collect | contract.Waive) -> contract.Pledge:
        """What waits for the sender."""
        found = self.pledges.get((body.hold, body.subject))
        if found is None or self.time_ms >= found.until_ms or self._owner(found.to)[0] != sender:
            raise No
        return found

    def _is_taken_at(self, held: contract.Hold, to: bytes) -> bool:
        return held.source not in self.bound or to in self.bound[held.source].places

    def _promise(self, sender: bytes, currency: bytes, body: contract.Hold | contract.Pledge) -> None:
        """Nobody relies twice on the same."""
        if body.fact.maker != self._owner(body.to)[0]:
            return
        name = self._promised(sender, currency, body)
        if self.time_ms < self.paid.get(name, 0):
            raise No
        self.paid[name] = body.until_ms

    def _promised(
        self, maker: bytes, currency: bytes, body: contract.Hold | contract.Pledge
    ) -> tuple[bytes, ...]:
        amount, until_ms = (one.to_bytes(8, "big") for one in (body.amount, body.until_ms))
        return maker, currency, body.to, amount, body.fact.name.encode(), body.fact.subject, until_ms

    def _owner(self, holder: bytes) -> tuple[bytes, int]:
        return self.programmes.get(holder, (holder, codec.UINT_MAX))

    def _is_ahead(self, until_ms: int) -> bool:
        return self.time_ms < until_ms <= self.time_ms + contract.LIFETIME_MS_MAX

    def _gets_money(self, to: bytes) -> bool:
        owner, ends_ms = self._owner(to)
        return owner in self.institutions and self.time_ms < ends_ms

    def _fact(self, sender: bytes, held: contract.Hold | contract.Pledge) -> Fact | None:
        if held.fact is None:
            return None
        name, maker, subject = held.fact.name, held.fact.maker, held.fact.subject
        return name, maker, subject if maker == sender else meant_for(sender, subject)

    def _arrive(self, currency: bytes, to: bytes, amount: int) -> None:
        if not self._gets_money(to):
            raise No
        self._move(currency, to, amount)

    def _move(self, currency: bytes, holder: bytes, amount: int) -> None:
        if currency not in self.issued:
            raise No
        least = -self.issued[currency].limit if holder == self.issuer_of[currency] else 0
        self.balances[currency, holder] += amount
        if amount < 0 and self.balances[currency, holder] < least:
            raise No

    def _name(
        self, paid: dict[tuple[bytes, ...], int], sender: bytes, currency: bytes, part: contract.Part
    ) -> None:
        if part.proof is None:
            return
        name = sender, currency, part.to, part.amount.to_bytes(8, "big"), part.proof
        if self.time_ms < paid.get(name, 0):
            raise No
        paid[name] = self.time_ms + contract.PAID_MS

    def _lessen(self, hold: bytes, amount: int) -> None:
        self.left[hold] -= amount
        if not self.left[hold]:
            del self.holds[hold], self.left[hold]
            self.pledges = {key: one for key, one in self.pledges.items() if key[0] != hold}
