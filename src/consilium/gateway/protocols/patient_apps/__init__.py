"""SMART's standalone launch for patients, who approve an application in their portal.

    choices    lists the scopes from which the patient chooses
    guests     verifies the patient's approval, and the guest that the patient invited for the application
    flow       leads from the authorisation request to the authorisation code
    routes     serves the portal and the returning browser

The application reads as the patient's guest, so the ledger decides and logs each read. The gateway holds the guest's
key and never the patient's.

Source: HL7 SMART App Launch 2.2.0, app-launch.html; US Core 6.1.0; ADR 58.
"""
