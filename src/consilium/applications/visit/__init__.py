"""Appointments in person or by video, from booking to a finished Encounter."""
