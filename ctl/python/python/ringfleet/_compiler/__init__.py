"""Compiles an actor class to a package. See `docs/internals/packages.md`.

| module | job |
|---|---|
| `package` | the handlers of a class, and its package |
| `program`, `ir` | statements, and their form in a package |
| `values`, `joins` | what is known of a value, and of one that two paths give |
| `flow`, `frames`, `liveness` | branches, loops and variables |
| `statements`, `expressions`, `patterns` | Python's syntax |
| `numbers`, `integers`, `comparisons` | operators |
| `places`, `aliases`, `sequences` | records and lists |
| `calls`, `builtin`, `methods`, `context`, `prelude` | what handlers call |
"""
