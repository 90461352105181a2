"""Prepares shared tables and models for `put_table`."""
