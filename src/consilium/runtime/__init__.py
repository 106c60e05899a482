"""Process-level building blocks: files, locks, clocks, threads, signals, logging and listeners."""
