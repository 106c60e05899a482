"""Let a transaction commit although its sender gets a timeout, to test the step that is then repeated."""

import inspect

import pytest

from consilium.client.session import Session
from consilium.ingest.queue import pipeline
from consilium.ledger import codec
from consilium.ledger.errors import Refused

early_and_late = pytest.mark.parametrize(
    "is_late", [False, True], ids=["committed at once", "committed late"]
)


class LostAnswer:
    """Answers the first transaction with an operation with a timeout, although the ledger commits it.

    A late transaction commits only just before the next one, so the repeated step cannot see it beforehand.

    Attributes:
        successes: The ids of the transactions with the operation that the ledger has accepted.
    """

    def __init__(self, monkeypatch, operation, is_late):
        self.successes, self.is_armed, self.has_struck = set(), False, False
        late_transactions, real_send = [], Session.send

        def has_operation(signed):
            return self.is_armed and any(step.name == operation for step in signed.value.operations)

        async def commit(session, signed, **options):
            committed = await real_send(session, signed, **options)
            if has_operation(signed) and committed.leaf.code == "ok":
                self.successes.add(signed.id)
            return committed

        async def send(session, signed, **options):
            while late_transactions:
                await commit(session, late_transactions.pop(), certified=True)
            if self.has_struck or not has_operation(signed):
                return await commit(session, signed, **options)
            self.has_struck = True
            if is_late:
                late_transactions.append(signed)
            else:
                await commit(session, signed, certified=True)
            raise Refused("rpc.timeout")

        monkeypatch.setattr(Session, "send", send)
        monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 10)

    async def repeat(self, step):
        """Run a job's step twice. Only the timeout may make it fail."""
        self.is_armed = True
        had_struck = self.has_struck
        try:
            await step()
        except Refused as refusal:
            if had_struck or refusal.code != "rpc.timeout":
                raise
        await step()


class LostResult:
    """Does the same as the submitter of a node's job. `commit` executes an operation, and returns its code.

    Attributes:
        codes: The ledger's answer to each operation that it has executed.
    """

    def __init__(self, commit, is_late, institution=None):
        self.codes, self.institution = [], institution
        self._commit, self._is_late, self._waiting, self._has_struck = commit, is_late, [], False

    @classmethod
    def on(cls, world, sender, is_late):
        """Return a submitter for a `ContractHarness`."""

        def commit(operation):
            body_type = world.registry.operations[operation.name].body
            return world.leaf(sender, codec.decode(operation.body, body_type, len(operation.body))).code

        return cls(commit, is_late, sender.id)

    async def submit(self, operation):
        is_first, self._has_struck = not self._has_struck, True
        self._waiting.append(operation)
        while self._waiting and not (is_first and self._is_late):
            code = self._commit(self._waiting.pop(0))
            self.codes.append(await code if inspect.isawaitable(code) else code)
        return "rpc.timeout" if is_first else self.codes[-1]
