"""Clinical documents (HL7 CDA, above all C-CDA: CCD, discharge summary, referral) as a form of health records.

scan.py  one pass within limits: is it safe, how confidential  ->  converting.py  FHIR by `ccda-to-fhir`  ->  form.py
"""
