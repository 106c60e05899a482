"""Decide whether two sets of demographics describe one person.

`likeness` and `candidate_keys` find the possible duplicates that staff are offered. They never join two patients.
"""

from consilium.formats.person_matching.scoring import Likeness, candidate_keys, likeness

__all__ = ["Likeness", "candidate_keys", "likeness"]
