"""Fixtures and sample data that `test_tables.py` shares with other test modules."""

from __future__ import annotations

SAME = [
    "time,glucose_mg_dl\n2026-03-02T08:00:00,95\n2026-03-02 08:05,102\n",
    "Zeitpunkt;Blutzucker (mg/dl)\n02.03.2026 08:00;95\n02.03.2026 08:05;102\n",
    "Date\tTime\tBG\n3/2/2026\t8:00 AM\t95\n3/2/2026\t8:05 AM\t102\n3/14/2026\t9:00 PM\t\n",
    "Patient;Ada\nExported;2026-03-09\n\nTime;Glucose\n;mg/dL\n2026-03-02 08:00:00;95 mg/dL\n2026-03-02 08:05;102,0\n",
    'sep=|\r\n"Uhrzeit"|"CGM"\r\n"2 Mar 2026 08:00"|95\r\n"2 Mar 2026 08:05"|102\r\nTotal|197\r\n',
    "time,glucose_mg_dl\n1772434800,95\n1772435100.0,102\n",
    "device id,timestamp,glucose_mg_dl\n1234567890,1772434800000,95\n1234567890,1772435100000,102\n",
    "device id,recorded,glucose_mg_dl\n1234567890,2026-03-02 08:00,95\n1234567890,2026-03-02 08:05,102\n",
]
