"""Readers that the tests use to inspect remittances and eligibility responses."""

from __future__ import annotations

from functools import partial

from consilium.applications.claims.formats.fhir_payments import remittance_of, remittance_of_notice
from consilium.applications.claims.formats.fhir_resource import Resource, Source
from consilium.applications.claims.model.documents import Remittance
from consilium.applications.claims.workflows.eligibility import read_answers, short_status


def read_answer(raw: bytes) -> str:
    """Summarise a response file as `in force`, `not in force` or `error a001`."""
    return ", ".join(map(short_status, read_answers(raw)))


def read_remittances(raw: bytes) -> list[Remittance]:
    """Parse every PaymentReconciliation, merged with its PaymentNotices, and every standalone notice."""
    source = Source(raw)
    payments = source.resources("PaymentReconciliation")
    notices_by_payment: dict[int, list[Resource]] = {id(resource.entry): [] for resource in payments}
    standalone_notices: list[Resource] = []
    for notice in source.resources("PaymentNotice"):
        payment = source.document.follow(notice.elements["payment"].value, notice.entry)
        notices_by_payment.get(id(payment), standalone_notices).append(notice)
    return [
        resource.read(partial(remittance_of, notices=notices_by_payment[id(resource.entry)]))
        for resource in payments
    ] + [resource.read(remittance_of_notice) for resource in standalone_notices]
