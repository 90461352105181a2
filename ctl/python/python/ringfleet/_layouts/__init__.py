"""The types of fields: their annotations, their bytes, and the checks that CPython applies to them."""
