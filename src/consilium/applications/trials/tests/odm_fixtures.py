"""Fixtures and sample data that `test_odm.py` shares with other test modules."""

from __future__ import annotations

from consilium.applications.trials.formats import odm

ITEM = '<ItemData ItemOID="PAIN" Value="{}" TransactionType="{}"><AuditRecord>{}</AuditRecord></ItemData>'
WHO = '<UserRef UserOID="lee"/><DateTimeStamp>2025-02-01T09:00:00+00:00</DateTimeStamp>'
WHY = "<ReasonForChange>digits swapped &amp; read again</ReasonForChange>"


def exported(*items: str) -> bytes:
    inner = f'<ItemGroupData ItemGroupOID="IG">{"".join(items)}</ItemGroupData>'
    form = (
        f'<StudyEventData StudyEventOID="V" StudyEventRepeatKey="2"><FormData FormOID="F">{inner}</FormData>'
    )
    subject = f'<SubjectData SubjectKey="P01">{form}</StudyEventData></SubjectData>'
    clinical = f'<ClinicalData StudyOID="S" MetaDataVersionOID="1">{subject}</ClinicalData>'
    return f'<ODM xmlns="{odm.NAMESPACE}">{clinical}</ODM>'.encode()


FILE = exported(
    ITEM.format(62, "Insert", WHO), ITEM.format(26, "Update", WHO + WHY), ITEM.format(25, "Update", WHO)
)
