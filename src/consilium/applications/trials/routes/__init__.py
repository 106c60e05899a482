"""The HTTP routes behind the trial coordinator's work page. None of them reads or returns an allocation."""
