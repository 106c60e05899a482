"""`python -m consilium` is the command `consilium`."""

from consilium.cli.start import run

run()
