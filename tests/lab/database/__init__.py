"""Tests of the database tier through the command line."""
