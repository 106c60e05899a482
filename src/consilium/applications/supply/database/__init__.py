"""This application's store in the institution's database."""
