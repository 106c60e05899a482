"""Recovery of a patient's account by guardians."""
